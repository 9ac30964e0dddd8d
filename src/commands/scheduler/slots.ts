import type { Holdings, SchedulingMessage } from '../../protocol/commands.ts'
import type { JobMachine } from './task.ts'

/** The slot numbers up to `max` that none of these machines uses, ascending. */
export function* unusedSlots(machines: readonly JobMachine[], max = Infinity): Generator<number, undefined> {
  const used = new Set(machines.flatMap(({ slots, revoked }) => [...slots, ...revoked]))
  for (let slot = 1; slot <= max; slot++) if (!used.has(slot)) yield slot
}

/** Gives a returning machine the slots that it still has, and revokes those that another has got meanwhile. */
export function restoreSlots(
  machine: JobMachine,
  holdings: Holdings,
  machines: readonly JobMachine[],
  max = Infinity
): readonly SchedulingMessage[] {
  const messages: SchedulingMessage[] = []
  for (const slot of holdings.revoked) machine.revoked.add(slot)
  for (const slot of holdings.slots) {
    const isTaken = slot > max || machines.some(({ slots, revoked }) => slots.has(slot) || revoked.has(slot))
    if (isTaken) {
      machine.revoked.add(slot)
      messages.push({ type: 'revoke', slot })
    } else machine.slots.add(slot)
  }
  return messages
}

/** Revokes or grants slots until the machine has its quota. Returns the messages for its worker. */
export function resizeSlots(
  { slots, revoked }: JobMachine,
  quota: number,
  unused: Iterator<number, undefined>
): readonly SchedulingMessage[] {
  const messages: SchedulingMessage[] = []
  for (const slot of [...slots].slice(quota)) {
    slots.delete(slot)
    revoked.add(slot)
    messages.push({ type: 'revoke', slot })
  }
  while (slots.size + revoked.size < quota) {
    const slot = unused.next().value
    if (slot === undefined) break
    slots.add(slot)
    messages.push({ type: 'grant', slot })
  }
  return messages
}
