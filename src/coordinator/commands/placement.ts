import type { CommandSpec, CommandJobSpec, CommandResult } from '../../model/command.ts'
import type { WorkerOffer } from '../../protocol/commands.ts'

/** A slot's queue holds about this much work, so that it does not wait for the coordinator. */
const PREFETCH_MS = 400
const MAX_PREFETCH_PER_SLOT = 128
/** How long a machine that is still fetching the snapshot keeps its share of a fixed slot count. */
const PREPARATION_MS = 5000

export interface CommandTask {
  readonly command: CommandSpec
  attempts: number
  assignedAt?: number
  /** every machine that it was ever assigned to */
  sentTo?: Set<JobMachine>
  /** its longest run that the end of a worker's lifetime cut off */
  cutOffMs?: number
  /** failures that count against its tries */
  failures: number
  /** the error, by machine */
  failedOn?: Map<JobMachine, string>
  /** the failure to report if no attempt succeeds */
  held?: { readonly result: CommandResult; readonly rank: number }
  /** a request that went wrong on another machine */
  needsCaller?: boolean
  /** see `Assignment` */
  maxCalls?: number
  /** how many queues and machines have it */
  copies: number
  isDone: boolean
}

/** A worker as one job sees it. */
export class JobMachine {
  readonly peer: string
  readonly joinedAt: number
  offer: WorkerOffer
  state: 'preparing' | 'ready' | 'refused' | 'gone' = 'preparing'
  isLocal = false
  /** that this job may use; known once it is ready */
  gpus = 0
  /** why it gets no commands */
  dropped: string | undefined
  /** set while too little of its lifetime is left for any waiting command */
  expiring: string | undefined
  suspendedAt: number | undefined
  readonly slots = new Set<number>()
  /** slots that are still in use there */
  readonly revoked = new Set<number>()
  /** in the order they were sent */
  readonly assigned = new Map<number, CommandTask>()
  readonly recalled = new Set<number>()
  /** in lockstep: results that still occupy a slot */
  readonly unacknowledged = new Set<number>()
  meanMs: number | undefined
  succeeded = 0
  failed = 0
  /** commands that failed here and succeeded elsewhere */
  contradicted = 0

  constructor(peer: string, offer: WorkerOffer, now: number) {
    this.peer = peer
    this.offer = offer
    this.joinedAt = now
  }

  recordCutOff(seq: number, ranMs: number): void {
    const task = this.assigned.get(seq)
    if (task !== undefined) task.cutOffMs = Math.max(ranMs, task.cutOffMs ?? 0)
  }

  /** Negative while commands are queued there. */
  get idleSlots(): number {
    return this.slots.size - this.assigned.size - this.unacknowledged.size
  }
}

/** What a worker's offer means for this job. */
export function offerForJob(offer: WorkerOffer, { gpus = 0 }: CommandJobSpec): WorkerOffer {
  if (gpus === 0 || offer.withholdsGpus !== true || offer.slots === 0) return offer
  return { ...offer, slots: 0, reason: 'it lends no GPU at the moment; run "nightshift config set gpu always" there' }
}

/** How many of the job's commands each machine should run at a time. `machines` has the caller's first. */
export function slotQuotas(
  machines: readonly JobMachine[],
  spec: CommandJobSpec,
  now: number
): Map<JobMachine, number> {
  const usable = machines.filter(
    ({ state, dropped, expiring, offer, joinedAt }) =>
      (dropped ?? expiring) === undefined &&
      offer.slots > 0 &&
      (state === 'ready' || (state === 'preparing' && now - joinedAt < PREPARATION_MS))
  )
  const { gpus = 0, cores = 1, memoryMiB = 1 } = spec
  // unlike slots, GPUs are never oversubscribed
  const gpuLimit = (machine: JobMachine): number => (gpus === 0 ? Infinity : Math.floor(machine.gpus / gpus))
  const capacity = (machine: JobMachine): number => {
    const fitting = Math.floor(Math.min(machine.offer.slots / cores, machine.offer.memoryMiB / memoryMiB))
    return Math.min(gpuLimit(machine), Math.max(1, fitting))
  }
  const total = usable.reduce((sum, machine) => sum + capacity(machine), 0)
  const allocated = usable.reduce(
    (sum, machine) => sum + (machine.offer.isEphemeral === true ? capacity(machine) : 0),
    0
  )
  const scale = Math.max(1, ((spec.parallel ?? 0) - allocated) / Math.max(1, total - allocated))
  let left = spec.parallel ?? total
  return new Map(
    usable.map(machine => {
      const limit = machine.offer.isEphemeral === true ? capacity(machine) : gpuLimit(machine)
      const quota = Math.min(left, limit, Math.ceil(capacity(machine) * scale))
      left -= quota
      return [machine, machine.state === 'ready' ? quota : 0]
    })
  )
}

/** How many commands may wait at a machine besides those that run. */
export function queueDepth({ slots, meanMs }: JobMachine, spec: CommandJobSpec): number {
  if (meanMs === undefined || spec.lockstep === true || (spec.delayMs ?? 0) > 0) return 0
  // in place, a command that was queued at a lost machine cannot be told from one that ran
  const round = spec.inPlace === true ? Math.floor : Math.ceil
  return slots.size * Math.min(MAX_PREFETCH_PER_SLOT, round(PREFETCH_MS / meanMs))
}

/**
 * A command that has failed goes to a machine that has not tried it, preferably the caller's.
 * @param active includes `machine`, and has the caller's first
 */
export function isEligibleFor(
  { command, failedOn, needsCaller }: CommandTask,
  machine: JobMachine,
  active: readonly JobMachine[]
): boolean {
  if (machine.assigned.has(command.seq)) return false
  if (needsCaller === true) return machine.isLocal
  if (failedOn === undefined) return true
  const untried = active.find(other => !failedOn.has(other))
  if (untried !== undefined && failedOn.has(machine)) return false
  return machine.isLocal || (untried ?? active[0])?.isLocal !== true
}
