import { MAX_SMALL_POOL } from '../../coordinator/scheduling/pool-scans.ts'
import type { JobMachine } from './task.ts'

/** Shorter than the service's tick, so that an idle job is scanned on every tick. */
const SCAN_INTERVAL_MS = 200
/** Idle machines that may decline the waiting commands before these are left to the next plan. */
const MAX_MISSES = 3

/** Finds the machines that can take commands between the periodic scans of a large pool. */
export class MachineIndex {
  /** machines that had slots at the last scan, the caller's first */
  active: readonly JobMachine[] = []
  /** their total */
  slots = 0
  #idle = new Set<JobMachine>()
  readonly #woken = new Set<JobMachine>()
  #scannedAt = -Infinity

  isScanDue(machines: number, now: number): boolean {
    return machines <= MAX_SMALL_POOL || Math.abs(now - this.#scannedAt) >= SCAN_INTERVAL_MS
  }

  rebuild(active: readonly JobMachine[], now: number): void {
    this.active = active
    this.slots = active.reduce((sum, { slots }) => sum + slots.size, 0)
    this.#idle = new Set(active.filter(({ idleSlots }) => idleSlots > 0))
    this.#scannedAt = now
  }

  /** Call when a command has left the machine. */
  wake(machine: JobMachine): void {
    this.#woken.add(machine)
    if (machine.idleSlots > 0) this.#idle.add(machine)
  }

  /** Machines that have been woken since the last call. */
  takeWoken(): readonly JobMachine[] {
    const woken = [...this.#woken].filter(takesCommands)
    this.#woken.clear()
    return woken
  }

  /** Yields machines with an idle slot for as long as the consumer fills them, the caller's first. */
  *idle(): Generator<JobMachine> {
    const [first] = this.active
    if (first?.isLocal === true && takesCommands(first)) yield first
    let misses = 0
    for (const machine of this.#idle) {
      this.#idle.delete(machine)
      if (!takesCommands(machine)) continue
      yield machine
      if (machine.idleSlots <= 0) continue
      this.#idle.add(machine)
      if (++misses === MAX_MISSES) return
    }
  }
}

/** A machine that was paused or dropped keeps its slots until the next scan. */
function takesCommands({ slots, offer, dropped }: JobMachine): boolean {
  return slots.size > 0 && offer.slots > 0 && dropped === undefined
}
