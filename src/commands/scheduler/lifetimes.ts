import { freeTimeForRetry, lifetimeTooShortText } from '../../model/free-time.ts'
import type { CommandTask, JobMachine } from './task.ts'

const MAX_SAMPLES = 50
/** A command with checkpoints needs only enough time to get further. */
const MIN_STRETCH_MS = 2000

/** Keeps a job's commands from workers that would exit before they end. */
export class LifetimeFilter {
  readonly #hasCheckpoints: boolean
  readonly #samples: number[] = []
  #count = 0
  #sorted: readonly number[] | undefined

  constructor(hasCheckpoints = false) {
    this.#hasCheckpoints = hasCheckpoints
  }

  record(ranMs: number): void {
    this.#samples[this.#count++ % MAX_SAMPLES] = ranMs
    this.#sorted = undefined
  }

  /** Of the latest run times. Undefined before the first result. */
  quantileMs(fraction: number): number | undefined {
    this.#sorted ??= this.#samples.toSorted((a, b) => a - b)
    return this.#sorted[Math.floor(this.#sorted.length * fraction)]
  }

  /** @param task default: one that has not run yet */
  fits({ offer }: JobMachine, now: number, task?: CommandTask): boolean {
    if (offer.freeUntil === undefined) return true
    return offer.freeUntil - now > (this.#hasCheckpoints ? MIN_STRETCH_MS : this.#neededMs(task))
  }

  /** @param retries the waiting commands; empty if any of them has not run yet */
  whyNoneFits(machine: JobMachine, now: number, retries: readonly CommandTask[]): string | undefined {
    const fitsAny = retries.length === 0 ? this.fits(machine, now) : retries.some(task => this.fits(machine, now, task))
    return fitsAny ? undefined : lifetimeTooShortText(this.#neededMs(retries[0]))
  }

  #neededMs(task: CommandTask | undefined): number {
    return Math.max(this.quantileMs(0.9) ?? 0, freeTimeForRetry(task?.cutOffMs ?? 0))
  }
}
