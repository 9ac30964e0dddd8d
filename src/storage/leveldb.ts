import { mkdir } from 'node:fs/promises'
import { Level } from 'level'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Write } from '../model/services.ts'

/** Entries read at once. */
const READ_AT_ONCE = 1000

/**
 * Opens the LevelDB in a folder, creating it when missing. LevelDB locks the folder for this process until `close`.
 *
 * @throws NS_E_DATA_LOCKED when another process holds the folder
 * @throws NS_E_DATA_CORRUPT when the files are damaged
 * @throws NS_E_CONFIG when the folder cannot be used
 */
export async function openLevel(dir: string): Promise<Level<string, string>>
export async function openLevel(dir: string, valueEncoding: 'view'): Promise<Level<string, Uint8Array>>
export async function openLevel(
  dir: string,
  valueEncoding = 'utf8'
): Promise<Level<string, string> | Level<string, Uint8Array>> {
  const level = new Level<string, string>(dir, { keyEncoding: 'utf8', valueEncoding })
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 })
    await level.open()
  } catch (error) {
    throw openError(error, dir)
  }
  return level
}

/** What LevelDB can do in Node, and the types of `Level` do not know. */
export interface Compactable {
  approximateSize: (start: string, end: string) => Promise<number>
  compactRange: (start: string, end: string) => Promise<void>
}

interface Bounds {
  readonly gte?: string
  readonly lt?: string
  readonly limit?: number
  readonly reverse?: boolean
}

/** Entries as they were when this was called, many at a time: one by one costs ten times as much. */
export function entriesOf(level: Level<string, string>, bounds: Bounds): AsyncIterable<readonly [string, string]> {
  const iterator = level.iterator(bounds)
  return (async function* () {
    try {
      for (
        let entries = await iterator.nextv(READ_AT_ONCE);
        entries.length > 0;
        entries = await iterator.nextv(READ_AT_ONCE)
      )
        yield* entries
    } finally {
      await iterator.close()
    }
  })()
}

/** The operations that fill a batch. */
interface Batch<V> {
  put: (key: string, value: V) => unknown
  del: (key: string) => unknown
}

/** Fills a batch and writes it, all or nothing. A chained batch costs a third of what an array of operations does. */
export async function writeBatch<V>(
  level: Level<string, V>,
  fill: (batch: Batch<V>) => void,
  options: { readonly sync: boolean }
): Promise<void> {
  const batch = level.batch()
  try {
    fill(batch)
  } catch (error) {
    await batch.close()
    throw error
  }
  await batch.write(options)
}

export function addWrites(batch: Batch<string>, writes: readonly Write[]): void {
  for (const { key, value } of writes) {
    if (value === undefined) batch.del(key)
    else batch.put(key, value)
  }
}

/** An error of opening the database in `dir`, in words for a person. */
export function openError(error: unknown, dir: string): NightshiftError {
  if (levelCode(error) === 'LEVEL_LOCKED') {
    return new NightshiftError('NS_E_DATA_LOCKED', `another node uses this data folder: ${dir} is locked`, {
      remedy: 'stop it or choose another --data',
      cause: error
    })
  }
  if (isCorruption(error)) return damageError(error, dir)
  return new NightshiftError('NS_E_CONFIG', `cannot open the data folder ${dir}: ${reasonOf(error)}`, {
    remedy: 'check that the folder exists, is writable and has free space, or choose another --data',
    cause: error
  })
}

/** An error of a read or write: damage gets its own code, everything else passes unchanged. */
export function accessError(error: unknown, dir: string): unknown {
  return isCorruption(error) ? damageError(error, dir) : error
}

/**
 * An error of a synced write. Whether the batch is on disk is not known then, and a second sync may report success for
 * what the system has thrown away. So a node that gets this error stops, and its next start verifies the database.
 */
export function syncError(error: unknown, dir: string): NightshiftError {
  if (error instanceof NightshiftError && error.code === 'NS_E_DISK') return error
  if (isCorruption(error)) return damageError(error, dir)
  return new NightshiftError(
    'NS_E_DISK',
    `a write to ${dir} failed, and what it holds is not known any more: ${reasonOf(error)}`,
    {
      remedy:
        'free some space or see to the disk, then start again: ' +
        'what is there is verified then, and nothing that was promised is lost',
      cause: error
    }
  )
}

function damageError(error: unknown, dir: string): NightshiftError {
  return new NightshiftError('NS_E_DATA_CORRUPT', `the database in ${dir} is damaged: ${reasonOf(error)}`, {
    remedy: 'restore the folder from a backup, or start with a new --data',
    cause: error
  })
}

function isCorruption(error: unknown): boolean {
  return levelCode(error) === 'LEVEL_CORRUPTION' || /corruption/i.test(reasonOf(error))
}

/** LevelDB's own code of an error or of its cause, such as `LEVEL_LOCKED`. */
function levelCode(error: unknown): string | undefined {
  const { code, cause } = error as { code?: string; cause?: { code?: string } }
  return cause?.code ?? code
}

function reasonOf(error: unknown): string {
  return errorMessage((error as { cause?: unknown }).cause ?? error)
}

interface Waiting<T> {
  readonly item: T
  readonly resolve: () => void
  readonly reject: (error: unknown) => void
}

/** Writes one group at a time. Items that arrive during a write go together into the next one. */
export class GroupCommit<T> {
  readonly #write: (items: readonly T[]) => Promise<void>
  #waiting: Waiting<T>[] = []
  #writing: Promise<void> | undefined

  constructor(write: (items: readonly T[]) => Promise<void>) {
    this.#write = write
  }

  /** Resolves once the item is written; rejects with the error of its group. */
  async add(item: T): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      this.#waiting.push({ item, resolve, reject })
      this.#writing ??= this.#writeAll()
    })
  }

  /** Resolves once everything added so far is written, or has failed. */
  async idle(): Promise<void> {
    await this.#writing
  }

  async #writeAll(): Promise<void> {
    while (this.#waiting.length > 0) {
      const group = this.#waiting
      this.#waiting = []
      try {
        await this.#write(group.map(({ item }) => item))
        for (const { resolve } of group) resolve()
      } catch (error) {
        for (const { reject } of group) reject(error)
      }
    }
    this.#writing = undefined
  }
}
