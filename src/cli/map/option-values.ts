import { InvalidArgumentError } from 'commander'
import { MAX_OK_CODE } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Halt } from '../../commands/client/types.ts'
import { say } from '../output.ts'
import { parseDuration } from '../../util/duration.ts'

/** The most commands that run at once. */
const MAX_JOBS = LIMITS.parallelCommands
/** What `-j0`, "as many as possible", stands for. */
const UNLIMITED_JOBS = 256

/** The number of commands at once, given the slots of all machines. */
export type JobCount = (slots: number) => number

/** Parses `4`, `0`, `+2`, `-1` and `200%`. */
export function parseJobs(text: string): JobCount {
  const [, sign, digits, percent] = /^([+-]?)(\d+)(%?)$/.exec(text) ?? []
  const count = Number(digits)
  if (digits === undefined || (sign !== '' && percent !== '') || (percent === '' && count > MAX_JOBS))
    throw new InvalidArgumentError(`Write a number up to ${MAX_JOBS}, or one relative to the slots: +2, -1, 200%.`)
  if (sign === '' && percent === '') return () => count || UNLIMITED_JOBS
  return slots => Math.min(MAX_JOBS, Math.max(1, sign === '' ? Math.ceil((slots * count) / 100) : slots + Number(text)))
}

const SIZE = /^(\d+(?:\.\d*)?|\.\d+) ?(?:([kmgt])(i?)b?)?$/i
const powerOf = (unit: string): number => 'kmgt'.indexOf(unit.toLowerCase()) + 1

/** GiB, from `3G`, `512MiB` or a plain number of GiB. */
export function parseMemory(text: string): number {
  const [, amount = text, unit = 'g'] = SIZE.exec(text) ?? []
  const gib = Number(amount) * 1024 ** (powerOf(unit) - 3)
  if (gib >= 0.01 && gib <= 65_536) return gib
  throw new InvalidArgumentError('Write a size from 11M to 64T, like 3G. A plain number is in GiB.')
}

/** Bytes, or a negative number of blocks per slot. As in GNU parallel, `k` is 1000 and `K` is 1024. */
export function parseBlockSize(text: string): number {
  if (/^-[1-9]\d{0,5}$/.test(text)) return Number(text)
  const [, amount, unit, binary] = SIZE.exec(text) ?? []
  const factor = unit === undefined ? 1 : (binary === '' && /[a-z]/.test(unit) ? 1000 : 1024) ** powerOf(unit)
  const bytes = Math.floor(Number(amount) * factor)
  if (bytes >= 1) return bytes
  throw new InvalidArgumentError('Write a size, like 100k or 10M.')
}

/** Below the longest delay of a timer. */
const MAX_DAYS = 20

/** Parses `90`, `0.5`, `5m` and `1h30m`. */
export function secondsFrom(min: number): (text: string) => number {
  return text => {
    const seconds = parseDuration(text, 's') / 1000
    if (seconds >= min && seconds <= MAX_DAYS * 86_400) return seconds
    throw new InvalidArgumentError(`Write a time from ${min}s to ${MAX_DAYS}d, like 90, 5m or 1h30m.`)
  }
}

/** Seconds, or a multiple of the median running time. */
export type Timeout = number | { readonly factor: number }

/** Parses a time, or `200%`. */
export function parseTimeout(text: string): Timeout {
  if (!text.endsWith('%')) return secondsFrom(0.1)(text)
  const percent = /^\d{1,9}(\.\d+)?%$/.test(text) ? parseFloat(text) : 0
  if (percent > 0) return { factor: percent / 100 }
  throw new InvalidArgumentError('Write a share of the median running time, like 200%.')
}

const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t' }

/** Replaces `\n`, `\r`, `\t` and octal escapes like `\0`. */
export function unescaped(text: string): string {
  return text.replaceAll(
    /\\([nrt]|[0-7]{1,3})/g,
    (_, code: string) => ESCAPES[code] ?? String.fromCharCode(parseInt(code, 8))
  )
}

export function nonEmpty(text: string): string {
  if (text === '') throw new InvalidArgumentError('It must not be empty.')
  return text
}

export function parseOkCodes(text: string): readonly number[] {
  const codes = [...new Set(text.split(',').map(Number))]
  if (/^\d+(,\d+)*$/.test(text) && codes.every(code => code <= MAX_OK_CODE)) return codes
  throw new InvalidArgumentError(
    `Write codes from 0 to ${MAX_OK_CODE}, like 0,14. Higher ones stand for other failures.`
  )
}

export function parseHeader(text: string): true {
  if (text !== ':' && text !== '1') throw new InvalidArgumentError('Write ":": only the first line can be the header.')
  return true
}

export function parseResults(text: string): string {
  if (/\{.*\}|\.(csv|tsv|json)$/i.test(text))
    say(`warning: --results makes a directory named ${text}; for a table of the commands, use --joblog`)
  return text
}

/** Parses `now,fail=1`, `soon,success=10%`, `never`, and the older `0`, `1` and `2`. */
export function parseHalt(text: string): Halt {
  if (text === '0' || text === 'never') return { when: 'soon', on: 'done', count: Infinity }
  if (text === '1' || text === '2') return { when: text === '1' ? 'soon' : 'now', on: 'fail', count: 1 }
  const [, when, on, amount = '', percent] = /^(now|soon),(fail|success|done)=(\d+)(%?)$/.exec(text) ?? []
  if (Number(amount) < 1) throw new InvalidArgumentError('Write it like now,fail=1 or soon,fail=10%.')
  return { when, on, ...(percent === '%' ? { share: Number(amount) / 100 } : { count: Number(amount) }) } as Halt
}
