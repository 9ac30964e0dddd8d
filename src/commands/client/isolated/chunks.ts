import { type BlockDirectory, blockHash } from '../../../data/blocks/block-directory.ts'
import { readRange } from '../../../fs/operations.ts'
import type { Manifest } from '../../../model/block.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import type { FileRef } from '../../../model/files.ts'
import { comparePaths } from '../../../model/paths.ts'
import { sha256Of } from '../../../fs/file-hash.ts'
import { encodeOsString } from '../../../util/os-string.ts'
import { cachedProgramSource } from '../../../util/program-files.ts'
import { quoted } from '../../../model/shell-word.ts'
import { type FilledCommand, type CommandStdin, type LocalFile, SHELL } from '../types.ts'

export interface IsolatedCommand extends FilledCommand {
  /** created empty before the command starts */
  readonly directories?: readonly string[]
}

/** Commands that run one after the other on one worker. */
export interface CommandChunk {
  readonly commands: IsolatedCommand[]
  /** the chunk's data is their concatenation */
  readonly parts: CommandStdin[]
  /** where each file, by host path, and each command's stdin begin in it */
  readonly offsets: Map<string | FilledCommand, number>
  bytes: number
}

/** A command with more data than this gets a chunk of its own. */
const MAX_CHUNK_BYTES = 16 * 1024 ** 2
/** Chunks whose commands share a script: a shell parses it whole. */
const PAGE_CHUNKS = 500
/** Larger base files are symlinked instead of copied. */
const MAX_COPIED_BYTES = 1024 ** 2

const rangeOf = ({ hostPath, size }: LocalFile): CommandStdin => ({ hostPath, start: 0, end: size })

function sizeOf(parts: readonly CommandStdin[]): number {
  return parts.reduce((sum, part) => sum + (part instanceof Uint8Array ? part.length : part.end - part.start), 0)
}

/** @param countFor the next chunk's command count, given how many remain; large files reduce it */
export function batchIntoChunks(
  commands: readonly IsolatedCommand[],
  countFor: (left: number) => number
): readonly CommandChunk[] {
  const chunks: CommandChunk[] = []
  let count = 0
  for (const [i, command] of commands.entries()) {
    const { files, stdin = [] } = command
    const data = new Map<string | FilledCommand, readonly CommandStdin[]>(
      files.map(file => [file.hostPath, [rangeOf(file)]])
    )
    data.set(command, stdin)
    let chunk = chunks.at(-1)
    const added = sizeOf([...data].flatMap(([key, parts]) => (chunk?.offsets.has(key) === true ? [] : parts)))
    if (chunk === undefined || chunk.commands.length >= count || chunk.bytes + added > MAX_CHUNK_BYTES) {
      chunk = { commands: [], parts: [], offsets: new Map(), bytes: 0 }
      chunks.push(chunk)
      count = countFor(commands.length - i)
    }
    chunk.commands.push(command)
    for (const [key, parts] of data) {
      if (chunk.offsets.has(key)) continue
      chunk.offsets.set(key, chunk.bytes)
      chunk.parts.push(...parts)
      chunk.bytes += sizeOf(parts)
    }
  }
  return chunks
}

/** @throws NS_E_INPUT_UNREADABLE for a file that has shrunk, as its command would get bytes of the next one */
export async function* readParts(parts: readonly CommandStdin[]): AsyncGenerator<Uint8Array> {
  for (const part of parts)
    try {
      if (part instanceof Uint8Array) yield part
      else yield* readRange({ file: part.hostPath, start: part.start, size: part.end - part.start })
    } catch (cause) {
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', errorMessage(cause), {
        remedy: 'leave the input readable and unchanged until it is sent; continue with --resume',
        cause
      })
    }
}

export interface RunSettings {
  /** ends the output of each attempt: nothing else may print it */
  readonly token: string
  readonly tries: number
  readonly okCodes?: readonly number[] | undefined
  readonly timeoutS?: number | undefined
  /** results may contain run times, because they are not compared */
  readonly clock: boolean
  readonly env: Readonly<Record<string, string>>
}

/** The app that runs these chunks: the runner, the commands, and the files that all of them get. */
export async function mapApp(
  manifest: Manifest,
  chunks: readonly CommandChunk[],
  base: readonly LocalFile[],
  settings: RunSettings
): Promise<BlockDirectory> {
  const contents = new Map<string, CommandStdin>(base.map((file, i) => [`files/${i}`, rangeOf(file)]))
  contents.set('main.sh', cachedProgramSource('static/map-runner.sh'))
  contents.set('settings.sh', encodeOsString(settingsText(settings, base, manifest)))
  for (let first = 0; first < chunks.length; first += PAGE_CHUNKS) {
    const page = chunks.slice(first, first + PAGE_CHUNKS).map((chunk, i) => chunkText(chunk, first + i, base))
    contents.set(`commands/${first / PAGE_CHUNKS}.sh`, encodeOsString(`case $CHUNK_NUMBER in\n${page.join('')}esac\n`))
  }
  const files: FileRef[] = []
  for (const [path, part] of contents)
    files.push({ path, size: sizeOf([part]), sha256: await sha256Of(readParts([part])) })
  files.sort((a, b) => comparePaths(a.path, b.path))
  return {
    block: { manifest, files, hash: blockHash({ manifest, files }) },
    dir: '',
    open: ({ path }) => readParts([contents.get(path) ?? new Uint8Array()])
  }
}

function settingsText(
  { token, tries, okCodes = [0], timeoutS, clock, env }: RunSettings,
  base: readonly LocalFile[],
  { platform_config: { checkpoint } }: Manifest
): string {
  const variables = Object.entries(env).map(([name, value]) => quoted(`${name}=${value}`))
  return [
    `token=${token}`,
    `page=${PAGE_CHUNKS}`,
    `tries=${tries}`,
    `ok_codes='${okCodes.join(' ')}'`,
    `limit=${timeoutS ?? ''}`,
    `clock=${clock ? 'yes' : ''}`,
    `saves=${checkpoint === undefined ? '' : 'yes'}`,
    // A shell cannot export the names of bash's functions, and other names would clash with the runner's own.
    `with_env() { exec ${variables.length === 0 ? '' : `env ${variables.join(' ')} `}"$@"; }`,
    'base_files() { :',
    ...base.map((file, i) =>
      file.size > MAX_COPIED_BYTES ? `linked ${quoted(file.path)} ${i}` : inputLine(file, `cat "$app/files/${i}"`)
    ),
    '}\n'
  ].join('\n')
}

/** The commands of one chunk, as calls of the runner's functions. */
function chunkText({ commands, offsets, bytes }: CommandChunk, index: number, base: readonly LocalFile[]): string {
  const range = (key: string | FilledCommand, size: number): string =>
    size === bytes ? '' : ` ${(offsets.get(key) ?? 0) + 1} ${size}`
  const lines = commands.flatMap(command => {
    const { seq, words, files, stdin = [], directories = [], checkpointPatterns } = command
    return [
      ...(checkpointPatterns === undefined ? [] : [checkpointFinder(checkpointPatterns)]),
      'files() { base_files',
      ...directories.map(path => `directory ${quoted(path)}`),
      ...files
        .filter(file => !base.some(({ path }) => path === file.path))
        // BSD head refuses a count of 0.
        .map(file => inputLine(file, file.size === 0 ? 'true' : `slice${range(file.hostPath, file.size)}`)),
      ...(sizeOf(stdin) === 0 ? [] : [`feed${range(command, sizeOf(stdin))}`]),
      '}',
      `run ${seq} ${words.map(word => (word === SHELL ? '"$shell"' : quoted(word))).join(' ')}`
    ]
  })
  return `${index})\n${commands.length === 1 ? 'live=yes\n' : ''}${lines.join('\n')}\n;;\n`
}

/** The runner's function that lists a command's checkpoint files. The patterns are in `.gitignore` syntax. */
function checkpointFinder(patterns: readonly string[]): string {
  const tests = patterns
    .filter(pattern => !pattern.startsWith('!'))
    .map(pattern => {
      const glob = pattern.replace(/\/$/, '')
      const path = glob.includes('/') && !glob.startsWith('**/') ? `./${glob.replace(/^\//, '')}` : `*/${glob}`
      return `-o -path ${quoted(path.replaceAll('**/', '*'))}`
    })
  return `checkpoints() { find . -path '' ${tests.join(' ')}; }`
}

function inputLine({ path, isExecutable }: LocalFile, reader: string): string {
  return `input ${quoted(path)} ${isExecutable ? 'x' : '-'} ${reader}`
}
