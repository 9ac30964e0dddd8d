import { DAY_MS } from '../../model/units.ts'
import { isBanned, isHostName } from '../../verification/worker-reputation.ts'
import type { CoordinatorState } from '../state.ts'

/** The workers that are not the owner's. */
export interface VolunteersView {
  readonly connected: number
  /** when one of those last had a task; 0 if none has */
  readonly lastBusyAt: number
  /** banned within the last day */
  readonly newlyBanned: readonly string[]
}

export function viewVolunteers(state: CoordinatorState, now: number): VolunteersView {
  const { workers, ownMachines, dismissed, reputations } = state
  const present = [...workers.values()].filter(
    it => it.connected && !ownMachines.has(it.peer) && !dismissed.has(it.peer)
  )
  const busyTimes = present.map(({ inFlight, commits }) => (inFlight.size > 0 ? now : Math.max(0, ...commits)))
  const banned = [...reputations.values()].filter(
    it => (it.strikes.at(-1) ?? 0) > now - DAY_MS && !isHostName(it.peer) && isBanned(it, now, it.struckBy?.user)
  )
  return { connected: present.length, lastBusyAt: Math.max(0, ...busyTimes), newlyBanned: banned.map(it => it.peer) }
}
