import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import type { Command } from 'commander'
import type { Run } from '../options.ts'
import { withCoordinator, withOutput } from '../options.ts'
import { type MapOptions, withMapOptions } from './options.ts'
import type { MapWords } from './request.ts'

/** @param argv the whole command line, because commander does not tell what came after `--` */
export function define(command: Command, run: Run, argv: readonly string[]): void {
  const all = argv.slice(3)
  // copied before the program removes relative entries from its own PATH
  const env = { ...process.env }
  withMapOptions(withCoordinator(withOutput(command)))
  const end = separatorIndex(all, command)
  // GNU parallel's form: options, then the command, then values after ":::"
  if (end === -1) command.passThroughOptions()
  command
    .usage(`[options] [file or 'pattern'...] -- COMMAND {}`)
    .argument('[words...]')
    .addHelpText('after', EXAMPLES)
    .action(
      run(async (given: readonly string[], options: MapOptions) => {
        const behind = end === -1 ? given.length : all.length - end - 1
        const words: MapWords = {
          all,
          inputs: given.slice(0, given.length - behind),
          command: given.slice(given.length - behind)
        }
        return await (await import('./run.ts')).runMap(words, options, env)
      })
    )
}

/** The index of the `--` between inputs and command; -1 without one, or where it belongs to the command. */
function separatorIndex(words: readonly string[], { options }: Command): number {
  const end = words.indexOf('--')
  const takesValue = (word?: string): boolean =>
    word !== undefined && options.some(({ required, short, long }) => required && (word === short || word === long))
  const operand = words.find((word, i) => i < end && !word.startsWith('-') && !takesValue(words[i - 1]))
  if (operand === undefined || existsSync(operand)) return end
  const { PATH = '', [`BASH_FUNC_${operand}%%`]: exportedFunction } = process.env
  const isProgram = exportedFunction !== undefined || PATH.split(delimiter).some(dir => existsSync(join(dir, operand)))
  return isProgram ? -1 : end
}

const EXAMPLES = `
Examples:
  nightshift map 'photos/*.jpg' -- convert {} -resize 800 {/.}.webp
  nightshift map --lines urls.txt -- curl -sO {}
  nightshift map --rows people.csv -- ./letter.sh {name} {city}
  nightshift map -- python3 simulate.py {1} {2} ::: small large ::: 1 2 3

{} is the input, {.} without its extension, {/} without its directory, {/.} without both, {//} its
directory, {#} its number, {%} its slot, {2} the second value. A command in one quoted word is a shell line.`
