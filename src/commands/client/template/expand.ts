import { randomInt } from 'node:crypto'
import { normalize } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import { defaultJobName } from '../../../model/job-name.ts'
import { counted } from '../../../model/labels.ts'
import type { FilledCommand, CommandRequest, CommandStdin, LocalFile } from '../types.ts'
import { FileFinder, FROM_OUTSIDE, literally } from './file-finder.ts'
import { type InputSource, readInputs, type Row } from './inputs.ts'
import type { InputOptions } from './input-options.ts'
import { MAX_ARGUMENT_BYTES, MAX_PACKED_BYTES, tooLong } from './limits.ts'
import { namedPaths } from './named-paths.ts'
import {
  type Arguments,
  type CommandTemplate,
  commandText,
  completed,
  fill,
  fillWord,
  isShellLine,
  type Syntax
} from './replacement.ts'
import { JOB_SLOT } from '../../../util/shell-line.ts'
import { refuseUnsupported, shellSyntaxWarnings, unknownColumnWarnings } from './syntax-check.ts'

/** A command template and its input. */
export interface ExpandRequest extends InputOptions, Syntax {
  /** an argument vector, one shell line, or nothing where each input is a command */
  readonly command: readonly string[]
  readonly sources: readonly InputSource[]
  /** instead of sources: the standard input of each command */
  readonly blocks?: readonly (readonly CommandStdin[])[] | undefined
  /** a part of an input that is still open: its rows, the number of its first command, and the most columns so far */
  readonly part?: { readonly rows: readonly Row[]; readonly firstSeq: number; readonly columns: number } | undefined
  /** takes the inputs in random order */
  readonly shuf?: boolean | undefined
  /** the commands run in `isolated` mode */
  readonly isIsolated: boolean
  /** the words are known to be an argument vector, even where they look like shell syntax */
  readonly quote?: boolean | undefined
  /** inputs per command; 0 runs it once per input, without arguments */
  readonly maxArgs?: number | undefined
  /** gives each command as many inputs as fit, spread over this many slots */
  readonly packFor?: number | undefined
  /** files, globs and directories that every command needs */
  readonly basefile?: readonly string[] | undefined
  /** further inputs, and outputs, of each command; may contain replacement strings */
  readonly transferfile?: readonly string[] | undefined
  readonly return?: readonly string[] | undefined
  readonly env?: CommandRequest['env']
}

export interface MappedCommand extends FilledCommand {
  readonly args: Arguments
}

/** The part of a `CommandRequest` that follows from template and input. */
export interface Expansion extends Pick<CommandRequest<MappedCommand>, 'commands' | 'name' | 'lists'> {
  readonly template: CommandTemplate
  readonly base: readonly LocalFile[]
  readonly declaredOutputs: (command: MappedCommand) => readonly string[]
  /** every input is a URL */
  readonly isOnline: boolean
  readonly warnings: readonly string[]
}

/**
 * Reads the input and fills the command with it.
 * @throws NS_E_USAGE, NS_E_INPUT_UNREADABLE, NS_E_TOO_LARGE
 */
export async function expandCommands(request: ExpandRequest): Promise<Expansion> {
  const { cwd, sources, blocks, part, isIsolated, env = process.env } = request
  const finder = new FileFinder(cwd, isIsolated)
  const given = templateOf(request, finder)
  const rows =
    blocks?.map((): Row => ({ values: [], names: [] })) ??
    part?.rows ??
    (await readInputs(sources, request, async paths => await finder.named(paths)))
  const columns = rows.reduce((max, { values }) => Math.max(max, values.length), part?.columns ?? 0)
  const width = columns * Math.max(1, request.maxArgs ?? 1)
  const sample: Arguments = { seq: 1, values: [], ...rows[0], width }
  const template = blocks === undefined ? completed(given, sample) : given
  const groups = grouped(request.shuf === true ? shuffled(rows) : rows, template, request)
  const firstSeq = part?.firstSeq ?? 1
  const base = firstSeq === 1 ? await baseFiles(finder, given, request) : []
  const commands: MappedCommand[] = []
  for (const [i, { values, names }] of groups.entries()) {
    const args = {
      seq: firstSeq + i,
      values: values.map(value => finder.input(value)),
      names,
      width,
      total: groups.length
    }
    const files = args.values.flatMap(({ file }) => file ?? [])
    for (const name of request.transferfile ?? []) {
      // a name outside the working directory has no from-outside/ in it
      const masked = (/^(\.\.)?\//.test(normalize(name)) ? values : args.values).map(literally)
      const filled = fillWord(name, { ...args, values: masked }, { ...template, repeatsContext: true })
      for (const file of await finder.filledIn(name, filled)) files.push(file)
    }
    const words = fill(template, args)
    if (words.some(word => Buffer.byteLength(word) > MAX_ARGUMENT_BYTES))
      throw tooLong(`an argument of command ${args.seq}`, MAX_ARGUMENT_BYTES)
    commands.push({ seq: args.seq, args, words, files: distinct(files), stdin: blocks?.[i] })
  }
  const texts = rows.flatMap(({ values }) => values.map(({ text }) => text)).filter(text => text !== '')
  const [skipped] = finder.skipped
  return {
    template,
    commands,
    base,
    lists: sources.flatMap(source => ('file' in source ? (finder.list(source.file) ?? []) : [])),
    name: defaultJobName(programOf(template), sources.map(sourceName).join(' × ') || 'standard input').slice(0, 150),
    declaredOutputs: ({ args }) => [
      ...namedPaths(template, args),
      ...(request.return ?? []).flatMap(name =>
        fillWord(name, args, { ...template, repeatsContext: true }).map(normalize)
      )
    ],
    // every column counts: another one could name a file, which the command could then upload
    isOnline: texts.length > 0 && texts.every(text => /^(https?|ftp):\/\//.test(text)),
    warnings: [
      ...(commands[0] === undefined || blocks !== undefined ? [] : unknownColumnWarnings(template, commands[0].args)),
      ...(request.quote === true ? [] : shellSyntaxWarnings(given.words, name => name in env)),
      ...(skipped === undefined ? [] : [`skipped ${finder.skipped.length} that are not files, such as ${skipped}`]),
      ...(isIsolated ? checkIsolated(commands, base, finder) : [])
    ]
  }
}

/** The name of the program, for job names and progress. */
export function programOf({ words }: Pick<CommandTemplate, 'words'>): string {
  const [first = ''] = (words[0] ?? '').trim().split(/\s+/)
  return first.slice(first.lastIndexOf('/') + 1) || 'command'
}

const SHELL_ONLY = /^(?:[A-Za-z_]\w*=.*|[.:]|cd|command|eval|exec|exit|export|source|type|ulimit|umask)$/s

function templateOf(request: ExpandRequest, finder: FileFinder): CommandTemplate {
  const { command, mark, plus, repeatsContext, env = process.env } = request
  for (const text of [command.join(' '), ...(request.transferfile ?? []), ...(request.return ?? [])])
    refuseUnsupported(text, request)
  const [first = ''] = command
  const syntax = { mark, plus, repeatsContext }
  // the fields of a table are arguments, never shell code
  const runsInput =
    first === (mark ?? '{}') && request.csv !== true && request.sources.every(({ kind }) => kind !== 'rows')
  if (command.length === 1) return { words: runsInput ? [] : command, ...syntax }
  // a first word like 'grep -c' is no program, so the words are meant to be joined
  if (request.quote !== true && /^[^={]*[\s;|&]/.test(first) && !finder.exists(first))
    return { words: [command.join(' ')], ...syntax }
  return { words: command, ...syntax, needsShell: SHELL_ONLY.test(first) || `BASH_FUNC_${first}%%` in env || undefined }
}

function shuffled(rows: readonly Row[]): readonly Row[] {
  const keyed = rows.map(row => ({ row, key: randomInt(2 ** 47) }))
  return keyed.sort((a, b) => a.key - b.key).map(({ row }) => row)
}

/** Joins the rows that share a command. */
function grouped(rows: readonly Row[], template: CommandTemplate, request: ExpandRequest): readonly Row[] {
  const { maxArgs, packFor } = request
  if (maxArgs === 0) return rows.map(() => ({ values: [], names: [] }))
  const size = maxArgs ?? (packFor === undefined ? 1 : Math.ceil(rows.length / packFor))
  if (size === 1) return rows
  const lengthWith = (values: Row['values']): number =>
    Buffer.byteLength(commandText(fill(template, { seq: 1, values })))
  const groups: Row[][] = []
  let length = 0
  for (const row of rows) {
    const added = packFor === undefined ? 0 : lengthWith([...row.values, ...row.values]) - lengthWith(row.values)
    const group = groups.at(-1)
    length += added
    if (group !== undefined && group.length < size && length <= MAX_PACKED_BYTES) group.push(row)
    else {
      groups.push([row])
      length = added
    }
  }
  if (rows[0] !== undefined && usesColumnNames(template, rows[0]))
    throw new NightshiftError('NS_E_USAGE', 'column names are ambiguous when a command gets several rows', {
      remedy: 'refer to the values by position, as in {1} {2}'
    })
  return groups.map(group => ({ values: group.flatMap(({ values }) => values), names: [] }))
}

function usesColumnNames(template: CommandTemplate, { values, names }: Row): boolean {
  return fill(template, { seq: 1, values, names }).join() !== fill(template, { seq: 1, values }).join()
}

/** An isolated command also needs the files that its template names, such as its script. */
async function baseFiles(
  finder: FileFinder,
  template: CommandTemplate,
  { basefile = [], isIsolated }: ExpandRequest
): Promise<readonly LocalFile[]> {
  const declared = (await finder.named(basefile, 'recurse')).map(({ file }) => file)
  if (!isIsolated) return declared
  const words = isShellLine(template) ? (template.words[0] ?? '').split(/[\s"'`;|&()<>=]+/) : template.words
  return distinct([...declared, ...words.flatMap(word => finder.below(word) ?? [])])
}

/** Refuses what cannot work in isolated mode, and returns warnings about what differs. */
function checkIsolated(
  commands: readonly MappedCommand[],
  base: readonly LocalFile[],
  finder: FileFinder
): readonly string[] {
  if (commands[0]?.words.some(word => word.includes(JOB_SLOT.variable)) === true)
    throw new NightshiftError('NS_E_USAGE', '{%} is not supported with --image, untrusted workers or after login', {
      remedy: 'use {#}, the number of the command'
    })
  const files = commands.flatMap(command => command.files)
  // an input must not replace a script from another directory
  const basePaths = new Set(base.map(({ path }) => path))
  distinct([...base, ...files.filter(({ path }) => basePaths.has(path))])
  const warnings: string[] = []
  if (files.some(({ path }) => path.startsWith(`${FROM_OUTSIDE}/`)))
    warnings.push(`commands find files from other directories in ${FROM_OUTSIDE}/, and their output comes back there`)
  const unsent = commands
    .flatMap(({ args, files }) => (files.length === 0 ? args.values : []))
    .find(({ text }) => finder.exists(text))
  if (unsent !== undefined)
    warnings.push(`${unsent.text} is not sent to isolated commands: name files before "--", or with --transferfile`)
  return warnings
}

/** @throws NS_E_USAGE for two files that a command would find under one name */
function distinct(files: readonly LocalFile[]): readonly LocalFile[] {
  if (files.length < 2) return files
  const byPath = new Map<string, LocalFile>()
  for (const file of files) {
    const other = byPath.get(file.path)
    if (other !== undefined && other.hostPath !== file.hostPath)
      throw new NightshiftError(
        'NS_E_USAGE',
        `${other.hostPath} and ${file.hostPath} go to one command, which would find both as ${file.path}`,
        { remedy: 'run nightshift in a directory above both, so that they keep their paths' }
      )
    byPath.set(file.path, file)
  }
  return [...byPath.values()]
}

function sourceName(source: InputSource): string {
  switch (source.kind) {
    case 'files':
      return source.paths.length === 1 ? (source.paths[0] ?? '') : `${source.paths.length} files`
    case 'axis':
      return source.name
    case 'values':
      return counted(source.values.length, 'value')
    default:
      return source.file === '-' ? 'standard input' : source.file
  }
}
