import type { MachineLoad } from '../../model/machine-load.ts'
import type { OwnerRules } from '../../model/owner-rules.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { MIN_APP_MEMORY_MIB } from '../../model/task.ts'
import { GIB } from '../../model/units.ts'
import { scheduleAt } from './schedule.ts'

/** What the owner's rules currently allow, and why it is limited. */
export interface Allowance {
  /** concurrent tasks */
  readonly tasks: number
  readonly cores: number
  readonly memoryMiB: number
  readonly gpus: boolean
  /** new tasks may start; running ones continue regardless, unless `suspended` */
  readonly takesWork: boolean
  /** running tasks are suspended as well */
  readonly suspended: boolean
  /** kill suspended tasks immediately to free their memory */
  readonly release: boolean
  /** why it takes no work, or less of it */
  readonly reason?: Reason
  /** when that will change, if known, milliseconds since the epoch */
  readonly until?: number
  readonly inUse: boolean
  /** the next change of the schedule, milliseconds since the epoch */
  readonly scheduleChangesAt?: number
}

/** The machine's resources and concurrency before the owner's limits. */
interface Capacity {
  readonly cores: number
  readonly memoryMiB: number
  readonly tasks: number
}

/** Without owner rules, the whole machine is always available. */
export function unlimited(capacity: Capacity): Allowance {
  return { ...capacity, gpus: true, takesWork: true, suspended: false, release: false, inUse: false }
}

/** The owner's manual override, which also applies where there are no rules. */
export function withCommand(allowance: Allowance, command: OwnerCommand | undefined, date: number): Allowance {
  if (command?.kind === 'finish') {
    const why = reason('FINISHING', 'finishes what runs and takes nothing more, until "nightshift node resume"')
    return { ...allowance, takesWork: false, reason: why }
  }
  if (command === undefined || (command.until ?? Infinity) <= date) return allowance
  const { until, release } = command
  const text = until === undefined ? 'paused by its owner, until "nightshift node resume"' : 'paused by its owner'
  const paused = { ...allowance, takesWork: false, suspended: true, release, reason: reason('OWNER_PAUSED', text) }
  return until === undefined ? paused : { ...paused, until }
}

/**
 * Evaluates the owner's rules. The first rule that stops work supplies the reason, and a manual pause takes
 * precedence.
 * @param before the previous allowance, for hysteresis around the load threshold
 */
export function allowanceOf(
  rules: OwnerRules,
  capacity: Capacity,
  seen: Conditions,
  command: OwnerCommand | undefined,
  now: number,
  before?: Allowance
): Allowance {
  const inUse = isInUse(rules, seen)
  const caps = inUse ? rules.inUse : rules.idle
  const cores = (capacity.cores * caps.cpu) / 100
  const schedule = scheduleAt(rules.schedule, now)
  const limited: Allowance = {
    tasks: Math.max(1, Math.min(capacity.tasks, Math.floor(cores + 1e-9))),
    cores,
    memoryMiB: Math.floor((capacity.memoryMiB * caps.memory) / 100),
    gpus: rules.gpu === 'always' || (rules.gpu === 'idle' && !inUse),
    takesWork: true,
    suspended: false,
    release: false,
    inUse,
    ...(schedule.changesAt === undefined ? {} : { scheduleChangesAt: schedule.changesAt })
  }
  const stop = (why: Reason, rest: Partial<Allowance> = {}): Allowance => ({
    ...limited,
    takesWork: false,
    suspended: true,
    reason: why,
    ...rest
  })
  const finish = (why: Reason): Allowance => ({ ...limited, takesWork: false, reason: why })
  const commanded = withCommand(limited, command, now)
  if (commanded.suspended) return commanded
  if (!schedule.open)
    return stop(
      reason('OUTSIDE_HOURS', 'outside the hours its owner set'),
      schedule.changesAt === undefined ? {} : { until: schedule.changesAt }
    )
  if (seen.onBattery && rules.onBattery === 'pause') return stop(reason('ON_BATTERY', 'runs on battery'))
  if (inUse && rules.whenInUse === 'pause')
    return stop(reason('MACHINE_IN_USE', `the machine is in use${inUseDetail(rules, seen)}`))
  const threshold = pauseThreshold(rules, before)
  if (seen.otherLoad > threshold) {
    return stop(
      reason(
        'OTHER_LOAD',
        `other programs take ${Math.round(seen.otherLoad)} % of the CPU, above ${rules.pauseAbove} % ` +
          `nothing runs${threshold === rules.pauseAbove ? '' : `, and again below ${Math.round(threshold)} %`}`
      )
    )
  }
  if (rules.traffic !== null && seen.trafficBytes >= rules.traffic.gib * GIB) {
    const why = reason(
      'TRAFFIC_QUOTA',
      `${gib(seen.trafficBytes)} of ${rules.traffic.gib} GiB of traffic in ${rules.traffic.days} days are used up`
    )
    return hasNoTrafficLeft({ owner: { rules, seen } }) ? stop(why) : finish(why)
  }
  if (seen.diskBytes >= rules.diskGib * GIB) {
    const text = `${gib(seen.diskBytes)} of the ${rules.diskGib} GiB of disk space its owner gives are used up`
    return finish(reason('DISK_QUOTA', text))
  }
  if (!commanded.takesWork) return commanded
  if (inUse && (limited.tasks < capacity.tasks || cores < 1)) {
    const less =
      cores < 1 ? fractionalCoreText(cores, capacity) : `${limited.tasks} of ${capacity.tasks} tasks at a time`
    return { ...limited, reason: reason('MACHINE_IN_USE', `the machine is in use${inUseDetail(rules, seen)}: ${less}`) }
  }
  if (cores < 1) return { ...limited, reason: reason('SLOWED', fractionalCoreText(cores, capacity)) }
  return limited
}

function fractionalCoreText(cores: number, capacity: Capacity): string {
  return (
    `${Number(cores.toFixed(2))} of ${Number(capacity.cores.toFixed(2))} cores may be used, ` +
    'so tasks run, but slowly'
  )
}

/** Upper bound on concurrent tasks, even at the minimum memory per task. */
export function offeredSlots({ tasks, memoryMiB }: Allowance): number {
  return Math.min(tasks, Math.ceil(memoryMiB / MIN_APP_MEMORY_MIB))
}

function isInUse(rules: OwnerRules, seen: Conditions): boolean {
  return seen.inputIdleMs === undefined ? seen.otherLoad > rules.inUseAbove : seen.inputIdleMs < rules.idleAfter * 1000
}

function inUseDetail(rules: OwnerRules, seen: Conditions): string {
  if (seen.inputIdleMs === undefined)
    return (
      ` (other programs take ${Math.round(seen.otherLoad)} % of the CPU, ` +
      `above ${rules.inUseAbove} % it counts as used)`
    )
  return ` (last touched ${Math.round(seen.inputIdleMs / 1000)} s ago, idle after ${rules.idleAfter} s)`
}

/** Hysteresis: after a pause for load, work resumes below this fraction of the threshold. */
const RESUME_FRACTION = 0.8

function pauseThreshold(rules: OwnerRules, before: Allowance | undefined): number {
  if (rules.pauseAbove === null) return Infinity
  return before?.reason?.code === 'OTHER_LOAD' ? rules.pauseAbove * RESUME_FRACTION : rules.pauseAbove
}

/**
 * Hard traffic limit, as a multiple of the quota. Running tasks need headroom to deliver results, but networked apps
 * and repeated fetches must be bounded.
 */
const HARD_TRAFFIC_FACTOR = 1.1

/**
 * Whether the hard traffic limit is reached, so that untrusted peers are served no content. The allowance cannot tell,
 * as it reports only the first blocking rule.
 */
export function hasNoTrafficLeft({ owner }: { readonly owner: Pick<OwnerState, 'rules' | 'seen'> }): boolean {
  return owner.seen.trafficBytes >= (owner.rules?.traffic?.gib ?? Infinity) * GIB * HARD_TRAFFIC_FACTOR
}

function gib(bytes: number): string {
  const value = bytes / GIB
  return value >= 0.1 || value === 0 ? value.toFixed(1) : value.toPrecision(1)
}

/** Latest observed machine usage. */
export interface Conditions {
  /** time since the last input by keyboard, mouse or terminal, milliseconds; absent when no user is logged in */
  readonly inputIdleMs?: number
  /** load of all programs except apps over the last seconds, percent of all cores */
  readonly otherLoad: number
  readonly load?: MachineLoad
  /** cores that the worker and its tasks kept busy over the last second */
  readonly ownCores?: number
  readonly onBattery: boolean
  /** bytes in and out during the days of the quota */
  readonly trafficBytes: number
  /** disk space of content, images and results, bytes */
  readonly diskBytes: number
  /** the part of that which assets take */
  readonly assetBytes?: number
}

/** Before the first poll the machine is assumed idle. */
export const IDLE_CONDITIONS: Conditions = { otherLoad: 0, onBattery: false, trafficBytes: 0, diskBytes: 0 }

/** The owner's manual override, persisted across restarts. */
export type OwnerCommand =
  /** `until`: milliseconds since the epoch; `release`: end running tasks at once instead of suspending them */
  | { readonly kind: 'pause'; readonly until?: number; readonly release: boolean }
  /** finish running tasks and take no new ones */
  | { readonly kind: 'finish' }

export interface OwnerState {
  capacity: Capacity
  /** absent: no restrictions */
  rules?: OwnerRules
  seen: Conditions
  command?: OwnerCommand
  allowance: Allowance
}

export function initialOwnerState(capacity: Capacity): OwnerState {
  return { capacity, seen: IDLE_CONDITIONS, allowance: unlimited(capacity) }
}
