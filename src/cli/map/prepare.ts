import { normalize } from 'node:path'
import { isatty } from 'node:tty'
import { NightshiftError } from '../../model/errors.ts'
import type { CommandRun } from './chunks.ts'
import { keptApart } from './elsewhere.ts'
import { FileFinder, literally, type LocalFile, type NamedFile } from './files.ts'
import { gridAxis, type InputSource, readInputs, separated } from './inputs.ts'
import type { MapCommand } from './options.ts'
import {
  type Arguments,
  type CommandTemplate,
  completed,
  fill,
  fillWord,
  isShellLine,
  type Value
} from '../../sdk/template/replacement.ts'
import { quoted } from '../../sdk/template/shell-line.ts'

/** A command with its arguments, ready to be sent. */
export interface MappedCommand {
  readonly command: CommandRun
  readonly args: Arguments
}

/** What a call of `nightshift map` asks for, read and checked; nothing is sent yet. */
export interface PreparedMap {
  readonly template: CommandTemplate
  readonly commands: readonly MappedCommand[]
  /** files that every command gets */
  readonly base: readonly LocalFile[]
  /** files that the arguments come from */
  readonly lists: readonly NamedFile[]
  /** the input in a few words, for the name of the job */
  readonly inputName: string
  /** every input is an address of the internet */
  readonly isOnline: boolean
}

/** The words of a command line: inputs, and behind `--` the command. */
export interface MapWords {
  /** everything behind `map`, as it was typed */
  readonly all: readonly string[]
  readonly inputs: readonly string[]
  readonly command: readonly string[]
}

/**
 * Finds inputs and files, and fills the command with them.
 * @throws NS_E_USAGE, NS_E_INPUT_UNREADABLE
 */
export async function prepareMap(words: MapWords, options: MapCommand, cwd: string): Promise<PreparedMap> {
  const before = separated(words.inputs)
  const behind = separated(words.command)
  if (behind.before.length === 0)
    throw new NightshiftError('NS_E_USAGE', 'there is no command', {
      remedy: `write it behind "--", as in: nightshift map '*.txt' -- gzip -k {}`
    })
  const sources = [...sourcesOf(before.before, options), ...before.sources, ...behind.sources]
  if (sources.length === 0) {
    if (isatty(0))
      throw new NightshiftError('NS_E_USAGE', 'there is no input', {
        remedy:
          'name files before "--", or values behind the command: ' +
          `nightshift map -- ${behind.before.map(quoted).join(' ')} ::: a b c`
      })
    sources.push({ kind: 'lines', file: '-', isLinked: false })
  }
  const finder = new FileFinder(cwd)
  const rows = await readInputs(
    sources,
    {
      colsep: options.colsep,
      csv: options.csv,
      header: options.header !== undefined,
      delimiter: options.null === true ? '\0' : options.delimiter,
      link: options.link,
      maxArgs: options.maxArgs
    },
    async paths => await finder.named(paths)
  )
  const given = { words: behind.before, mark: options.replace }
  const base = await baseFiles(finder, given, options.basefile ?? [])
  const all: Arguments[] = []
  for (const [i, { values, names }] of rows.entries())
    all.push({ seq: i + 1, values: await finder.withFiles(values.map(value => keptApart(value, cwd))), names })
  const [first] = all
  if (first === undefined)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', 'the input is empty: there is nothing to run')
  const template = completed(given, first)
  const commands: MappedCommand[] = []
  for (const [i, args] of all.entries()) {
    const beside = await transferred(finder, options.transferfile ?? [], args, { ...args, ...rows[i] })
    const files = [...filesIn(args.values), ...beside]
    commands.push({ args, command: { seq: args.seq, words: fill(template, args), files: distinct(files) } })
  }
  // an input, which others may have named, would take the place of a script from another folder
  const basePaths = new Set(base.map(({ path }) => path))
  distinct([...base, ...commands.flatMap(({ command }) => command.files.filter(({ path }) => basePaths.has(path)))])
  return {
    template,
    commands,
    base,
    lists: sources.flatMap(source => ('file' in source ? (finder.list(source.file) ?? []) : [])),
    inputName: inputName(sources),
    // each value: another column of a stranger's table could name a file, which their script would send away
    isOnline: all.every(({ values }) => values.every(({ text }) => /^(https?|ftp):\/\//.test(text)))
  }
}

function sourcesOf(paths: readonly string[], options: MapCommand): InputSource[] {
  return [
    ...(paths.length === 0 ? [] : [{ kind: 'files', paths } as const]),
    ...[...(options.lines ?? []), ...(options.argFile ?? [])].map(
      file => ({ kind: 'lines', file, isLinked: false }) as const
    ),
    ...(options.rows ?? []).map(file => ({ kind: 'rows', file }) as const),
    ...(options.grid ?? []).map(gridAxis)
  ]
}

function filesIn(values: readonly Value[]): readonly LocalFile[] {
  return values.flatMap(({ file }) => file ?? [])
}

/**
 * Files whose names follow from the arguments.
 * @param asFound the same before inputs were kept apart: no other folder has one for that
 */
async function transferred(
  finder: FileFinder,
  names: readonly string[],
  args: Arguments,
  asFound: Arguments
): Promise<readonly LocalFile[]> {
  const filled = (name: string): readonly string[] => {
    const given = /^(\.\.)?\//.test(normalize(name)) ? asFound : args
    return fillWord(name, { ...given, values: given.values.map(literally) })
  }
  return (await Promise.all(names.map(async name => await finder.filledIn(name, filled(name))))).flat()
}

/** @throws NS_E_USAGE for two files that one command would find under the same name */
function distinct(files: readonly LocalFile[]): readonly LocalFile[] {
  const byPath = new Map<string, LocalFile>()
  for (const file of files) {
    const other = byPath.get(file.path)
    if (other !== undefined && other.hostPath !== file.hostPath)
      throw new NightshiftError(
        'NS_E_USAGE',
        `${other.hostPath} and ${file.hostPath} go to one command, which would find both as ${file.path}`,
        { remedy: 'call nightshift in a folder above both: then they keep their folders' }
      )
    byPath.set(file.path, file)
  }
  return [...byPath.values()]
}

/** Files that are named with --basefile, and those that the command itself names, such as a script. */
async function baseFiles(
  finder: FileFinder,
  template: CommandTemplate,
  named: readonly string[]
): Promise<readonly LocalFile[]> {
  const words = isShellLine(template) ? (template.words[0] ?? '').split(/[\s"'`;|&()<>=]+/) : template.words
  const found = await Promise.all(words.map(async word => await finder.below(word)))
  return distinct([...filesIn(await finder.named(named)), ...found.flatMap(file => file ?? [])])
}

function inputName(sources: readonly InputSource[]): string {
  const names = sources.map(source => {
    switch (source.kind) {
      case 'files':
        return source.paths.length === 1 ? (source.paths[0] ?? '') : `${source.paths.length} files`
      case 'axis':
        return source.name
      case 'values':
        return `${source.values.length} values`
      default:
        return source.file === '-' ? 'standard input' : source.file
    }
  })
  return names.join(' × ')
}
