import { join } from 'node:path'
import { errorMessage } from '../../model/errors.ts'
import { TREE_STORES_DIR } from '../../storage/pieces/tree-store.ts'
import { assetRoom } from '../../worker/asset-room.ts'
import { hasNoTrafficLeft } from '../../worker/owner/allowance.ts'
import type { WorkerEvent } from '../../worker/state.ts'
import type { NodeCalendar } from '../node-calendar.ts'
import type { WorkerData } from '../worker-data.ts'
import { PublicOrigins } from './origins.ts'
import { TreeCache } from './tree-cache.ts'

const TRIM_MS = 2000

/** Opens a worker's cache of assets and layers, and keeps it within the owner's quota. */
export async function openTreeCache(
  { options: { dataDir, log }, opened, state }: WorkerData,
  calendar: NodeCalendar,
  post: (event: WorkerEvent) => void,
  routers: () => readonly string[]
) {
  const onChange = (): void => post({ kind: 'assets', held: cache.held() })
  const isServed = (peer: string): boolean =>
    state.config.lentTo?.has(peer) !== false || state.config.own?.has(peer) === true
  const cache: TreeCache = await TreeCache.open(
    {
      dir: join(dataDir, TREE_STORES_DIR),
      room: () => assetRoom(state),
      date: calendar.date,
      ageOf: date => calendar.ageOf(date),
      onChange
    },
    isServed
  )
  state.heldAssets = cache.held()
  // after `lend remove` there may be no next start
  opened.onClose('assets', async () => await cache.keepOnly(isServed))
  const startTrimming = (): void =>
    opened.every('asset quota', TRIM_MS, () => {
      cache.trim().catch((error: unknown) => log.warn({ why: errorMessage(error) }, 'an asset could not be removed'))
    })
  const isAllowed = (): boolean => state.owner.rules?.buckets !== false && !hasNoTrafficLeft(state)
  const origins = opened.add('origins', new PublicOrigins({ isAllowed, routers }))
  return { cache, origins, onChange, startTrimming }
}
