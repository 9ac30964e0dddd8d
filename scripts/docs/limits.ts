import { readFileSync } from 'node:fs'
import type { RateLimit } from '../../src/util/limits/rate.ts'
import { LIMITS } from '../../src/model/limits.ts'

const INTRODUCTION = `# Limits

[codes.md](codes.md) explains the error codes.

- A **peer** is one node key. A **host** is an IPv4 address or an IPv6 /64, and a **subnet** an IPv4 address or an
  IPv6 /48. All peers behind one relay count as one host. Verification counts a whole subnet as one host.
- A peer is **untrusted** unless the node's owner allowlisted it, and **known** if the node has worked with it.`

const TABLE_HEAD = '| Limit | Value | Scope | Beyond it |\n|---|---|---|---|'
const SECTION_OR_ENTRY = /^ {2}\/\/ (.+)|^(?: {2}\/\*\* (.+) \*\/\n)? {2}(\w+):/gm

/** The text of docs/limits.md. Throws if a limit is not documented. */
export function limitsPage(): string {
  const source = readFileSync(new URL('../../src/model/limits.ts', import.meta.url), 'utf8')
  const lines = [...source.matchAll(SECTION_OR_ENTRY)].map(([, section, comment = '', name = '']) => {
    if (section !== undefined) return `\n## ${section}\n\n${TABLE_HEAD}`
    const [what, scope, beyond] = comment.split(' | ')
    if (beyond === undefined) throw new Error(`LIMITS.${name} needs a one-line comment: what | scope | beyond`)
    return `| ${[what, formatValue(name, LIMITS[name as keyof typeof LIMITS]), scope, beyond].join(' | ')} |`
  })
  return [INTRODUCTION, ...lines, ''].join('\n')
}

function formatValue(name: string, value: number | RateLimit): string {
  if (typeof value !== 'number') {
    const format = name.endsWith('ByteRate') ? formatBytes : formatCount
    const rate = value.perSecond < 1 ? `${format(value.perSecond * 60)}/min` : `${format(value.perSecond)}/s`
    return `${rate}, burst ${format(value.burst)}`
  }
  if (name.endsWith('Bytes')) return formatBytes(value)
  if (name.endsWith('iB')) return `${value} ${name.slice(-3)}`
  if (name.endsWith('Chars')) return `${formatCount(value)} characters`
  if (name.endsWith('Share')) return `${formatCount(value * 100)} %`
  if (name.endsWith('Ms')) return value < 60_000 ? `${value / 1000} s` : `${value / 60_000} min`
  return formatCount(value)
}

function formatCount(value: number): string {
  return value.toLocaleString('en-US', { maximumFractionDigits: 1 })
}

/** Uses the largest unit that needs no rounding. */
function formatBytes(bytes: number): string {
  const units = ['bytes', 'KiB', 'MiB', 'GiB', 'TiB']
  const power = units.findLastIndex((_, power) => bytes % 1024 ** power === 0)
  return `${formatCount(bytes / 1024 ** power)} ${units[power] ?? ''}`
}
