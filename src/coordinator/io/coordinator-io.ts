import type { UserCaches } from '../../runtime/user-caches.ts'
import type { ImageLibrary } from '../../runtime/images/library.ts'
import type { DataLocation } from '../../model/block.ts'
import type { BorrowingStore, Clock, JournalArchive, Random, Store } from '../../model/services.ts'
import type { Executor, Variables } from '../../model/task.ts'
import type { Transport } from '../../protocol/transport.ts'
import type { RemoteStore } from '../../data/sources/store-types.ts'
import type { DiskReserve } from '../../fs/disk-reserve.ts'
import type { Logger } from '../../util/logger.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { CoordinatorState } from '../state.ts'
import type { BlockRegistry } from './block-registry.ts'
import type { JobContentLocks } from './content/job-locks.ts'
import type { ImageCredentials } from './image-credentials.ts'
import type { JobListeners, JobLogs } from './job-logs.ts'
import type { StepProgress } from './step-progress.ts'

export interface OpenPlace {
  readonly store: RemoteStore
  /** for people */
  readonly name: string
}

/** How a coordinator reaches disk, network and sandboxes. Only this folder and `access/` use it. */
export interface CoordinatorIo {
  /** to be read; only a turn changes it */
  readonly state: CoordinatorState
  readonly store: Store
  /** what long records may not take of the disk of the store */
  readonly reserve: DiskReserve
  /** journal entries that have left the store */
  readonly archive: JournalArchive
  readonly blobs: BorrowingStore
  readonly locks: JobContentLocks
  readonly transport: Transport
  /** what this coordinator can run itself, by platform */
  readonly executors: ReadonlyMap<string, Executor>
  readonly caches?: Pick<UserCaches, 'forTask'>
  /** executors without a sandbox serve only the owner's jobs */
  readonly unsandboxedForOwner?: boolean
  /** most that a block may use here, whatever it asks for */
  readonly memoryMiB: number
  readonly images: ImageLibrary
  readonly blocks: BlockRegistry
  readonly credentials: ImageCredentials
  /** opens a place where a job's input or output is, with what its user stored to get in */
  readonly openPlace: (
    job: { readonly id: string; readonly user: string },
    location: DataLocation
  ) => Promise<OpenPlace>
  /** what a user stored under these ids, as variables for a block */
  readonly secrets: (user: string, ids: readonly string[]) => Promise<Variables>
  /** hashes of blocks that jobs to come name, which only the service knows; undefined until it is there */
  readonly blocksNamed: () => Promise<ReadonlySet<string>> | undefined
  /** whether a user may have any content by its hash, as administrators may; see user-content.ts for the others */
  readonly hasAllContent: (user: string) => boolean
  readonly logs: JobLogs
  /** told when anything about a job has changed */
  readonly changes: JobListeners
  /** how far partitioning and assembling are */
  readonly steps: StepProgress
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** hands an event to the event loop */
  readonly post: (event: CoordinatorEvent) => void
  /** hands over a command; resolves when its decision is on disk, and rejects when it is refused */
  readonly request: (event: CoordinatorEvent) => Promise<void>
  /** resolves when every decision so far is on disk */
  readonly flushed: () => Promise<void>
  /** resolves when every event that was posted so far is decided, and that is on disk */
  readonly caughtUp: () => Promise<void>
  /** whether the disk is full now; the state learns that in a turn, and the last one may wait for space */
  isFull?: boolean
}
