import { createHash } from 'node:crypto'
import { type BlockFolder, blockHash } from '../../blocks/block-folder.ts'
import type { Manifest } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { comparePaths } from '../../model/paths.ts'
import { fileSha256 } from '../../util/files/file-hash.ts'
import { fileBytes, openChecked } from '../../util/files/other-users.ts'
import type { LocalFile } from './files.ts'
import { SHELL } from '../../sdk/template/replacement.ts'
import { quoted } from '../../sdk/template/shell-line.ts'
import { RUNNER } from './runner-script.ts'

/** One run of the user's command. */
export interface CommandRun {
  /** counts from 1 */
  readonly seq: number
  readonly words: readonly string[]
  /** files that travel with it */
  readonly files: readonly LocalFile[]
}

/** Commands that run one after the other on one machine, with their files. */
export interface CommandChunk {
  readonly commands: readonly CommandRun[]
  /** in the order in which their bytes follow each other; each once */
  readonly files: readonly LocalFile[]
}

/** Files of more bytes in all are not put together. */
const MOST_BYTES = 16 * 1024 ** 2
/** Chunks whose commands are written in one file: a shell reads it whole. */
const PAGE_CHUNKS = 500
/** Larger files that every command gets are linked instead of copied, so no command can change them. */
const MOST_COPIED_BYTES = 1024 ** 2
/** Even for `./@a.c` gcc takes options from `a.c`, which an earlier command of the chunk may have brought. */
const NAMES_OPTIONS = /(^|\/)@[^/]*$/

/**
 * Puts commands into chunks.
 * @param sizeOf how many go into the next chunk when so many are left; large files make it fewer
 */
export function cutCommands(
  commands: readonly CommandRun[],
  sizeOf: (left: number) => number
): readonly CommandChunk[] {
  const chunks: { commands: CommandRun[]; files: Map<string, LocalFile>; bytes: number }[] = []
  let size = 0
  for (const [i, command] of commands.entries()) {
    const last = chunks.at(-1)
    const fresh = command.files.filter(file => last?.files.get(file.path)?.hostPath !== file.hostPath)
    const bytes = fresh.reduce((sum, file) => sum + file.size, 0)
    // another file of the same name would take the place of the first
    const fits =
      last !== undefined &&
      last.commands.length < size &&
      last.bytes + bytes <= MOST_BYTES &&
      fresh.every(({ path }) => !last.files.has(path)) &&
      !command.files.some(({ path }) => NAMES_OPTIONS.test(path))
    const chunk = fits ? last : { commands: [], files: new Map<string, LocalFile>(), bytes: 0 }
    if (!fits) {
      chunks.push(chunk)
      size = sizeOf(commands.length - i)
    }
    chunk.commands.push(command)
    for (const file of fits ? fresh : command.files) chunk.files.set(file.path, file)
    chunk.bytes += fits ? bytes : command.files.reduce((sum, file) => sum + file.size, 0)
  }
  return chunks.map(({ commands: own, files }) => ({ commands: own, files: [...files.values()] }))
}

export function chunkBytes({ files }: CommandChunk): number {
  return files.reduce((sum, { size }) => sum + size, 0)
}

/**
 * The bytes of the chunk's files, one after the other. Not even own machines get one by a link of another user: the
 * result comes to a folder that they may read.
 * @throws NS_E_INPUT_UNREADABLE for a file that has become shorter, as its command would get bytes of the next ones
 */
export async function* readChunk({ files }: CommandChunk): AsyncGenerator<Uint8Array> {
  for (const [i, { hostPath, size }] of files.entries()) {
    if (size === 0) continue
    let read = 0
    // a file may grow meanwhile, and the commands know where each begins
    for await (const part of fileBytes(hostPath, { end: size - 1, highWaterMark: 256 * 1024 })) {
      read += part.length
      yield part
    }
    if (read < size && i < files.length - 1)
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${hostPath} had ${size} bytes, and has only ${read} now`, {
        remedy: 'leave the input as it is until it is sent; --resume goes on'
      })
  }
}

/** How commands run, whatever they are. */
export interface RunSettings {
  /** begins the lines that end what a command printed: nothing else may print it */
  readonly token: string
  /** how often a command may run until it succeeds */
  readonly tries: number
  /** of one command */
  readonly timeoutS?: number | undefined
  /** times may be in results that are not compared with others */
  readonly clock: boolean
  readonly env: Readonly<Record<string, string>>
}

/** Makes the app that runs these chunks: the runner, the commands, and the files that all of them get. */
export async function mapApp(
  manifest: Manifest,
  chunks: readonly CommandChunk[],
  base: readonly LocalFile[],
  settings: RunSettings
): Promise<BlockFolder> {
  const texts = new Map([
    ['main.sh', RUNNER],
    ['settings.sh', settingsText(settings)]
  ])
  for (let first = 0; first < chunks.length; first += PAGE_CHUNKS) {
    const page = chunks.slice(first, first + PAGE_CHUNKS).map((chunk, i) => chunkText(chunk, first + i, base))
    texts.set(`commands/${first / PAGE_CHUNKS}.sh`, `case $CHUNK_NUMBER in\n${page.join('')}esac\n`)
  }
  const files: FileRef[] = []
  for (const [path, text] of texts) {
    const sha256 = createHash('sha256').update(text).digest('hex')
    files.push({ path, size: Buffer.byteLength(text), sha256 })
  }
  const places = new Map<string, string>()
  for (const [i, { hostPath, size }] of base.entries()) {
    const path = `files/${i}`
    places.set(path, hostPath)
    files.push({ path, size, sha256: await fileSha256(hostPath, undefined, openChecked) })
  }
  files.sort((a, b) => comparePaths(a.path, b.path))
  return {
    block: { manifest, files, hash: blockHash({ manifest, files }) },
    dir: '',
    open: ({ path }) => {
      const text = texts.get(path)
      return text === undefined ? fileBytes(places.get(path) ?? '') : once(Buffer.from(text))
    }
  }
}

async function* once(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes
}

function settingsText({ token, tries, timeoutS, clock, env }: RunSettings): string {
  return [
    `token=${token}`,
    `page=${PAGE_CHUNKS}`,
    `tries=${tries}`,
    `limit=${timeoutS ?? ''}`,
    `clock=${clock ? 'yes' : ''}`,
    ...Object.entries(env).map(([name, value]) => `export ${name}=${quoted(value)}`),
    ''
  ].join('\n')
}

/** The commands of one chunk, as calls of the functions in the runner. */
function chunkText({ commands, files }: CommandChunk, index: number, base: readonly LocalFile[]): string {
  const starts = new Map<string, number>()
  let end = 0
  for (const { path, size } of files) {
    starts.set(path, end)
    end += size
  }
  const lines = [`${index})`, ...(commands.length === 1 ? ['live=yes'] : [])]
  for (const [i, { path, size, isExecutable }] of base.entries()) {
    const isCopied = size <= MOST_COPIED_BYTES
    lines.push(`${isCopied ? 'base' : 'link'} ${quoted(path)} ${i}`, ...(isCopied ? modeLines(path, isExecutable) : []))
  }
  const placed = new Set<string>()
  for (const command of commands) {
    for (const { path, size, isExecutable } of command.files) {
      if (placed.has(path)) continue
      placed.add(path)
      const range = files.length === 1 ? '' : ` ${(starts.get(path) ?? 0) + 1} ${size}`
      lines.push(`input ${quoted(path)}${range}`, ...modeLines(path, isExecutable))
    }
    lines.push(
      `run ${command.seq} ${command.words.map(word => (word === SHELL ? '"$shell"' : quoted(word))).join(' ')}`
    )
  }
  const inputs = [...base.filter(({ size }) => size <= MOST_COPIED_BYTES), ...files].map(({ path }) => quoted(path))
  if (inputs.length > 0) lines.push(`drop ${inputs.join(' ')}`)
  return `${lines.join('\n')}\n;;\n`
}

function modeLines(path: string, isExecutable: boolean): readonly string[] {
  return isExecutable ? [`chmod +x ${quoted(`./${path}`)}`] : []
}
