import { mkdir } from 'node:fs/promises'
import { Level } from 'level'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Store, Write } from '../model/services.ts'

const READ_BATCH_SIZE = 1000

/**
 * Opens or creates a LevelDB, which locks `dir` until `close`.
 * @throws NS_E_DATA_LOCKED if another process holds the lock
 * @throws NS_E_DATA_CORRUPT
 * @throws NS_E_CONFIG if the directory is unusable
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

/** Node-only LevelDB methods that the `Level` types omit. */
export interface Compactable {
  approximateSize: (start: string, end: string) => Promise<number>
  compactRange: (start: string, end: string) => Promise<void>
}

/** Iterates over a snapshot taken at call time. Batched reads are ten times faster than single ones. */
export function entriesOf(
  level: Level<string, string>,
  bounds: Partial<Parameters<Store['range']>[0]>
): AsyncIterable<readonly [string, string]> {
  const iterator = level.iterator(bounds)
  return (async function* () {
    try {
      for (
        let entries = await iterator.nextv(READ_BATCH_SIZE);
        entries.length > 0;
        entries = await iterator.nextv(READ_BATCH_SIZE)
      )
        yield* entries
    } finally {
      await iterator.close()
    }
  })()
}

interface Batch<V> {
  put: (key: string, value: V) => unknown
  del: (key: string) => unknown
}

/** Writes a batch atomically. A chained batch is three times faster than an array of operations. */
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

/** Converts an error from opening the database into a user-facing one. */
export function openError(error: unknown, dir: string): NightshiftError {
  if (levelCode(error) === 'LEVEL_LOCKED') {
    return new NightshiftError('NS_E_DATA_LOCKED', `another node uses this data directory: ${dir} is locked`, {
      remedy: 'stop it or choose another --data',
      cause: error
    })
  }
  if (isCorruption(error)) return corruptionError(error, dir)
  return new NightshiftError('NS_E_CONFIG', `cannot open the data directory ${dir}: ${reasonOf(error)}`, {
    remedy: 'check that the directory exists, is writable and has free space, or choose another --data',
    cause: error
  })
}

/** Maps corruption to NS_E_DATA_CORRUPT; other errors pass through. */
export function accessError(error: unknown, dir: string): unknown {
  return isCorruption(error) ? corruptionError(error, dir) : error
}

/**
 * Wraps a failed synced write, which is fatal. The batch may or may not be on disk, and a retried fsync can report
 * success for pages the kernel dropped. The next start verifies the database.
 */
export function syncError(error: unknown, dir: string): NightshiftError {
  if (error instanceof NightshiftError && error.code === 'NS_E_DISK') return error
  if (isCorruption(error)) return corruptionError(error, dir)
  return new NightshiftError('NS_E_DISK', `a write to ${dir} failed, leaving its state unknown: ${reasonOf(error)}`, {
    remedy:
      'free some space or check the disk, then restart: ' +
      'the data is verified at startup, and no acknowledged write is lost',
    cause: error
  })
}

function corruptionError(error: unknown, dir: string): NightshiftError {
  return new NightshiftError('NS_E_DATA_CORRUPT', `the database in ${dir} is damaged: ${reasonOf(error)}`, {
    remedy: 'restore the directory from a backup, or start with a new --data',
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
