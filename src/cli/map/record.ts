import { createHash } from 'node:crypto'
import { appendFileSync, existsSync } from 'node:fs'
import { mkdir, readdir, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { mapRecords } from '../../util/paths.ts'
import { whileOwn } from '../../util/files/same-owners.ts'
import { textLines } from '../../util/files/text-lines.ts'
import { removeFile } from '../../util/files/remove-tree.ts'
import type { CommandRun } from './chunks.ts'

/** Notes that nothing was added to for so long are removed, milliseconds. */
const KEPT_MS = 30 * 86_400_000

/** A file of notes, a line for each. */
class Notes<T extends object> {
  readonly #path: () => string

  private constructor(folder: string, name: string) {
    const own = whileOwn(folder)
    this.#path = () => join(own(), name)
  }

  /** @param about what the notes are about: equal for calls that share them */
  static async open<T extends object>(...about: readonly unknown[]): Promise<Notes<T>> {
    const folder = mapRecords()
    await mkdir(folder, { recursive: true, mode: 0o700 })
    // the user may have had a folder of this name
    for (const name of (await readdir(folder)).filter(name => /^[0-9a-f]{24}\.jsonl$/.test(name))) {
      const info = await stat(join(folder, name)).catch(() => undefined)
      if (info !== undefined && Date.now() - info.mtimeMs > KEPT_MS) await removeFile(join(folder, name))
    }
    return new Notes(folder, `${shortHash(about)}.jsonl`)
  }

  async read(): Promise<readonly T[]> {
    const notes: T[] = []
    if (!existsSync(this.#path())) return notes
    for await (const line of textLines(this.#path()))
      try {
        notes.push(JSON.parse(line) as T)
      } catch {
        // a crash cut it off
      }
    return notes
  }

  /** At once, so that a kill right after it loses nothing. */
  add(note: T): void {
    appendFileSync(this.#path(), `${JSON.stringify(note)}\n`, { mode: 0o600 })
  }

  async replace(notes: readonly T[]): Promise<void> {
    await writeFile(this.#path(), notes.map(note => `${JSON.stringify(note)}\n`).join(''), { mode: 0o600 })
  }
}

/** A job that runs commands of a call, and which by chunk. */
export interface RecordedJob {
  readonly job: string
  /** on a line of its own, it follows what each command printed */
  readonly token: string
  /** machines of others may run it */
  readonly byOthers?: true
  /** keys of the commands in each chunk */
  readonly chunks: readonly (readonly string[])[]
}

/** The paths that the commands of a chunk wrote, and their keys. */
interface Written {
  readonly paths: readonly string[]
  readonly by: readonly string[]
}

type CommandNote =
  | RecordedJob
  | Written
  | { readonly over: string }
  | { readonly command: string; readonly exitCode: number }

/** What is known of a command in a folder, so that a later call can go on with it. */
export class CommandRecord {
  readonly #notes: Notes<CommandNote>
  /** exit code by key */
  readonly #ended = new Map<string, number>()
  readonly #jobs = new Map<string, RecordedJob>()
  /** in earlier calls */
  #written: Written[] = []

  private constructor(notes: Notes<CommandNote>) {
    this.#notes = notes
  }

  /** @param identity tells the command from others in this folder */
  static async open(cwd: string, identity: unknown): Promise<CommandRecord> {
    const record = new CommandRecord(await Notes.open<CommandNote>('command', cwd, identity))
    for (const note of await record.#notes.read()) {
      if ('job' in note) record.#jobs.set(note.job, note)
      else if ('paths' in note) record.#written.push(note)
      else if ('over' in note) record.#jobs.delete(note.over)
      else record.#ended.set(note.command, note.exitCode)
    }
    return record
  }

  /** Forgets everything, for a call that begins again. */
  async restart(): Promise<void> {
    this.#ended.clear()
    this.#jobs.clear()
    this.#written = []
    await this.#notes.replace([])
  }

  /** Jobs whose end no call has seen. */
  get openJobs(): readonly RecordedJob[] {
    return [...this.#jobs.values()]
  }

  /** Undefined for a command that has not ended. */
  exitCodeOf(key: string): number | undefined {
    return this.#ended.get(key)
  }

  /** What chunks of none but these commands wrote in earlier calls. */
  pathsOf(keys: ReadonlySet<string>): readonly string[] {
    return this.#written.flatMap(({ paths, by }) => (by.every(key => keys.has(key)) ? paths : []))
  }

  chunkWrote(written: Written): void {
    if (written.paths.length > 0) this.#notes.add(written)
  }

  jobStarted(job: RecordedJob): void {
    this.#jobs.set(job.job, job)
    this.#notes.add(job)
  }

  jobEnded(id: string): void {
    if (this.#jobs.delete(id)) this.#notes.add({ over: id })
  }

  commandEnded(key: string, exitCode: number): void {
    this.#ended.set(key, exitCode)
    this.#notes.add({ command: key, exitCode })
  }
}

/** Equal for a command that would do the same: its words, and files that have not changed. */
export function commandKey({ words, files }: CommandRun): string {
  return shortHash([words, files.map(({ path, hostPath, size, modifiedMs }) => [path, hostPath, size, modifiedMs])])
}

function shortHash(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('hex').slice(0, 24)
}

interface PlacedFile {
  readonly file: string
  readonly modifiedMs: number
  /** a machine of others made it */
  readonly byOthers?: true
}

/**
 * Files that were written in a folder as results: the next result may take their place, as long as no user changed
 * them.
 */
export class PlacedFiles {
  readonly #notes: Notes<PlacedFile>
  readonly #placed = new Map<string, PlacedFile>()

  private constructor(notes: Notes<PlacedFile>) {
    this.#notes = notes
  }

  static async open(cwd: string): Promise<PlacedFiles> {
    const placed = new PlacedFiles(await Notes.open<PlacedFile>('files', cwd))
    const notes = await placed.#notes.read()
    for (const note of notes) placed.#placed.set(note.file, note)
    if (notes.length > 2 * placed.#placed.size + 1000) await placed.#notes.replace([...placed.#placed.values()])
    return placed
  }

  has(file: string, modifiedMs: number): boolean {
    return this.#placed.get(file)?.modifiedMs === modifiedMs
  }

  /** Whether the file that was written last under this name came from a machine of others. */
  isByOthers(file: string): boolean {
    return this.#placed.get(file)?.byOthers === true
  }

  add(note: PlacedFile): void {
    this.#placed.set(note.file, note)
    this.#notes.add(note)
  }
}
