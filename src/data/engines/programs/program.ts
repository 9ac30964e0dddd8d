import { spawn } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { NightshiftError } from '../../../model/errors.ts'
import { checkRelativePath } from '../../../model/paths.ts'
import { refuseDroppedFiles } from '../parameters.ts'
import { WARNING_MARK, Warnings } from '../warnings.ts'

// Shared helpers for sandboxed engine programs, which get the standard engine environment.

/** Prefix of the stderr line that reports a failure to the coordinator as JSON. */
export const FAILURE_MARK = 'nightshift-failure '

/** Tells the owner of the job of something that changes no value. */
export const { warn } = new Warnings(text => process.stderr.write(`${WARNING_MARK}${text}\n`))

/** A fatal error that the user can fix. It is shown to the job's owner. */
export class ReportedFailure extends Error {
  readonly remedy: string

  constructor(message: string, remedy: string) {
    super(message)
    this.remedy = remedy
  }
}

export interface ProgramFile {
  readonly name: string
  readonly path: string
}

export function variable(name: string): string {
  const value = process.env[name]
  if (value === undefined) throw new Error(`the variable ${name} is not set`)
  return value
}

export function paramsOf(kind: 'PARTITIONER' | 'ASSEMBLER'): Readonly<Record<string, unknown>> {
  return JSON.parse(variable(`${kind}_PARAMS`)) as Record<string, unknown>
}

/** Runs an engine by its name, and reports a failure. */
export async function engineMain(engines: Readonly<Record<string, () => Promise<void>>>): Promise<void> {
  try {
    const engine = engines[variable('ENGINE')]
    if (engine === undefined) throw new Error(`this program has no engine ${variable('ENGINE')}`)
    await engine()
  } catch (error) {
    const { message, remedy } = error as ReportedFailure
    if (!(error instanceof ReportedFailure || error instanceof NightshiftError))
      process.stderr.write(`${(error as Error).stack ?? message}\n`)
    process.stderr.write(`${FAILURE_MARK}${JSON.stringify({ message: message.slice(0, 1500), remedy })}\n`)
    process.exitCode = 1
  }
}

/** Lists files recursively, sorted by path. */
export function filesBelow(dir: string): readonly ProgramFile[] {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter(entry => entry.isFile())
    .map(entry => join(entry.parentPath, entry.name))
    .map(path => ({ name: path.slice(dir.length + 1), path }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

export function sourceFiles(): readonly ProgramFile[] {
  return filesBelow(variable('SOURCE_DIR'))
}

/** Numbers the chunks that a partitioner writes. */
export class Chunks {
  readonly #dir = variable('CHUNKS_DIR')
  #count = 0

  /** Where to write the next chunk. */
  next(): string {
    return join(this.#dir, `data_${String(this.#count++).padStart(9, '0')}.bin`)
  }

  /** A staging path beside the chunks, so that files can be renamed instead of copied. */
  work(name: string): string {
    return join(this.#dir, name)
  }

  get count(): number {
    return this.#count
  }
}

type Notes = Readonly<Record<string, unknown>>

/** Per-file metadata passed from the partitioner to the assembler. */
export interface CutFile extends Notes {
  readonly name: string
  readonly chunks: number
}

/**
 * Partitions each input file.
 * @param cut writes the chunks and returns metadata for the assembler
 */
export async function cutSources(cut: (file: ProgramFile, chunks: Chunks) => Promise<Notes>): Promise<void> {
  const chunks = new Chunks()
  const files: CutFile[] = []
  for (const file of sourceFiles()) {
    const before = chunks.count
    const notes = await cut(file, chunks)
    files.push({ ...notes, name: file.name, chunks: chunks.count - before })
  }
  writeFileSync(chunks.work('cuts.json'), JSON.stringify(files))
}

/** The partitioner's metadata, if any. */
export function cuts(): readonly CutFile[] | undefined {
  const path = process.env['CUTS']
  return path === undefined ? undefined : (JSON.parse(readFileSync(path, 'utf8')) as CutFile[])
}

export interface ChunkFiles {
  readonly chunk: number
  readonly files: readonly ProgramFile[]
}

/** The result files of all chunks, in order; `name` is what the task called them. */
export function chunkResultFiles(wanted: (name: string) => boolean): readonly ChunkFiles[] {
  const index = JSON.parse(readFileSync(variable('RESULTS_INDEX'), 'utf8')) as {
    chunks: Record<string, string[]>
    files: Record<string, { path: string }>
  }
  return Object.entries(index.chunks)
    .map(([chunk, placed]) => ({
      chunk: Number(chunk),
      files: placed
        .map(path => ({ name: index.files[path]?.path ?? path, path: join(variable('TASK_RESULTS_DIR'), path) }))
        .filter(({ name }) => wanted(name))
        .sort((a, b) => (a.name < b.name ? -1 : 1))
    }))
    .sort((a, b) => a.chunk - b.chunk)
}

/** All result files with a name like `kind`, in order, each named with its chunk. */
export function listedResults(params: Readonly<Record<string, unknown>>, kind: RegExp): readonly ProgramFile[] {
  const isSelected = selection(params)
  return chunkResultFiles(name => isSelected(name) && kind.test(name)).flatMap(({ chunk, files }) =>
    files.map(({ name, path }) => ({ name: `${name} of chunk ${chunk}`, path }))
  )
}

/** @throws NS_E_ENGINE_FAILED if results have names unlike `kind`, and the user has not said which files to take */
export function requireResultsLike(kind: RegExp, params: Readonly<Record<string, unknown>>): void {
  for (const { chunk, files } of chunkResultFiles(() => true)) {
    const names = files.map(({ name }) => name)
    refuseDroppedFiles(chunk, names, name => kind.test(name), params)
  }
}

/**
 * Resolves an output path and creates its directory.
 * @throws NS_E_PATH_UNSAFE since the name may come from an untrusted template, and not every machine has a sandbox
 */
export function outputPath(name: string): string {
  const path = join(variable('OUTPUT_DIR'), checkRelativePath(name))
  mkdirSync(dirname(path), { recursive: true })
  return path
}

/** The files that the parameters `file` and `extension` select. */
export function selection(params: Readonly<Record<string, unknown>>): (name: string) => boolean {
  const { file, extension } = params as { file?: string; extension?: string }
  const suffix = extension === undefined ? '' : `.${extension.replace(/^\./, '').toLowerCase()}`
  return name => (file === undefined || name === file) && name.toLowerCase().endsWith(suffix)
}

/** Lines of stderr that are kept to explain a failure. */
const LAST_LINES = 20

/**
 * Runs an external program to completion.
 * @param onLine receives each line of stderr
 * @returns its stdout
 */
export async function call(name: string, args: readonly string[], onLine?: (line: string) => void): Promise<string> {
  const child = spawn(name, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const last: string[] = []
  const output: Buffer[] = []
  child.stdout.on('data', (bytes: Buffer) => output.push(bytes))
  const lines = createInterface({ input: child.stderr })
  lines.on('line', line => {
    onLine?.(line)
    last.push(line)
    if (last.length > LAST_LINES) last.shift()
  })
  const code = await new Promise<number | null>((resolve, reject) => {
    child.once('error', reject)
    child.once('close', resolve)
  })
  if (code !== 0) throw new CallFailure(name, code, last)
  return Buffer.concat(output).toString('utf8')
}

export class CallFailure extends Error {
  readonly lines: readonly string[]

  constructor(name: string, code: number | null, lines: readonly string[]) {
    super(`${name} ended with ${code === null ? 'a signal' : `code ${code}`}: ${lines.join('\n')}`)
    this.lines = lines
  }
}
