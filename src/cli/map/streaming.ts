// Decides whether commands can start while standard input is still open.
import { fstatSync } from 'node:fs'
import type { CommandMode } from '../../commands/client/types.ts'
import type { InputSource } from '../../commands/client/template/inputs.ts'
import type { MapOptions } from './options.ts'

/** The replacement strings of `--plus` that depend on the number of commands. */
const USES_TOTAL = /\{(##|0#)\}/

/** Whether standard input is the only source, is not a file, and no option needs all of it first. */
export function mayStream(
  command: readonly string[],
  sources: readonly InputSource[],
  options: MapOptions,
  mode: CommandMode
): boolean {
  const [source, ...others] = sources
  if (source?.kind !== 'lines' || source.file !== '-' || others.length > 0 || mode === 'isolated') return false
  const { detach, dryRun, resume, resumeFailed, shuf, csv, X, m, xargs, block = 1, halt } = options
  if ([detach, dryRun, resume, resumeFailed, shuf, csv, X, m, xargs].includes(true)) return false
  if (block < 0 || halt?.share !== undefined) return false
  const { plus, tagstring = '', transferfile = [], checkpoint = [] } = options
  if (plus === true && USES_TOTAL.test([...command, tagstring, ...transferfile, ...checkpoint].join(' '))) return false
  return !fstatSync(0).isFile()
}
