import { mismatches } from '../market/pricing.ts'
import { announcedGpus, gpuCountOf } from '../model/gpu.ts'
import { missingTools } from '../model/machine-tools.ts'
import { isLendable, type RequirementsView, type Isolation } from '../model/machine.ts'
import { reason, type Reason } from '../model/reasons.ts'
import { MIN_APP_MEMORY_MIB } from '../model/task.ts'
import { GIB, MIB, roundedMib } from '../model/units.ts'
import type { Announce } from '../protocol/control.ts'
import type { AnnouncedRequirements } from './attempts.ts'
import { browserObstacle } from './browser-limits.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { appDenied, imageDenied, memberDenied, runShareOf, whyNoNewWork } from './owner/restrictions.ts'
import type { WorkerState } from './state.ts'
import { explainWithheld, whyNoContainerGpus, whyNoContainers, whyNoGpus } from './withheld.ts'
import { pick } from '../util/pick.ts'
import { assetObstacle } from './asset-room.ts'

/** Why this machine cannot run the job at any price, if so. */
export function whyIneligible(state: WorkerState, peer: string, announce: Announce, now: number): Reason | undefined {
  const needs = needsOf(announce)
  const ofMember = announce.member !== undefined || announce.isMembersContainer === true
  return (
    appDenied(state, announce.appName) ??
    memberDenied(state, announce.member) ??
    // checked early, so that untrusted peers and members cannot probe for installed programs
    (needs.programs.length + needs.pythonModules.length > 0 ? programsRefused(state, peer, ofMember) : undefined) ??
    ownerOnlyRefusal(state, peer, needs.platform, ofMember) ??
    gpuObstacle(state, peer, needs, ofMember) ??
    // after the permanent refusals, but before the mismatches that it can cause
    whyNoNewWork(state) ??
    mismatches(needs, {
      ...offeredResources(state, peer),
      // the extra egress of the owner's coordinator is for the owner's apps, not its other users'
      ...(needs.network === 'internet' ? { egress: state.offered.egress } : {})
    })[0] ??
    toolObstacle(state, needs) ??
    assetObstacle(state, peer, announce) ??
    browserObstacle(state, peer, announce.jobId, now) ??
    (needs.image === '' ? undefined : imageObstacle(state, peer, needs, now))
  )
}

/**
 * Identifies a job's user across coordinators. Undefined where nothing may persist: for an untrusted coordinator, and
 * for a member's app in a job of the owner, which could read or poison the owner's cache. Members run each other's
 * apps, so their caches are also separated by app.
 */
export function cacheUserOf(state: WorkerState, peer: string, announce: Announce): string | undefined {
  if (!coordinatorPolicy(state, peer).hasOwnerAccess || announce.isMembersContainer === true) return undefined
  return announce.member === undefined ? peer : `${peer}/${announce.member}/${announce.appHash}`
}

export function needsOf({ requirements }: Announce): RequirementsView {
  return { ...requirements, isolation: requirements?.isolation as Isolation } as RequirementsView
}

/** Restricts host programs, unsandboxed runtimes and unsafe container setups to the owner's apps. */
function ownerOnlyRefusal(state: WorkerState, peer: string, platform: string, ofMember = false): Reason | undefined {
  if (platform === 'host') return programsRefused(state, peer, ofMember)
  const { platforms, ownerOnly = [] } = state.offered
  if (ownerOnly.includes(platform) && (ofMember || !coordinatorPolicy(state, peer).hasOwnerAccess))
    return reason('NOT_OWN_MACHINE', "this machine has no sandbox, so it runs only its owner's jobs")
  if (platform !== 'docker' || !platforms.includes(platform)) return undefined
  const why = whyNoContainers(state, { peer, isMember: ofMember })
  if (why === undefined) return undefined
  return reason(
    'NOT_OWN_MACHINE',
    `this machine runs containers only for jobs and apps of its owner: ${why.text} (on that machine, ${why.remedy})`
  )
}

function programsRefused(state: WorkerState, peer: string, ofMember: boolean): Reason | undefined {
  if (ofMember) return reason('NOT_OWN_MACHINE', 'this machine runs its own programs only for jobs of its owner')
  return coordinatorPolicy(state, peer).hasOwnerAccess
    ? undefined
    : reason('NOT_OWN_MACHINE', 'this machine runs its own programs only for a coordinator of its owner')
}

/** Why a container task cannot get this machine's GPUs. */
function gpuObstacle(state: WorkerState, peer: string, needs: RequirementsView, ofMember: boolean): Reason | undefined {
  if (needs.platform !== 'docker' || needs.gpus.length + needs.gpuCount === 0) return undefined
  if (!state.machine.hardware.gpus.some(isLendable)) return undefined
  const why = whyNoContainerGpus(state, { peer, isMember: ofMember })
  return why === undefined ? undefined : reason('GPU_MISSING', `containers get no GPU on this machine: ${why.text}`)
}

function toolObstacle({ config, machine }: WorkerState, needs: RequirementsView): Reason | undefined {
  if (needs.programs.length + needs.pythonModules.length === 0) return undefined
  if (machine.tools === undefined)
    return reason('BUSY', 'this machine is finding out which programs it has; the next round asks again')
  return missingTools(needs, machine.tools, config.name ?? '')
}

/** Why a task with this image would fail here. */
function imageObstacle(state: WorkerState, peer: string, needs: RequirementsView, now: number): Reason | undefined {
  const { image } = needs
  const denied = imageDenied(state, image) ?? imageTooLarge(state, needs)
  if (denied !== undefined) return denied
  const failed = state.failedImages.get(`${peer} ${image}`)
  return failed === undefined || failed.until <= now ? undefined : failed.reason
}

function imageTooLarge(
  { offered, owner }: WorkerState,
  { image, imageBytes = 0 }: RequirementsView
): Reason | undefined {
  const diskBytes = (owner.rules?.diskGib ?? Infinity) * GIB
  const maxBytes = Math.min(offered.maxImageBytes ?? Infinity, diskBytes)
  if (imageBytes <= maxBytes) return undefined
  const setting = maxBytes === diskBytes ? 'the setting diskGib' : '--max-image-size'
  return reason(
    'IMAGE_REFUSED',
    `the image ${image} unpacks to ${roundedMib(imageBytes)} MiB, and ${setting} of this machine allows ` +
      `${roundedMib(maxBytes)} MiB`
  )
}

export function offeredResources(state: WorkerState, coordinator: string) {
  const { config, machine, offered, owner } = state
  const { allowance } = owner
  const gpus = whyNoGpus(state, { peer: coordinator }) === undefined ? machine.hardware.gpus.filter(isLendable) : []
  return {
    cores: allowance.cores,
    memoryMiB: allowance.memoryMiB,
    diskMiB: offeredDiskMiB(state),
    gpus: gpus.map(({ model }) => model),
    ...(gpus.length === 0 ? {} : { gpuMemory: { mib: gpus.map(({ vramMiB }) => vramMiB) } }),
    ...explainWithheld(state, coordinator),
    platforms: offered.platforms.filter(platform => ownerOnlyRefusal(state, coordinator, platform) === undefined),
    isolation: config.isolation,
    runtimes: [...offered.runtimes],
    egress: coordinatorPolicy(state, coordinator).hasOwnerAccess || offered.egress,
    numericClass: machine.numericClass,
    operator: config.operator,
    ...(config.name === undefined ? {} : { name: config.name }),
    ...(config.lentTo?.has(coordinator) === false ? {} : pick(config, ['publicName', 'team'])),
    cpuModel: machine.hardware.cpuModel.slice(0, 200),
    arch: machine.hardware.arch,
    bandwidth: machine.bandwidth,
    speed: Math.round(machine.speed * runShareOf(state))
  }
}

/** A task's fractions (0 to 1) of the offered slots, memory, cores and GPUs. */
export function resourceFractions({ owner, machine }: WorkerState, needs: AnnouncedRequirements): readonly number[] {
  const { tasks, memoryMiB, cores } = owner.allowance
  const fractionOf = (taken: number, all: number): number => Math.min(1, taken / Math.max(1, all))
  const gpus = machine.hardware.gpus.filter(isLendable)
  // apps are single-threaded on the other platforms
  const requestsCores = needs.minCores > 0 && ['docker', 'host'].includes(needs.platform)
  return [
    fractionOf(1, tasks),
    fractionOf(Math.max(MIN_APP_MEMORY_MIB, needs.minMemoryMiB), memoryMiB),
    requestsCores ? fractionOf(needs.minCores, cores) : fractionOf(1, tasks),
    fractionOf(gpuCountOf(announcedGpus(needs), gpus), gpus.length)
  ]
}

/** Free disk space, capped by the owner's quota. */
export function offeredDiskMiB({ machine, owner: { rules, seen } }: Pick<WorkerState, 'machine' | 'owner'>): number {
  const allowed = rules === undefined ? Infinity : rules.diskGib * 1024 - seen.diskBytes / MIB
  return Math.max(0, Math.floor(Math.min(machine.hardware.diskFreeMiB, allowed)))
}

/**
 * With less than this fraction of the disk quota free, untrusted peers' old results are trimmed to the same fraction.
 */
export const LOW_DISK_FRACTION = 1 / 8

export function isNearlyFull({ owner: { rules, seen } }: Pick<WorkerState, 'owner'>): boolean {
  return rules !== undefined && seen.diskBytes > rules.diskGib * 1024 * MIB * (1 - LOW_DISK_FRACTION)
}
