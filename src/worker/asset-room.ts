import { LIMITS } from '../model/limits.ts'
import { type Reason, reason } from '../model/reasons.ts'
import { GIB, MIB, roundedMib } from '../model/units.ts'
import type { Announce } from '../protocol/control.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import type { WorkerState } from './state.ts'

/** The rest of the quota is for inputs and results. */
const QUOTA_SHARE = 7 / 8
/** A stranger's transfer may never end, and must leave room for others. */
const STRANGER_SHARE = 1 / 2

/** The bytes that all assets on this machine may take together. */
export function assetRoom({ machine, owner: { rules, seen } }: Pick<WorkerState, 'machine' | 'owner'>): number {
  const { diskBytes, assetBytes = 0 } = seen
  const quota = rules === undefined ? Infinity : rules.diskGib * GIB * QUOTA_SHARE
  const onDisk = machine.hardware.diskFreeMiB * MIB + assetBytes - LIMITS.diskReserveBytes
  return Math.max(0, Math.min(quota - Math.max(0, diskBytes - assetBytes), onDisk))
}

export function assetRoomFor(state: WorkerState, coordinator: string): number {
  const isChosen = coordinatorPolicy(state, coordinator).hasOwnerAccess || state.config.lentTo?.has(coordinator)
  return assetRoom(state) * (isChosen === true ? 1 : STRANGER_SHARE)
}

export function noRoomForAssets(bytes: number, room: number): Reason {
  return reason(
    'DISK_TOO_SMALL',
    `its assets have ${roundedMib(bytes)} MiB, and this machine has room for ${roundedMib(room)} MiB ` +
      '(its free disk, and the setting diskGib)'
  )
}

/** Why the job's assets cannot be held here, if so. */
export function assetObstacle(state: WorkerState, coordinator: string, announce: Announce): Reason | undefined {
  const { assets, requirements } = announce
  if (assets === undefined) return undefined
  const quota = (state.owner.rules?.diskGib ?? Infinity) * GIB * QUOTA_SHARE
  // an image that is not here yet will take its part too
  const room = Math.min(assetRoomFor(state, coordinator), Math.max(0, quota - (requirements?.imageBytes ?? 0)))
  return assets.bytes > room ? noRoomForAssets(assets.bytes, room) : undefined
}

export function holdsAssets({ heldAssets }: WorkerState, coordinator: string, { assets }: Announce): boolean {
  return assets?.versions.every(version => heldAssets?.get(coordinator)?.has(version)) === true
}
