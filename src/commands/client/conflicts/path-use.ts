// What can be told about a command's use of a file where no observed call shows it.
import { basename } from 'node:path'
import type { CommandCode } from '../command-code.ts'
import { pathWords } from '../path-words.ts'
import type { PlannedTask, TaskList } from '../tasks.ts'
import type { PathUse } from '../changes.ts'
import type { CommandOutput } from '../types.ts'

const OPENING_BYTES = 64 * 1024
/** The first line of a JSON array. */
const OPEN_BRACKET = /^\[[^\]\n]*(\n|$)/

/** The use of a file that the line only redirects to, and that the command's scripts and functions do not mention. */
export function redirectedUse(list: TaskList, code: CommandCode, task: PlannedTask, path: string): PathUse | undefined {
  if (!task.named.some(named => named.path === path && (named.isAppendedTo || named.isTruncated))) return undefined
  const name = RegExp.escape(basename(path))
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

export async function openingOf({ read }: Pick<CommandOutput, 'read'>): Promise<string> {
  for await (const bytes of read()) return Buffer.from(bytes.subarray(0, OPENING_BYTES)).toString('latin1')
  return ''
}

// A program can ask an open file for its size, as with `tell()`, and no observed call shows that. So whether it has
// written a header into an empty file is judged from the openings of what two commands have appended.

/** The first line, if more follows. */
function headOf(opening: string): string | undefined {
  return OPEN_BRACKET.test(opening) ? '[' : /^(.*)\r?\n[^]/.exec(opening)?.[1]
}

/** For two commands that both found the file empty. */
export function repeatsHeader(first: string, second: string): boolean {
  const head = headOf(first) ?? headOf(second)
  return head !== undefined && [first, second].every(opening => headOf(`${opening}.`) === head)
}

/** For a second command that found the first one's lines there. A line that differs only in numbers is no header. */
export function mayBeHeader(first: string, second: string): boolean {
  const shapeOf = (opening: string): string => /^.*/.exec(opening)?.[0].replaceAll(/\d+/g, '0') ?? ''
  return headOf(first) !== undefined && shapeOf(first) !== shapeOf(second)
}
