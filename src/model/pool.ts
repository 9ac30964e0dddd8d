import { type Static, Type } from '@sinclair/typebox'
import { Choice, closed, Count } from './files.ts'
import { LIMITS } from './limits.ts'
import { DAY_MS } from './units.ts'

const Text = Type.String({ pattern: '^[^\\u0000]*$' })

export const POOL_NAME = /^[A-Za-z0-9][\w-]{0,23}$/

/** What the owner chose for a pool. It is stored: see service/pools/pool-file.ts. */
export const PoolSettingsSchema = Type.Object(
  {
    name: Type.String({ pattern: POOL_NAME.source }),
    kind: Type.Literal('slurm'),
    maxWorkers: Type.Integer({ minimum: 1, maximum: LIMITS.poolWorkers }),
    timeLimitMs: Type.Integer({ minimum: 60_000, maximum: 365 * DAY_MS }),
    idleTimeoutMs: Type.Integer({ minimum: 1000, maximum: 365 * DAY_MS }),
    sbatchOptions: Type.Array(Text),
    allowProcessIsolation: Type.Optional(Type.Boolean()),
    /** HOST:PORT at which compute nodes reach the coordinator; default: its listen addresses */
    address: Type.Optional(Type.String({ pattern: '^[\\w.:\\[\\]-]+:[0-9]{1,5}$' })),
    /** a directory that compute nodes share; default: the coordinator's data directory */
    workDir: Type.Optional(Type.String({ maxLength: 2048, pattern: '^/[^\\u0000]*$' }))
  },
  closed
)
export type PoolSettings = Static<typeof PoolSettingsSchema>

export const PoolEnvironmentSchema = Type.Record(Type.String(), Text)

/** The resources of one worker. A missing field is unknown and assumed to suffice. */
export const WorkerSizeSchema = Type.Object({
  cores: Type.Optional(Type.Number({ minimum: 0 })),
  memoryMiB: Type.Optional(Type.Number({ minimum: 0 })),
  gpus: Type.Optional(Count)
})
export type WorkerSize = Static<typeof WorkerSizeSchema>

/** One Slurm job, which runs one worker. */
const AllocationSchema = Type.Object({
  id: Type.String({ pattern: '^[0-9]+$' }),
  state: Choice(['queued', 'starting', 'connected', 'left']),
  /** when it entered this state */
  since: Type.Number(),
  /** why Slurm keeps it queued */
  reason: Type.Optional(Type.String()),
  /** its worker has finished a task */
  hasWorked: Type.Optional(Type.Boolean()),
  /** there was nothing to do when its worker was last seen */
  wasSpare: Type.Optional(Type.Boolean())
})
export type PoolAllocation = Static<typeof AllocationSchema>

/** The part of an allocator that survives a restart. */
export const AllocatorStateSchema = Type.Object({
  status: Choice(['active', 'paused', 'removing']),
  allocations: Type.Array(AllocationSchema),
  /** until then a submission without a known outcome may still appear in the queue */
  inDoubtUntil: Type.Optional(Type.Number()),
  /** consecutive failures */
  failedSubmissions: Count,
  failedAllocations: Count,
  lastError: Type.Optional(Type.String()),
  /** of the most recent worker */
  size: Type.Optional(WorkerSizeSchema)
})
export type AllocatorState = Static<typeof AllocatorStateSchema>

export interface PoolView extends PoolSettings {
  readonly status: AllocatorState['status']
  readonly workersWanted: number
  readonly workerSize?: WorkerSize
  readonly allocations: readonly Pick<PoolAllocation, 'id' | 'state' | 'reason'>[]
  readonly lastError?: string
  readonly logDir: string
}

export const ScalingSchema = Type.Object({
  workersWanted: Type.Integer({ description: 'busy workers plus those needed for the waiting tasks' }),
  workersBusy: Type.Integer(),
  workersConnected: Type.Integer(),
  tasksWaiting: Type.Integer({ description: 'without tasks that such workers cannot run' })
})
export type Scaling = Static<typeof ScalingSchema>
