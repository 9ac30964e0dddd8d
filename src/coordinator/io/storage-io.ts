import type { RemoteStore } from '../../data/sources/store-types.ts'
import type { DiskReserve } from '../../fs/disk-reserve.ts'
import type { DataLocation } from '../../model/block.ts'
import type { BorrowingStore, Clock, Store } from '../../model/services.ts'
import type { TransferDelegate } from '../../network/signed-transfers.ts'
import type { Limiter } from '../../util/limits/limiter.ts'
import type { Logger } from '../../util/logger.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { CoordinatorState } from '../state.ts'
import type { JobContentLocks } from './content/job-locks.ts'
import type { JobListeners } from './job-logs.ts'
import type { StepProgress } from './step-progress.ts'

export interface OpenedLocation {
  readonly store: RemoteStore
  readonly name: string
}

/** The part of the coordinator's I/O that the storage of jobs is built on. */
export interface StorageIo {
  /** read-only outside a turn */
  readonly state: CoordinatorState
  readonly store: Store
  /** disk space that large records must leave free */
  readonly reserve: DiskReserve
  readonly blobs: BorrowingStore
  readonly locks: JobContentLocks
  /** by capacity; see user-permits.ts */
  readonly limiters: Map<number, Limiter>
  /** has workers read and write buckets; without it, all data passes through the coordinator */
  readonly transfers?: TransferDelegate
  /** opens a job's data source or destination with its user's stored credentials */
  readonly openPlace: (
    job: { readonly id: string; readonly user: string },
    location: DataLocation
  ) => Promise<OpenedLocation>
  /** whether a user may read any blob, as administrators may; see user-content.ts */
  readonly hasAllContent: (user: string) => boolean
  /** notified of every job change */
  readonly changes: JobListeners
  /** progress of partitioning and assembly */
  readonly steps: StepProgress
  readonly clock: Clock
  readonly log: Logger
  /** enqueues an event */
  readonly post: (event: CoordinatorEvent) => void
  /** resolves once all events posted so far are processed and durable */
  readonly caughtUp: () => Promise<void>
}
