import type { UserCaches } from '../../runtime/user-caches.ts'
import type { ImageLibrary } from '../../runtime/images/library.ts'
import type { DataLocation } from '../../model/block.ts'
import type { BorrowingStore, Clock, JournalArchive, Random, Store } from '../../model/services.ts'
import type { Executor, Variables } from '../../model/task.ts'
import type { TransferDelegate } from '../../network/signed-transfers.ts'
import type { Transport } from '../../protocol/transport.ts'
import type { RemoteFile, RemoteStore } from '../../data/sources/store-types.ts'
import type { DiskReserve } from '../../fs/disk-reserve.ts'
import type { Logger } from '../../util/logger.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { CoordinatorState } from '../state.ts'
import type { BlockRegistry } from './block-registry.ts'
import type { JobContentLocks } from './content/job-locks.ts'
import type { ImageCredentials } from './image-credentials.ts'
import type { JobListeners, JobLogs } from './job-logs.ts'
import type { StepProgress } from './step-progress.ts'

export interface OpenedLocation {
  readonly store: RemoteStore
  /** display name */
  readonly name: string
}

/** The coordinator's access to disk, network and sandboxes. Used only by `io/` and `access/`. */
export interface CoordinatorIo {
  /** read-only outside a turn */
  readonly state: CoordinatorState
  readonly store: Store
  /** disk space that large records must leave free */
  readonly reserve: DiskReserve
  /** journal entries pruned from the store */
  readonly archive: JournalArchive
  readonly blobs: BorrowingStore
  readonly locks: JobContentLocks
  readonly transport: Transport
  /** has workers read and write buckets; without it, all data passes through the coordinator */
  readonly transfers?: TransferDelegate
  /** local executors, by platform */
  readonly executors: ReadonlyMap<string, Executor>
  readonly caches?: Pick<UserCaches, 'forTask'>
  /** executors without a sandbox serve only the owner's jobs */
  readonly unsandboxedForOwner?: boolean
  /** memory cap for any block run here */
  readonly memoryMiB: number
  readonly images: ImageLibrary
  readonly blocks: BlockRegistry
  readonly credentials: ImageCredentials
  /** opens a job's data source or destination with its user's stored credentials */
  readonly openPlace: (
    job: { readonly id: string; readonly user: string },
    location: DataLocation
  ) => Promise<OpenedLocation>
  /** the files that a command job has committed */
  readonly committedFiles: (jobId: string) => Promise<readonly RemoteFile[]>
  /** resolves a user's secrets to environment variables */
  readonly secrets: (user: string, ids: readonly string[]) => Promise<Variables>
  /** hashes of blocks that future jobs reference; undefined until the service has started */
  readonly referencedBlocks: () => Promise<ReadonlySet<string>> | undefined
  /** whether a user may read any blob, as administrators may; see user-content.ts */
  readonly hasAllContent: (user: string) => boolean
  readonly logs: JobLogs
  /** notified of every job change */
  readonly changes: JobListeners
  /** progress of partitioning and assembly */
  readonly steps: StepProgress
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** enqueues an event */
  readonly post: (event: CoordinatorEvent) => void
  /** enqueues a command; resolves once it is durable, and rejects if it is refused */
  readonly request: (event: CoordinatorEvent) => Promise<void>
  /** resolves when every decision so far is on disk */
  readonly flushed: () => Promise<void>
  /** resolves once all events posted so far are processed and durable */
  readonly caughtUp: () => Promise<void>
  /** live value; the copy in the state needs a turn, which a full disk can block */
  isFull?: boolean
}
