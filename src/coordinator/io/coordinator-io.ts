import type { UserCaches } from '../../runtime/user-caches.ts'
import type { WarmPool } from '../../runtime/warm/warm-pool.ts'
import type { ImageLibrary } from '../../runtime/images/library.ts'
import type { JournalArchive, Random } from '../../model/services.ts'
import type { Executor, Variables } from '../../model/task.ts'
import type { Transport } from '../../protocol/transport.ts'
import type { RemoteFile } from '../../data/sources/store-types.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { BlockRegistry } from './block-registry.ts'
import type { ImageCredentials } from './image-credentials.ts'
import type { JobLogs } from './job-logs.ts'
import type { JobStorages } from './buckets/job-storages.ts'
import type { OpenedLocation, StorageIo } from './storage-io.ts'
import type { JobWaits } from './job-waits.ts'
import type { DataLocation } from '../../model/block.ts'
import type { AssetLibrary } from './assets/asset-library.ts'
import type { LayerPieces } from '../../storage/pieces/layer-pieces.ts'

/** The coordinator's access to disk, network and sandboxes. Used only by `io/` and `access/`. */
export interface CoordinatorIo extends StorageIo {
  /** where each job's inputs and results are */
  readonly storage: JobStorages
  /** journal entries pruned from the store */
  readonly archive: JournalArchive
  readonly transport: Transport
  /** local executors, by platform */
  readonly executors: ReadonlyMap<string, Executor>
  /** all blocks run through it, so that warm processes make room for them */
  readonly pool: Pick<WarmPool, 'run'>
  readonly caches?: Pick<UserCaches, 'forTask'>
  /** executors without a sandbox serve only the owner's jobs */
  readonly unsandboxedForOwner?: boolean
  /** memory cap for any block run here */
  readonly memoryMiB: number
  readonly images: ImageLibrary
  readonly layers: LayerPieces
  readonly assets: AssetLibrary
  /** where clients on this machine put files instead of uploading them */
  readonly lentDir: string
  /** opens a place with a user's secrets, outside any job */
  readonly openLocation: (user: string, location: DataLocation) => Promise<OpenedLocation>
  readonly blocks: BlockRegistry
  readonly credentials: ImageCredentials
  /** the files that a command job has committed */
  readonly committedFiles: (jobId: string) => Promise<readonly RemoteFile[]>
  /** resolves a user's secrets to environment variables */
  readonly secrets: (user: string, ids: readonly string[]) => Promise<Variables>
  /** hashes of blocks that future jobs reference; undefined until the service has started */
  readonly referencedBlocks: () => Promise<ReadonlySet<string>> | undefined
  readonly logs: JobLogs
  readonly random: Random
  /** enqueues a command; resolves once it is durable, and rejects if it is refused */
  readonly request: (event: CoordinatorEvent) => Promise<void>
  /** resolves when every decision so far is on disk */
  readonly flushed: () => Promise<void>
  /** live value; the copy in the state needs a turn, which a full disk can block */
  isFull?: boolean
  readonly waits: JobWaits
}
