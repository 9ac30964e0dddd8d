import type { Store } from '../../src/model/services.ts'
import { addWrites, entriesOf, openLevel, writeBatch } from '../../src/storage/leveldb.ts'

/** A bare LevelDB store without checksums or mirror, for baselines and simple tests. */
export async function openPlainStore(dir: string): Promise<Store> {
  const level = await openLevel(dir)
  return {
    get: async key => await level.get(key),
    range: bounds => entriesOf(level, bounds),
    batch: async writes => {
      await writeBatch(
        level,
        batch => {
          addWrites(batch, writes)
        },
        { sync: true }
      )
    },
    close: async () => {
      await level.close()
    }
  }
}
