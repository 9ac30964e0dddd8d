import type { CommandJobSpec } from '../../model/command.ts'
import { CommandScheduler } from './scheduler.ts'
import { type JobDemand, tasksPerWorker } from '../../coordinator/pools/demand.ts'
/** @param isBlocked its client is not taking results, so nothing starts */
export function commandDemand(
  jobId: string,
  spec: CommandJobSpec,
  scheduler: CommandScheduler,
  isBlocked = false
): JobDemand {
  const { cores = 1, memoryMiB = 0, gpus = 0, parallel = Infinity, delayMs = 0 } = spec
  const task = { cores, memoryMiB, gpus }
  const present = scheduler.machines.filter(({ state }) => state !== 'gone')
  const machines = new Map(present.flatMap(machine => (machine.state === 'away' ? [] : [[machine.peer, machine]])))
  let waiting = isBlocked ? 0 : Math.min(scheduler.unfinished, parallel)
  for (const { offer, slots, assigned } of present) {
    // --jobs oversubscribes the machines that are there, so their slots overstate what they provide
    const provided = Math.min(slots.size, tasksPerWorker(task, { cores: offer.slots, memoryMiB: offer.memoryMiB }))
    const isFinishing = slots.size === 0 && !offer.isSuspended
    // a stranded command waits for a second copy
    waiting -= isFinishing ? [...assigned.values()].filter(({ isWaiting }) => !isWaiting).length : provided
  }
  if (delayMs > 0) waiting = Math.min(waiting, present.some(({ idleSlots }) => idleSlots > 0) ? 0 : 1)
  const fits = (peer: string): boolean | undefined => {
    const machine = machines.get(peer)
    if (machine === undefined || machine.state === 'preparing') return undefined
    return machine.state === 'ready'
  }
  const dropped = present.flatMap(machine => (machine.dropped === undefined ? [] : machine.peer))
  // a command that asks for more cores or memory than a machine has gets the whole machine
  return { jobId, isOwners: true, waiting: Math.max(0, waiting), task, minimum: { gpus }, fits, dropped }
}
