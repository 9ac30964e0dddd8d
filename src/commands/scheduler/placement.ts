import type { CommandJobSpec } from '../../model/command.ts'
import { tasksPerGpu } from '../../model/gpu.ts'
import type { WorkerOffer } from '../../protocol/commands.ts'
import type { CommandTask, JobMachine } from './task.ts'

/** A slot's queue holds about this much work, so that it does not wait for the coordinator. */
const PREFETCH_MS = 400
const MAX_PREFETCH_PER_SLOT = 128
/** How long a machine that is still fetching the snapshot keeps its share of a fixed slot count. */
const PREPARATION_MS = 5000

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
  const available = machines.filter(
    ({ state, dropped, expiring, offer, joinedAt }) =>
      (dropped ?? expiring) === undefined &&
      offer.slots > 0 &&
      (state === 'ready' || (state === 'preparing' && now - joinedAt < PREPARATION_MS))
  )
  const { gpus = 0, cores = 1, memoryMiB = 1 } = spec
  // a smaller machine would kill a command that uses what it has reserved
  const largeEnough = available.filter(({ offer }) => offer.memoryMiB >= memoryMiB)
  const usable = largeEnough.length > 0 ? largeEnough : available
  // unlike slots, GPUs are never oversubscribed
  const gpuLimit = (machine: JobMachine): number => {
    if (gpus === 0) return Infinity
    return gpus < 1 ? machine.gpus * tasksPerGpu(gpus) : Math.floor(machine.gpus / gpus)
  }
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
 * A command that has failed goes to a machine that has not tried it, preferably the caller's. So does a rerun.
 * @param active includes `machine`, and has the caller's first
 */
export function isEligibleFor(
  { command, failedOn, needsCaller }: CommandTask,
  machine: JobMachine,
  active: readonly JobMachine[]
): boolean {
  if (machine.assigned.has(command.seq)) return false
  if (needsCaller) return machine.isLocal
  if (failedOn === undefined) return command.rerun === undefined || machine.isLocal || active[0]?.isLocal !== true
  const untried = active.find(other => !failedOn.has(other))
  if (untried !== undefined && failedOn.has(machine)) return false
  return machine.isLocal || (untried ?? active[0])?.isLocal !== true
}
