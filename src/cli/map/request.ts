import { isUtf8 } from 'node:buffer'
import { existsSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { isatty } from 'node:tty'
import { NightshiftError } from '../../model/errors.ts'
import type { CommandMode, CommandRequest } from '../../sdk/commands/types.ts'
import { expandCommands, type ExpandRequest, type MappedCommand } from '../../sdk/template/expand.ts'
import { notUtf8 } from '../../sdk/template/file-finder.ts'
import { gridAxis, type InputSource, separated } from '../../sdk/template/inputs.ts'
import { fillWord, type Syntax } from '../../sdk/template/replacement.ts'
import { quoted } from '../../sdk/template/shell-line.ts'
import { refuseUnsupported } from '../../sdk/template/syntax-check.ts'
import { say } from '../output.ts'
import type { MapOptions } from './options.ts'

/** The operands of `map`. */
export interface MapWords {
  /** everything after `map`, as typed */
  readonly all: readonly string[]
  /** before `--` */
  readonly inputs: readonly string[]
  readonly command: readonly string[]
}

interface Context {
  readonly env: NodeJS.ProcessEnv
  readonly mode: CommandMode
  /** of all machines together */
  readonly slots: () => Promise<number>
  readonly spoolDirectory: () => Promise<string>
}

/** Turns a command line into the commands to run, and prints warnings about it. */
export async function commandRequestOf(
  words: MapWords,
  options: MapOptions,
  { env, mode, slots, spoolDirectory }: Context
): Promise<CommandRequest<MappedCommand>> {
  const cwd = process.cwd()
  const isPiped = options.pipe === true || options.pipepart === true
  checkEncoding(words.all)
  checkOptions(options, isPiped)
  const { command, sources } = commandAndSources(words, options, isPiped)
  const jobs = options.jobs?.(await slots())
  const { warnings, isOnline, ...expansion } = await expandCommands({
    ...options,
    ...(isPiped
      ? { blocks: await readBlocks(sources, options, jobs ?? (await slots()), spoolDirectory), maxArgs: undefined }
      : await grouping(options, async () => jobs ?? (await slots()))),
    cwd,
    env,
    command,
    sources,
    isIsolated: mode === 'isolated',
    mark: options.replace,
    delimiter: options.null === true ? '\0' : options.delimiter,
    return: [...(options.return ?? []), ...(options.trc ?? [])],
    warn
  })
  for (const warning of warnings) warn(warning)
  const values = sources.flatMap(source => (source.kind === 'values' ? source.values : []))
  if (options.null !== true && values.some(value => value.includes('\n') && !existsSync(value)))
    warn('a value of several lines is one input: pipe it to map for one command per line; -0 silences this warning')
  const { image, trust, inPlace, isolated, write, chunk, cores, gpus, priority, budget, overwrite } = options
  return {
    ...expansion,
    commands: withCheckpoints(expansion.commands, expansion.template, options.checkpoint),
    checkpointIntervalS: options.checkpointEvery,
    cwd,
    env,
    jobs,
    image,
    trust,
    inPlace,
    isolated,
    write,
    chunk,
    cores,
    gpus,
    priority,
    budget,
    overwrite,
    envNames: options.env?.flatMap(names => names.split(',')),
    network: options.network ?? (isOnline && 'implied'),
    halt: options.halt,
    tries: options.retries,
    timeoutS: options.timeout,
    delayS: options.delay,
    memoryGiB: options.memory,
    resume: options.resumeFailed === true ? 'succeeded' : options.resume === true ? 'ended' : undefined
  }
}

/** Checks a command line without reading its input, and returns where that comes from. */
export function checkedSources(words: MapWords, options: MapOptions): readonly InputSource[] {
  const isPiped = options.pipe === true || options.pipepart === true
  checkEncoding(words.all)
  checkOptions(options, isPiped)
  return commandAndSources(words, options, isPiped).sources
}

/** Gives each command the patterns of `--checkpoint`, in which its values match only themselves. */
function withCheckpoints(
  commands: readonly MappedCommand[],
  syntax: Syntax,
  patterns: readonly string[] = []
): readonly MappedCommand[] {
  if (patterns.length === 0) return commands
  return commands.map(command => {
    const values = command.args.values.map(value => ({ ...value, text: value.text.replace(/[\\*?[\]!#]/g, '\\$&') }))
    const filled = patterns.flatMap(pattern =>
      fillWord(pattern, { ...command.args, values }, { ...syntax, repeatsContext: true })
    )
    // In a .gitignore, "./name" matches nothing.
    return { ...command, checkpointPatterns: filled.map(pattern => pattern.replace(/^(\.\/)+/, '/')) }
  })
}

function warn(text: string): void {
  say(`warning: ${text}`)
}

function usage(message: string, remedy: string): NightshiftError {
  return new NightshiftError('NS_E_USAGE', message, { remedy })
}

/** Node replaces invalid bytes in its arguments, so a command would get another name than the shell passed. */
function checkEncoding(words: readonly string[]): void {
  const damaged = words.find(word => word.includes('\uFFFD'))
  const raw = '/proc/self/cmdline'
  if (damaged !== undefined && existsSync(raw) && !isUtf8(readFileSync(raw))) throw notUtf8(damaged)
}

function checkOptions(options: MapOptions, isPiped: boolean): void {
  const { tagstring = '', retries = 1 } = options
  refuseUnsupported(tagstring, options)
  if (/\{(%|slot)\}/.test(tagstring))
    throw usage('{%} is not supported in --tagstring', 'use {#}, or print {%} in the command')
  if (options.inPlace === true && retries > 1)
    throw usage('--in-place cannot retry: a failed attempt is not undone', 'leave out one of the two options')
  if (options.checkpointEvery !== undefined && options.checkpoint === undefined)
    throw usage('--checkpoint-every needs to know which files to save', 'add --checkpoint PATTERN')
  const outside = options.checkpoint?.find(pattern => /^($|\/|\.\.\/)/.test(pattern))
  if (outside !== undefined)
    throw usage(`--checkpoint "${outside}" is not in this directory`, 'write a relative pattern, such as {.}.ckpt')
  if (!isPiped && (options.block ?? options.recstart ?? options.recend) !== undefined)
    throw usage('--block, --recstart and --recend split data into blocks', 'add --pipe or --pipepart')
  if (isPiped && (options.csv ?? options.null ?? options.delimiter) !== undefined)
    throw usage('--csv, -0 and -d do not apply to blocks', 'say what ends a record with --recend')
}

function commandAndSources(
  words: MapWords,
  { lines = [], argFile = [], rows = [], grid = [] }: MapOptions,
  isPiped: boolean
): Pick<ExpandRequest, 'command' | 'sources'> {
  const { before: paths, sources: leading } = separated(words.inputs)
  const { before: command, sources: trailing } = separated(words.command)
  const sources: InputSource[] = [
    ...(paths.length === 0 ? [] : [{ kind: 'files', paths } as const]),
    ...lines.map(file => ({ kind: 'lines', file, skipsEmpty: true }) as const),
    ...argFile.map(file => ({ kind: 'lines', file }) as const),
    ...rows.map(file => ({ kind: 'rows', file }) as const),
    ...grid.map(gridAxis),
    ...leading,
    ...trailing
  ]
  const lacksInput = sources.length === 0 && isatty(0)
  // only GNU parallel's sources are taken for commands: after the others, the command was forgotten
  if (command.length === 0 && (isPiped || lacksInput || sources.length > argFile.length + trailing.length))
    throw usage('there is no command', `write it after "--", as in: nightshift map '*.txt' -- gzip -k {}`)
  if (lacksInput)
    throw usage(
      'there is no input',
      `name files before "--", or values after the command: nightshift map ${command.map(quoted).join(' ')} ::: a b c`
    )
  return { command, sources: sources.length === 0 ? [{ kind: 'lines', file: '-' }] : sources }
}

async function grouping(
  { maxArgs, maxReplaceArgs, maxLines, X, m, xargs }: MapOptions,
  slots: () => Promise<number>
): Promise<Pick<ExpandRequest, 'maxArgs' | 'packFor' | 'repeatsContext'>> {
  return {
    maxArgs: maxReplaceArgs ?? maxArgs ?? maxLines,
    packFor: (X ?? m) === true ? await slots() : xargs === true ? 1 : undefined,
    repeatsContext: X ?? ((m === undefined && (maxReplaceArgs ?? maxLines) !== undefined) || undefined)
  }
}

async function readBlocks(
  sources: readonly InputSource[],
  options: MapOptions,
  slots: number,
  spoolDirectory: Context['spoolDirectory']
): Promise<ExpandRequest['blocks']> {
  const { splitFile, splitStream } = await import('../../sdk/template/blocks.ts')
  const files = sources.flatMap(source => (source.kind === 'lines' ? [source.file] : []))
  const records = options.maxReplaceArgs ?? options.maxArgs
  const split = { ...options, slots, records, linesPerRecord: options.maxLines }
  if (files.length < sources.length || records === 0)
    throw usage('--pipe and --pipepart split data, and take no values', 'name the file to split with -a FILE')
  if (files.join() === '-') return await splitStream(process.stdin, split, spoolDirectory)
  return files.flatMap(file => splitFile(resolve(file), split))
}
