import { hash } from 'node:crypto'
import { appendFileSync, existsSync, mkdirSync, readdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { tryStat } from '../../fs/entries.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { syncPathsNow } from '../../fs/sync.ts'
import { textLines } from '../../fs/text-lines.ts'
import { mapRecords } from '../../util/paths.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'

const RETENTION_MS = 30 * 86_400_000
const OWN_FILE = /^[0-9a-f]{24}\.jsonl(\.\w+\.spool)?$/

export function shortHash(value: unknown): string {
  return hash('sha256', JSON.stringify(value)).slice(0, 24)
}

/** An append-only file of JSON lines in the user's data directory. It expires 30 days after its last write. */
export class JsonLinesLog<T extends object> {
  readonly #directory: () => string
  readonly #name: string
  /** ends a line that a crash may have cut off */
  #separator = '\n'
  #isSynced = true
  #isNameSynced = false

  private constructor(directory: string, name: string) {
    this.#directory = new RootedDir(directory).ownerGuardedPath()
    this.#name = name
  }

  /** @param subject identifies the log: runs with an equal subject share it */
  static async open<T extends object>(...subject: readonly unknown[]): Promise<JsonLinesLog<T>> {
    const directory = mapRecords()
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    for (const name of readdirSync(directory).filter(name => OWN_FILE.test(name))) {
      // A spool expires with the log that refers to it.
      const modifiedMs = tryStat(join(directory, name.replace(/\.\w+\.spool$/, '')))?.mtimeMs ?? 0
      if (Date.now() - modifiedMs > RETENTION_MS) await removeFile(join(directory, name))
    }
    return new JsonLinesLog(directory, `${shortHash(subject)}.jsonl`)
  }

  get path(): string {
    return join(this.#directory(), this.#name)
  }

  async *read(): AsyncGenerator<T> {
    if (!existsSync(this.path)) return
    for await (const line of textLines(this.path))
      try {
        if (line !== '') yield JSON.parse(line) as T
      } catch {
        // A crash cut it off.
      }
  }

  /** Survives a kill when this returns; after `sync`, a power cut too. */
  add(notes: readonly T[]): void {
    if (notes.length === 0) return
    const text = this.#separator + linesOf(notes)
    this.#separator = '\n'
    appendFileSync(this.path, text, { mode: 0o600 })
    this.#separator = ''
    this.#isSynced = false
  }

  sync(): void {
    if (this.#isSynced) return
    const directory = this.#directory()
    syncPathsNow(this.#isNameSynced ? [this.path] : [this.path, directory, dirname(directory)])
    this.#isSynced = this.#isNameSynced = true
  }

  replace(notes: readonly T[]): void {
    const temporary = `${this.path}.${process.pid}.spool`
    writeFileSync(temporary, linesOf(notes), { mode: 0o600 })
    renameSync(temporary, this.path)
    this.#isNameSynced = false
  }
}

function linesOf(notes: readonly object[]): string {
  return notes.map(note => `${JSON.stringify(note)}\n`).join('')
}
