import { resolve } from 'node:path'
import { tryStat } from '../../../fs/entries.ts'
import { type FileRange, readRange } from '../../../fs/operations.ts'
import { installAdvice, readRecipe } from '../../../runtime/images/recipes/recipe.ts'
import { quoted } from '../../../model/shell-word.ts'
import type { CommandRequest, FilledCommand } from '../types.ts'
import { imageOf } from './manifest.ts'

const TAIL_BYTES = 4096
/** Relative, and without dotfiles: an untrusted worker chooses the text, and must not get those sent. */
const FILE_NAME = /^(\.\/)?([\w+-][\w.+-]*\/)*[\w+-][\w.+-]*$/
const NOT_FOUND =
  /no such file|not found|not exist|(could not|cannot|can't|couldn't|unable to|failed to) (open|read|find|load)/i

/** What may help an isolated command that has failed, going by the end of its output. */
export async function failureAdvice<C extends FilledCommand>(
  request: CommandRequest<C>,
  command: C,
  outputs: readonly (FileRange | undefined)[]
): Promise<string | undefined> {
  const lines = outputs.flatMap(range => tailOf(range).split('\n')).filter(line => NOT_FOUND.test(line))
  if (lines.length === 0) return undefined
  const { cwd, base = [] } = request
  const sent = new Set([...base, ...command.files].map(({ path }) => resolve(cwd, path)))
  const missed = lines
    .flatMap(line => line.split(/[\s"'`‘’:,;()[\]]+/))
    .map(word => word.replace(/\.$/, ''))
    .find(
      word => FILE_NAME.test(word) && !sent.has(resolve(cwd, word)) && tryStat(resolve(cwd, word))?.isFile() === true
    )
  if (missed !== undefined)
    return (
      `a command could not find ${missed}: isolated commands get only the files that their line names. ` +
      `If it needs that file, add --basefile ${quoted(missed)}`
    )
  const dir = imageOf(request)?.recipeDir
  return dir === undefined ? undefined : installAdvice(await readRecipe(dir).catch(() => undefined))
}

function tailOf(range: FileRange | undefined): string {
  if (range === undefined) return ''
  const size = Math.min(range.size, TAIL_BYTES)
  return Buffer.concat([...readRange({ ...range, start: range.start + range.size - size, size })]).toString()
}
