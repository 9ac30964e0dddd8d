import { isUtf8 } from 'node:buffer'
import { existsSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { isatty } from 'node:tty'
import { NightshiftError } from '../../model/errors.ts'
import type { CommandMode, CommandRequest } from '../../commands/client/types.ts'
import {
  expandCommands,
  type ExpandRequest,
  type Expansion,
  type MappedCommand
} from '../../commands/client/template/expand.ts'
import { notUtf8 } from '../../commands/client/template/file-finder.ts'
import { gridAxis, type InputSource, separated } from '../../commands/client/template/inputs.ts'
import type { Expansions, ReadAhead } from '../../commands/client/template/open-input.ts'
import { fillWord, type Syntax } from '../../commands/client/template/replacement.ts'
import { quoted } from '../../model/shell-word.ts'
import { refuseUnsupported } from '../../commands/client/template/syntax-check.ts'
import { say } from '../output.ts'
import type { MapOptions } from './options.ts'
import { mayStream } from './streaming.ts'
import { VERIFICATION_OPTIONS } from '../../model/map.ts'
import { pick } from '../../util/pick.ts'
import { parseAssetOptions } from '../../model/asset.ts'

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

interface Expanded {
  readonly expansion: Expansion
  /** of standard input that is still open */
  readonly later?: Expansions | undefined
}

/** Turns a command line into the commands to run, and prints warnings about it. */
export async function commandRequestOf(
  words: MapWords,
  options: MapOptions,
  context: Context
): Promise<CommandRequest<MappedCommand>> {
  const { env, slots } = context
  const cwd = process.cwd()
  const jobs = options.jobs?.(await slots())
  const { expansion: first, later } = await expand(words, options, {
    ...context,
    slots: async () => jobs ?? (await slots())
  })
  const { warnings, isOnline, ...expansion } = first
  for (const warning of warnings) warn(warning)
  const { timeout } = options
  return {
    ...expansion,
    commands: withCheckpoints(expansion.commands, expansion.template, options.checkpoint),
    more: later && commandsOf(later, options.checkpoint),
    checkpointIntervalS: options.checkpointEvery,
    cwd,
    env,
    jobs,
    ...pick(options, ['image', 'trust', 'inPlace', 'isolated', 'write', 'overwrite', 'share', 'localhost']),
    ...pick(options, ['chunk', 'cores', 'gpus', 'priority', 'budget', 'halt', 'okCodes']),
    ...pick(options, VERIFICATION_OPTIONS),
    assets: parseAssetOptions(options.asset),
    shareAssets: options.shareAssets,
    envNames: options.env?.flatMap(names => names.split(',')),
    network: options.network ?? (isOnline && context.mode === 'isolated' ? 'implied' : undefined),
    tries: options.retries,
    timeoutS: typeof timeout === 'number' ? timeout : undefined,
    timeoutFactor: typeof timeout === 'object' ? timeout.factor : undefined,
    delayS: options.delay,
    memoryGiB: options.memory,
    resume: options.resumeFailed === true ? 'succeeded' : options.resume === true ? 'ended' : undefined
  }
}

async function expand(words: MapWords, options: MapOptions, context: Context): Promise<Expanded> {
  const { env, mode, slots } = context
  const isPiped = options.pipe === true || options.pipepart === true
  checkEncoding(words.all)
  checkOptions(options, isPiped)
  const common = { ...options, cwd: process.cwd(), env, isIsolated: mode === 'isolated' }
  if (options.retryFailed === true) {
    const { expandFailed } = await import('./retry-failed.ts')
    return { expansion: await expandFailed(common, options) }
  }
  const { command, sources } = commandAndSources(words, options, isPiped)
  const values = sources.flatMap(source => (source.kind === 'values' ? source.values : []))
  if (options.null !== true && values.some(value => value.includes('\n') && !existsSync(value)))
    warn('a value of several lines is one input: pipe it to map for one command per line; -0 silences this warning')
  const request: ExpandRequest = {
    ...common,
    ...(isPiped ? { maxArgs: undefined } : await grouping(options, slots)),
    command,
    sources,
    mark: options.replace,
    delimiter: options.null === true ? '\0' : options.delimiter,
    return: [...(options.return ?? []), ...(options.trc ?? [])],
    warn
  }
  if (!mayStream(command, sources, options, mode))
    return isPiped ? await expandBlocks(request, options, context) : { expansion: await expandCommands(request) }
  const { expandOpenLines, isPlainList, readAhead } = await import('../../commands/client/template/open-input.ts')
  const stdin = await readAhead(process.stdin)
  if (isPiped) return await expandBlocks(request, options, context, stdin)
  const lines = { ...request, stdin: stdin.data }
  if (!stdin.isOpen || !isPlainList(stdin.head, request.delimiter)) return { expansion: await expandCommands(lines) }
  return await firstOf(expandOpenLines(lines))
}

/** Checks a command line without reading its input, and returns where that comes from. */
export function checkedSources(words: MapWords, options: MapOptions): readonly InputSource[] {
  const isPiped = options.pipe === true || options.pipepart === true
  checkEncoding(words.all)
  checkOptions(options, isPiped)
  return options.retryFailed === true ? [] : commandAndSources(words, options, isPiped).sources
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
  if (isPiped && options.shuf === true) throw usage('--shuf does not apply to blocks', 'shuffle the data with "shuf"')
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

async function expandBlocks(
  request: ExpandRequest,
  options: MapOptions,
  context: Context,
  open?: ReadAhead
): Promise<Expanded> {
  const { splitFile, splitStream } = await import('../../commands/client/template/blocks.ts')
  const { sources } = request
  const files = sources.flatMap(source => (source.kind === 'lines' ? [source.file] : []))
  const records = options.maxReplaceArgs ?? options.maxArgs
  const split = { ...options, slots: await context.slots(), records, linesPerRecord: options.maxLines }
  if (files.length < sources.length || records === 0)
    throw usage('--pipe and --pipepart split data, and take no values', 'name the file to split with -a FILE')
  if (open?.isOpen === true) {
    const { expandOpenBlocks } = await import('../../commands/client/template/open-input.ts')
    return await firstOf(expandOpenBlocks(request, open.data, split, context.spoolDirectory))
  }
  const blocks =
    files.join() === '-'
      ? await splitStream(open?.data ?? process.stdin, split, context.spoolDirectory)
      : files.flatMap(file => splitFile(resolve(file), split))
  return { expansion: await expandCommands({ ...request, blocks }) }
}

async function firstOf(expansions: Expansions): Promise<Expanded> {
  const { value, done } = await expansions.next()
  return { expansion: value, later: done === true ? undefined : expansions }
}

async function* commandsOf(
  expansions: Expansions,
  patterns?: readonly string[]
): AsyncGenerator<readonly MappedCommand[]> {
  for (;;) {
    const { value, done } = await expansions.next()
    yield withCheckpoints(value.commands, value.template, patterns)
    if (done === true) return
  }
}
