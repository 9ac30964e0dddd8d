import type { CommandCapacity, MachineSummary } from '../../model/command.ts'
import type { JobMachine } from './placement.ts'

/** The slots that a job has on its connected machines, or why it has none. */
export function slotStatus(
  machines: readonly JobMachine[],
  poolNotice?: string
): { readonly slots: number; readonly waiting?: string } {
  const slots = machines.reduce(
    (sum, machine) => sum + machine.slots.size + (machine.offer.slots > 0 ? machine.revoked.size : 0),
    0
  )
  const isStarting = machines.some(
    ({ state, offer, dropped, expiring }) =>
      state !== 'refused' && (dropped ?? expiring) === undefined && offer.slots > 0
  )
  if (slots > 0 || isStarting) return { slots }
  const reasons = machines.map(
    ({ offer, dropped, expiring }) => `${offer.name}: ${dropped ?? offer.reason ?? expiring ?? 'excluded by the job'}`
  )
  if (poolNotice !== undefined) reasons.unshift(poolNotice)
  return { slots, waiting: reasons.join('; ') || 'none of your machines is connected; start one with "nightshift up"' }
}

export function machineSummaries(
  machines: readonly JobMachine[],
  unsupported: CommandCapacity['unsupported']
): MachineSummary[] {
  return [
    ...machines.map(({ offer: { name }, succeeded, failed, dropped }) => ({
      name,
      succeeded,
      failed,
      ...(dropped === undefined ? {} : { dropped })
    })),
    ...unsupported.map(({ name, reason }) => ({ name, succeeded: 0, failed: 0, dropped: reason }))
  ]
}
