import type { Isolation } from '../../model/machine.ts'
import type { MemoryPool } from '../runtime/memory.ts'
import type { GpuPool } from '../../runtime/gpus/pool.ts'
import type { VenvCache } from '../python-env/cache.ts'
import type { Logger } from '../../util/logger.ts'
import type { Admission } from '../../worker/owner/admission.ts'
import type { WorkerState } from '../../worker/state.ts'
import type { PeerContent } from '../../network/peer-content/peer-content.ts'
import type { CallerRoots } from './caller-roots.ts'
import type { FileCache } from './file-cache.ts'

/** Resources shared by all jobs on a worker. */
export interface CommandHost {
  readonly dataDir: string
  readonly isolation: Isolation | undefined
  /** `snapshot`: behave like a remote machine; `copy`: disable overlays */
  readonly forcedView: readonly string[]
  readonly state: WorkerState
  /** aborts as the worker begins to stop; `state` shows that only after a turn, which may wait for the disk */
  readonly closing: AbortSignal
  readonly admission: Admission
  readonly cache: FileCache
  readonly roots: CallerRoots
  readonly venvs: VenvCache
  readonly peers: PeerContent
  readonly memory: MemoryPool
  readonly gpus: GpuPool
  readonly log: Logger
  /** awaited between the end of a task and its report */
  readonly beforeResult?: (() => Promise<void>) | undefined
}
