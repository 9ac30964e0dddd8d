import { JsonLinesLog } from './json-lines-log.ts'

export interface ResultNote {
  readonly file: string
  readonly modifiedMs: number
  /** an untrusted worker or image made it */
  readonly byOthers?: true | undefined
  /** it is the previous version of another file, and no result */
  readonly isBackup?: true
}

/** The results of earlier runs in a directory. Until the user changes one, it is replaced without a backup. */
export class PlacedFiles {
  readonly #notes: JsonLinesLog<ResultNote>
  readonly #placed = new Map<string, ResultNote>()

  private constructor(notes: JsonLinesLog<ResultNote>) {
    this.#notes = notes
  }

  static async open(cwd: string): Promise<PlacedFiles> {
    const placed = new PlacedFiles(await JsonLinesLog.open<ResultNote>('files', cwd))
    let count = 0
    for await (const note of placed.#notes.read()) {
      placed.#placed.set(note.file, note)
      count++
    }
    if (count > 2 * placed.#placed.size + 1000) placed.#notes.replace([...placed.#placed.values()])
    return placed
  }

  /** An untrusted result may replace only other untrusted results. */
  isReplaceable(file: string, modifiedMs: number, byUntrusted = false): boolean {
    const note = this.#placed.get(file)
    return note?.modifiedMs === modifiedMs && (!byUntrusted || note.byOthers === true)
  }

  isBackup(file: string): boolean {
    return this.#placed.get(file)?.isBackup === true
  }

  sync(): void {
    this.#notes.sync()
  }

  add(notes: readonly ResultNote[]): void {
    for (const note of notes) this.#placed.set(note.file, note)
    this.#notes.add(notes)
  }
}
