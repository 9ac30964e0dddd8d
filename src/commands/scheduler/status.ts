import type { CommandCapacity, MachineSummary } from '../../model/command.ts'
import type { CommandTask, JobMachine } from './task.ts'

/** The slots that a job has on its machines, and why nothing runs, if that is so. */
export function slotStatus(
  machines: readonly JobMachine[],
  poolNotice?: string
): { readonly slots: number; readonly waiting?: string } {
  const connected = machines.filter(({ state }) => state !== 'away' && state !== 'gone')
  const slots = connected.reduce(
    (sum, machine) => sum + machine.slots.size + (machine.offer.slots > 0 ? machine.revoked.size : 0),
    0
  )
  const unreachable = machines.flatMap(({ state, offer, assigned }) =>
    state === 'away' && assigned.size > 0 ? `${offer.name}: it is unreachable, and may still run its commands` : []
  )
  const isStarting = connected.some(
    ({ state, offer, dropped, expiring }) =>
      state !== 'refused' && (dropped ?? expiring) === undefined && offer.slots > 0
  )
  if (slots > 0 || isStarting) {
    if (connected.some(machine => runningOn(machine).length > 0)) return { slots }
    const blocked = connected.flatMap(({ offer, blocked }) => (blocked ? `${offer.name}: ${blocked.reason}` : []))
    const waiting = [...blocked, ...unreachable].join('; ')
    return waiting === '' ? { slots } : { slots, waiting }
  }
  const reasons = connected.map(
    ({ offer, dropped, expiring }) => `${offer.name}: ${dropped ?? offer.reason ?? expiring ?? 'excluded by the job'}`
  )
  if (poolNotice !== undefined) reasons.unshift(poolNotice)
  const waiting = [...reasons, ...unreachable].join('; ')
  return { slots, waiting: waiting || 'none of your machines is connected; start one with "nightshift up"' }
}

/** The commands in a machine's slots that do not wait for another job. */
export function runningOn({ inSlots, blocked }: JobMachine): CommandTask[] {
  return blocked === undefined ? inSlots : inSlots.filter(({ command }) => !blocked.seqs.includes(command.seq))
}

export function notPlacedError(machines: readonly JobMachine[]): { code: string; message: string; remedy: string } {
  const reasons = machines.map(({ offer, dropped }) => `${offer.name}: ${dropped ?? 'excluded by the job'}`)
  return {
    code: 'NS_E_NOT_PLACED',
    message: `no machine can run these commands (${reasons.join('; ')})`,
    remedy: 'change what the message names, or add a machine'
  }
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
