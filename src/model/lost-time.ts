/** Why running time had to be spent again, with the wording for users. */
export const LOSS_CAUSES = {
  WORKER_LOST: 'it went offline or was killed',
  WORKER_STOPPED: 'its worker was stopped',
  EVICTED: 'its owner needed the machine',
  SUPERSEDED: 'a copy elsewhere took over',
  MEMORY_EXCEEDED: 'a task ran out of memory',
  BAD_CHECKPOINT: 'a checkpoint was unusable',
  UNFUNDED: 'the job ran out of funds',
  FAILED: 'a task failed',
  REJECTED: 'a result was rejected'
} as const

export type LossCause = keyof typeof LOSS_CAUSES

/** Running time whose work had to be repeated, for one machine and cause. */
export interface LostTime {
  readonly machine: string
  readonly cause: LossCause
  /** the cause for the user, such as "its worker was stopped" */
  readonly reason: string
  readonly attempts: number
  /** since the start or the last checkpoint of each attempt */
  readonly ms: number
}
