import { randomBytes } from '#crypto'
import { DATA_FORMAT, dataFormatOf, FORMAT, migrationBatches } from '../kernel/migrations/formats.ts'
import type { Store } from '../model/services.ts'
import type { TabDatabase, Writer } from './database.ts'
import { TabError } from './messages.ts'

const SEED_BYTES = 32

/** The seed of this browser's identity, which is created on first use. */
export async function loadSeed(database: TabDatabase, write: Writer): Promise<Uint8Array> {
  const stored = await database.get('meta', 'key')
  if (stored !== undefined) return Uint8Array.fromHex(stored)
  const seed = randomBytes(SEED_BYTES)
  await write(async change => await change.objectStore('meta').add(seed.toHex(), 'key'))
  return seed
}

/** Opens the worker's records, and migrates those of an earlier data format. */
export async function openStateStore(database: TabDatabase, write: Writer): Promise<Store> {
  const store = stateStore(database, write)
  const format = await dataFormatOf(store)
  if (format > DATA_FORMAT)
    throw new TabError('STORAGE_UNAVAILABLE', 'A newer Nightshift has lent in this browser. Ask the lab to upgrade.')
  if (format < DATA_FORMAT) for await (const batch of migrationBatches(store)) await store.batch(batch)
  else if ((await FORMAT.get(store)) === undefined) await store.batch([FORMAT.put(DATA_FORMAT)])
  return store
}

function stateStore(database: TabDatabase, write: Writer): Store {
  return {
    get: async key => await database.get('state', key),
    async *range({ gte, lt, limit, reverse = false }) {
      if (gte >= lt) return
      const bounds = IDBKeyRange.bound(gte, lt, false, true)
      // read at once, because a transaction ends when its reader awaits anything else
      const { store } = database.transaction('state')
      const [keys, values] = await Promise.all([store.getAllKeys(bounds), store.getAll(bounds)])
      const entries = keys.map((key, index) => [key, values[index] ?? ''] as const)
      yield* (reverse ? entries.reverse() : entries).slice(0, limit)
    },
    batch: async writes =>
      await write(async change => {
        const state = change.objectStore('state')
        await Promise.all(
          writes.map(({ key, value }) => (value === undefined ? state.delete(key) : state.put(value, key)))
        )
      }),
    close: () => Promise.resolve()
  }
}
