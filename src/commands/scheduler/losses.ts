import { LOSS_CAUSES, type LossCause, type LostTime } from '../../model/lost-time.ts'

/** Adds up the running time of a job that had to be spent again. */
export class Losses {
  readonly #totals = new Map<string, LostTime>()

  /** Undefined while nothing was lost. */
  get totals(): readonly LostTime[] | undefined {
    return this.#totals.size === 0 ? undefined : [...this.#totals.values()]
  }

  add(machine: string, cause: LossCause, ms: number, attempts = 1): void {
    const key = `${cause} ${machine}`
    const earlier = this.#totals.get(key) ?? { attempts: 0, ms: 0 }
    this.#totals.set(key, {
      machine,
      cause,
      reason: LOSS_CAUSES[cause],
      attempts: earlier.attempts + attempts,
      ms: earlier.ms + Math.max(0, Math.round(ms))
    })
  }
}
