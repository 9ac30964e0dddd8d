import { freeTimeForRetry, lifetimeTooShortText } from '../../model/free-time.ts'
import type { CommandTask, JobMachine } from './placement.ts'

const MAX_SAMPLES = 50

/** Keeps a job's commands from workers that would exit before they end. */
export class LifetimeFilter {
  readonly #samples: number[] = []
  #count = 0
  #p90Ms: number | undefined

  record(ranMs: number): void {
    this.#samples[this.#count++ % MAX_SAMPLES] = ranMs
    this.#p90Ms = undefined
  }

  /** @param task default: one that has not run yet */
  fits({ offer: { freeUntil } }: JobMachine, now: number, task?: CommandTask): boolean {
    return freeUntil === undefined || freeUntil - now > this.#neededMs(task)
  }

  /** @param retries the waiting commands; empty if any of them has not run yet */
  whyNoneFits(machine: JobMachine, now: number, retries: readonly CommandTask[]): string | undefined {
    const fitsAny = retries.length === 0 ? this.fits(machine, now) : retries.some(task => this.fits(machine, now, task))
    return fitsAny ? undefined : lifetimeTooShortText(this.#neededMs(retries[0]))
  }

  #neededMs(task: CommandTask | undefined): number {
    this.#p90Ms ??= this.#samples.toSorted((a, b) => a - b)[Math.floor(this.#samples.length * 0.9)] ?? 0
    return Math.max(this.#p90Ms, freeTimeForRetry(task?.cutOffMs ?? 0))
  }
}
