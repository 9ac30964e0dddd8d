import type { ContainerGpuLimits } from '../../model/gpu.ts'
import type { ImageRules, OwnerRules } from '../../model/owner-rules.ts'
import type { ContainerTask, Exposure, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import type { Limiter } from '../../util/limits/limiter.ts'
import type { GpuPool } from '../gpus/pool.ts'
import type { LocalImage } from '../images/library.ts'
import type { ResultAreas } from '../result-area.ts'
import type { TaskImages } from './task-images.ts'

/** Container capabilities that a task may request. */
export interface ContainerFeatures {
  readonly runtimes: readonly string[]
  readonly egress: boolean
  /** whether `Task.cpus` takes effect */
  readonly pinsCpus: boolean
  readonly architecture: string
  readonly gpus: ContainerGpuLimits
}

export interface BackendOptions {
  readonly scratchDir: string
  readonly rules: ImageRules
  readonly imageNames?: () => OwnerRules['images'] | undefined
  /** limits running containers */
  readonly slots: Limiter
  readonly gpus: GpuPool
  readonly gpusNeedEngine?: boolean
  readonly coresPerSlot: number
  /** maximum cores per container */
  readonly cores: number
  /** the OCI runtime that every container must use */
  readonly runtime?: string
  /** scheduling priority, 0 to 19 */
  readonly niceness?: () => number
  readonly log: (message: string) => void
}

/** A way to run containers that has passed its self-test: an engine, or bubblewrap. */
export interface ContainerBackend {
  readonly images: TaskImages
  readonly areas: ResultAreas
  readonly features: ContainerFeatures
  /** why its containers are unsafe for other people's apps, whatever the owner allows */
  readonly exposure: Exposure | undefined
  /** its containers run without cgroups; see `SAMPLED_LIMITS` */
  readonly isSampled: boolean
  /** Rejects if it does not respond. */
  ping(signal: AbortSignal): Promise<void>
  /** Looks up an image that the machine's owner has built or pulled. */
  localImage(reference: string): Promise<LocalImage | undefined>
  run(task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome>
  close(): Promise<void>
}
