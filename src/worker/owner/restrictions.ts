import { nameRefusal, type OwnerRules, patternMatches } from '../../model/owner-rules.ts'
import { reason, type Reason } from '../../model/reasons.ts'
import type { WorkerState } from '../state.ts'
import { LIMITS } from '../../model/limits.ts'
import { MIB } from '../../model/units.ts'

/**
 * The duty cycle that keeps all tasks within a fractional core allowance. In a container, the machine itself may have
 * less than one core.
 */
export function runShareOf({ owner: { allowance }, machine }: Pick<WorkerState, 'owner' | 'machine'>): number {
  const { cores, tasks } = allowance
  return cores >= 1 ? 1 : Math.min(1, cores / tasks / Math.min(1, machine.hardware.cores))
}

/** Why no new task may begin here; undefined when it may. */
export function whyNoNewWork(state: WorkerState): Reason | undefined {
  return whyNoNewCommands(state) ?? (hasFullDisk(state.machine) ? DISK_FULL : undefined)
}

const DISK_FULL = reason(
  'DISK_FULL',
  `its disk has less than ${LIMITS.diskReserveBytes / MIB} MiB free: it takes work again once there is space`
)

/** Tasks fail while the reserve is not free. */
export function hasFullDisk({ hardware }: WorkerState['machine']): boolean {
  return hardware.diskFreeMiB * MIB < LIMITS.diskReserveBytes
}

/** A full disk does not stop the owner's commands: with `--in-place`, they may be meant to free space. */
export function whyNoNewCommands({ draining, owner }: WorkerState): Reason | undefined {
  if (draining !== undefined) return drainingReason(draining)
  return owner.allowance.takesWork ? undefined : owner.allowance.reason
}

/** Whether to hand back a task that ends now, because the signal that stops the worker may have ended it. */
export function isPreempted(state: WorkerState, hasSucceeded: boolean): boolean {
  return state.draining === 'stopping' && mayBeSignalled(state, hasSucceeded)
}

/** Where tasks are known to get the worker's stop signal, even a success may be partial output. */
export function mayBeSignalled({ config: { ephemeral } }: WorkerState, hasSucceeded: boolean): boolean {
  return !hasSucceeded || ephemeral?.signalReachesTasks === true
}

export function drainingReason(draining: NonNullable<WorkerState['draining']>): Reason {
  return reason(
    'DRAINING',
    draining === 'stopping'
      ? 'the worker is shutting down'
      : 'finishes what runs and takes nothing more, until "nightshift node resume" or its next start'
  )
}

/** Why the owner's allow and deny lists exclude this coordinator, if they do. */
export function coordinatorDenied({ owner, config }: WorkerState, peer: string): Reason | undefined {
  if (config.ephemeral !== undefined && config.own?.has(peer) !== true)
    return reason('OWNER_DENIES', 'an ephemeral worker serves only the coordinator that it joined')
  if (config.lentTo?.has(peer) === false)
    return reason('OWNER_DENIES', 'this machine serves only coordinators whose invitation its owner has accepted')
  return denied(owner.rules?.coordinators, peer, 'coordinator')
}

export function appDenied({ owner }: WorkerState, name: string): Reason | undefined {
  return denied(owner.rules?.apps, name, 'app')
}

export function memberDenied({ owner }: WorkerState, member: string | undefined): Reason | undefined {
  if (member === undefined || owner.rules?.memberJobs !== false) return undefined
  return reason('OWNER_DENIES', "the owner of this machine allows only the jobs of the coordinator's owner")
}

/** An image name without a registry means docker.io, as everywhere. */
export function imageDenied({ owner, config }: WorkerState, image: string): Reason | undefined {
  const byFlag = config.images && nameRefusal(image, config.images)
  if (byFlag !== undefined) return reason('IMAGE_REFUSED', byFlag)
  const refusal = owner.rules === undefined ? undefined : nameRefusal(image, owner.rules.images)
  return refusal === undefined ? undefined : reason('OWNER_DENIES', refusal)
}

function denied(lists: OwnerRules['apps'] | undefined, name: string, what: string): Reason | undefined {
  if (lists === undefined) return undefined
  if (lists.deny.some(pattern => patternMatches(pattern, name)))
    return reason('OWNER_DENIES', `the owner of this machine has denied the ${what} ${name}`)
  if (lists.allow.length === 0 || lists.allow.some(pattern => patternMatches(pattern, name))) return undefined
  return reason('OWNER_DENIES', `the ${what} ${name} is not on this machine's allowlist`)
}
