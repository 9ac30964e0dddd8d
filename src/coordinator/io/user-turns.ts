import { Slots } from '../../util/waiting-line.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

// What takes much memory or time is done for one user only a few times at once, and keeps no other user waiting.

/** A job with more output files has a long list of them, which takes turns wherever it is in memory. */
export const FEW_OUTPUTS = 10_000

const allSlots = new WeakMap<object, Map<string, Slots>>()

/** The places of this name at a coordinator or an executor. There are `most` of them. */
export function slotsAt(owner: object, name: string, most: number): Slots {
  const named = allSlots.get(owner) ?? new Map<string, Slots>()
  allSlots.set(owner, named)
  const slots = named.get(name) ?? new Slots(most)
  named.set(name, slots)
  return slots
}

/** Waits until fewer than `most` have a turn of this name. Resolves with what ends the turn. */
export async function takeTurn(
  { state }: CoordinatorIo,
  name: string,
  most: number,
  signal: AbortSignal
): Promise<() => void> {
  const slots = slotsAt(state, name, most)
  if (!(await slots.acquire(signal))) signal.throwIfAborted()
  return () => slots.release()
}
