import { execFileSync } from 'node:child_process'
import type { FileIdentity } from '../../model/command.ts'
import { encodeOsString } from '../../util/os-string.ts'
import { cachedProgramSource } from '../../util/program-files.ts'
import { findPerl } from '../runtime/launcher.ts'
import { SYSCALLS } from '../runtime/syscalls.ts'

/**
 * A staged file gets the ACL and extended attributes of `source`, and then those that its command has set. A new
 * directory is not staged and gets only what it inherits, so its source must have no others than its own parent.
 */
export interface XattrCopy extends Pick<FileIdentity, 'xattrs'> {
  readonly staged: string
  readonly source: string | undefined
}

/** Starts one process for all of them. Returns the errors, by `staged`. Needs Linux. */
export function copyXattrs(copies: readonly XattrCopy[]): ReadonlyMap<string, string> {
  const { llistxattr, lgetxattr, lsetxattr, lremovexattr } = SYSCALLS
  if (copies.length === 0 || llistxattr === undefined) return new Map()
  const hex = (text: string): string => encodeOsString(text).toString('hex')
  const lines = copies.map(({ staged, source = '', xattrs = {} }) => {
    const changes = Object.entries(xattrs).flatMap(([name, value]) => [hex(name), value ?? '-'])
    return `${[hex(staged), hex(source), ...changes].join(' ')}\n`
  })
  const program = cachedProgramSource('static/xattrs.pl').toString()
  const numbers = [llistxattr, lgetxattr, lsetxattr, lremovexattr].map(String)
  const options = { input: lines.join(''), encoding: 'utf8', env: {}, maxBuffer: Infinity } as const
  const errors = execFileSync(findPerl() ?? 'perl', ['-e', program, ...numbers], options).split('\n')
  return new Map(copies.flatMap(({ staged }, i) => (errors[i] ? [[staged, errors[i]] as const] : [])))
}
