import { type DBSchema, type IDBPDatabase, type IDBPTransaction, openDB } from 'idb'
import { errorMessage } from '../model/errors.ts'
import { TabError } from './messages.ts'

interface Schema extends DBSchema {
  /** `key`: the identity's seed in hex; `holder`: the token of the elected tab */
  meta: { key: 'key' | 'holder'; value: string }
  /** the worker's records, as a node keeps them in LevelDB */
  state: { key: string; value: string }
  /** results and checkpoints, by SHA-256 */
  blobs: { key: string; value: Uint8Array }
  /** files that can be downloaded or made again */
  cache: { key: string; value: { readonly version: string; readonly content: Blob } }
}

const STORES = ['meta', 'state', 'blobs', 'cache'] as const

/** One for each origin, and so for each lab. */
export type TabDatabase = IDBPDatabase<Schema>
type Change = IDBPTransaction<Schema, typeof STORES, 'readwrite'>

export async function openDatabase(): Promise<TabDatabase> {
  try {
    const database = await openDB<Schema>('nightshift', 1, {
      upgrade: created => STORES.forEach(name => created.createObjectStore(name)),
      // the volunteer is clearing the site's data
      blocking: () => database.close()
    })
    return database
  } catch (error) {
    throw storageError(error)
  }
}

export function storageError(error: unknown): TabError {
  return new TabError(
    'STORAGE_UNAVAILABLE',
    `This browser cannot store the key and results: ${errorMessage(error)}. Allow site data, or free some disk space.`
  )
}

/** Thrown by a write after another tab has been elected. */
export class Superseded extends Error {}

/** Applies a change atomically and durably. */
export type Writer = (apply: (change: Change) => Promise<unknown>) => Promise<void>

/**
 * Fences writes with the token of this tab's election. A tab that was frozen may wake after another has taken over,
 * and since nothing is sent before it is stored, it then cannot act under the shared key either.
 * @param onFailure is called before a write rejects; the worker cannot go on
 */
export function fencedWriter(database: TabDatabase, token: string, onFailure: (error: Error) => void): Writer {
  return async apply => {
    try {
      const change = database.transaction(STORES, 'readwrite', { durability: 'strict' })
      const write = async (): Promise<void> => {
        if ((await change.objectStore('meta').get('holder')) !== token) throw new Superseded()
        await apply(change)
      }
      await Promise.all([write(), change.done])
    } catch (error) {
      const failure = error instanceof Superseded ? error : storageError(error)
      onFailure(failure)
      throw failure
    }
  }
}
