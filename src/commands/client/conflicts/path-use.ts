// Two ways to learn how a command uses a file that it changes: from its line, or by a trial.
import { createHash } from 'node:crypto'
import { basename, relative } from 'node:path'
import { findPerl } from '../../runtime/launcher.ts'
import { cachedProgramSource } from '../../../util/program-files.ts'
import type { CommandCode } from '../command-code.ts'
import { pathWords } from '../path-words.ts'
import type { PlannedTask, TaskList } from '../tasks.ts'
import type { Change, PathUse } from '../transaction.ts'
import type { CommandOutput } from '../types.ts'

/** Each needs an argument, an inotify watch and 16 KiB. */
export const MAX_TRIAL_PATHS = 500
const NEWLINE = 0x0a
/** As in trial.pl. */
const OPENING_BYTES = 256
/** Far fewer, because numbers shrink to one character. */
const COMPARED_CHARACTERS = 40

/**
 * What two runs of a command write alike, unless one of them adds a header: the number of lines, and the beginning
 * without its numbers, which may be times.
 */
export type AppendShape = string

/** What a trial found out about one path. */
export interface PathFinding {
  readonly use: PathUse
  /** only for an append */
  readonly shape?: AppendShape
}

/** The use of a file that the line only redirects to, and that the command's scripts and functions do not mention. */
export function redirectedUse(list: TaskList, code: CommandCode, task: PlannedTask, path: string): PathUse | undefined {
  if (!task.named.some(named => named.path === path && (named.isAppendedTo || named.isTruncated))) return undefined
  const name = basename(path).replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')
  const mention = new RegExp(`(?<![\\w.-])${name}(?![\\w.-])`)
  const words = pathWords(task.command.words, list.env).filter(({ text }) => mention.test(text))
  // An inline script is listed both whole and word by word.
  const isInlineScript = (text: string): boolean => text.includes('>') && !path.endsWith(text)
  const redirects = new Set(words.filter(({ text }) => !isInlineScript(text)).map(({ redirect }) => redirect))
  const [redirect] = redirects
  if (redirects.size > 1 || redirect === undefined) return undefined
  if (code.of(task).code.some(({ source, text }) => source !== path && mention.test(text))) return undefined
  return redirect === 'append' ? 'appended' : 'overwritten'
}

/** What goes before a command's arguments to make it a trial; see trial.pl. */
export function trialPrefix(cwd: string, paths: readonly string[], start: 'marker' | 'missing'): readonly string[] {
  const source = cachedProgramSource('static/map-trial.pl').toString()
  const names = paths.map(path => relative(cwd, path))
  return [findPerl() ?? 'perl', '-e', source, '--', start, String(names.length), ...names]
}

/**
 * Interprets one line of a trial's output. A trial that broke counts as a read, since a rerun is always safe.
 * @param real what the command did to the path in its real run
 * @param tried the same in the trial
 * @returns undefined if the trial ended before the command came to the path
 */
export async function findingOf(
  line: string,
  real: Change,
  tried: Change | undefined
): Promise<PathFinding | undefined> {
  const [word, lines, opening = ''] = line.split(' ')
  if (word === 'unknown') return undefined
  if (word === 'overwritten') return { use: 'overwritten' }
  if (word === 'appended') return { use: 'appended', shape: shapeFrom(Number(lines), Buffer.from(opening, 'hex')) }
  // It read only what it had written itself, if the file's earlier content made no difference.
  const isScratch = word === 'scratch' && real.kind === 'file' && tried?.kind === 'file'
  const isSame =
    isScratch && real.content.size === tried.content.size && (await startsWith(real.content, tried.content))
  return { use: isSame ? 'overwritten' : 'read' }
}

export async function startsWith(whole: CommandOutput, prefix: CommandOutput): Promise<boolean> {
  return whole.size >= prefix.size && (await hashOf(whole, prefix.size)) === (await hashOf(prefix, prefix.size))
}

export async function appendShapeOf({ read }: CommandOutput): Promise<AppendShape> {
  let lines = 0
  let opening = Buffer.alloc(0)
  for await (const bytes of read()) {
    opening = Buffer.concat([opening, bytes.subarray(0, OPENING_BYTES - opening.length)])
    for (let at = bytes.indexOf(NEWLINE); at >= 0; at = bytes.indexOf(NEWLINE, at + 1)) lines++
  }
  return shapeFrom(lines, opening)
}

function shapeFrom(lines: number, opening: Buffer): AppendShape {
  return `${lines} ${opening.toString('latin1').replaceAll(/\d+/g, '0').slice(0, COMPARED_CHARACTERS)}`
}

async function hashOf({ read }: CommandOutput, size: number): Promise<string> {
  const hash = createHash('sha256')
  let left = size
  for await (const bytes of read()) {
    hash.update(bytes.subarray(0, left))
    left -= bytes.length
    if (left <= 0) break
  }
  return hash.digest('hex')
}
