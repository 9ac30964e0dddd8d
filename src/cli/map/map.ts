import type { Command } from 'commander'
import type { Run } from '../options.ts'
import { withCoordinator, withOutput } from '../options.ts'
import { type MapCommand, withMapOptions } from './options.ts'
import type { MapWords } from './prepare.ts'

/** @param argv the whole command line, because commander does not tell what stood behind `--` */
export function define(command: Command, run: Run, argv: readonly string[]): void {
  const all = argv.slice(3)
  const end = all.indexOf('--')
  // without "--" it is written as for GNU parallel: options, command, and inputs behind ":::"
  if (end === -1) command.passThroughOptions()
  withMapOptions(withCoordinator(withOutput(command)))
    .usage(`[options] [file or 'pattern'...] -- COMMAND {}`)
    .argument('[words...]')
    .addHelpText('after', EXAMPLES)
    .action(
      run(async (given: readonly string[], options: MapCommand) => {
        const behind = end === -1 ? given.length : all.length - end - 1
        const words: MapWords = {
          all,
          inputs: given.slice(0, given.length - behind),
          command: given.slice(given.length - behind)
        }
        return await (await import('./run.ts')).runMap(words, options)
      })
    )
}

const EXAMPLES = `
Examples:
  nightshift map 'photos/*.jpg' -- convert {} -resize 800 {/.}.webp
  nightshift map --lines urls.txt -- curl -sO {}
  nightshift map --rows people.csv -- ./letter.sh {name} {city}
  nightshift map -- python3 simulate.py {1} {2} ::: small large ::: 1 2 3

In the command {} is the input, {.} without its extension, {/} without its folder, {/.} without
both, {//} its folder, {#} its number, {2} the second input. One quoted text is a line for a shell.`
