import { MIB } from '../model/units.ts'
import type { BandwidthMeter } from '../network/bandwidth-meter.ts'
import type { Transport } from '../protocol/transport.ts'
import type { OpenBlobStore } from '../storage/blob-store.ts'
import { coordinatorPolicy } from '../worker/coordinator-policy.ts'
import { boundsOf } from '../worker/leases.ts'
import type { WorkerState } from '../worker/state.ts'
import type { BucketTransfers } from './bucket-transfers.ts'
import { withColocatedFetch } from './colocated-fetch.ts'
import type { ColocatedNode } from './own-cluster.ts'
import { type SharedBlobOptions, SharedBlobs } from '../network/peer-content/shared-blobs.ts'

interface FetcherParts extends Pick<SharedBlobOptions, 'peers' | 'locks' | 'onUnused'> {
  readonly state: WorkerState
  readonly transport: Transport
  readonly blobs: OpenBlobStore
  readonly meter: BandwidthMeter
  readonly buckets: Pick<BucketTransfers, 'fetch'>
}

/** Gets the content of a worker's tasks: by hard link, from peers, from a bucket, or from the coordinator. */
export function taskFetcher(parts: FetcherParts, colocated: readonly ColocatedNode[] = []): SharedBlobs {
  const { state, transport, blobs, meter, buckets } = parts
  const fetch = withColocatedFetch(transport.fetch, blobs, colocated)
  return new SharedBlobs({
    ...parts,
    fromCoordinator: async (peer, ref, into, signal) => {
      await meter.measure(ref.size, async () => {
        if (!(await buckets.fetch(peer, ref, into, signal))) await fetch(peer, ref, into, signal)
      })
    },
    isShared: (coordinator, sha256) =>
      coordinatorPolicy(state, coordinator).hasOwnerAccess &&
      !colocated.some(({ peer }) => peer === coordinator) &&
      !state.attempts.values().some(({ input }) => input.sha256 === sha256),
    spareBytes: () => {
      const { diskMiB, isNearlyFull } = boundsOf(state)
      return isNearlyFull === true ? 0 : (diskMiB * MIB) / 2
    }
  })
}
