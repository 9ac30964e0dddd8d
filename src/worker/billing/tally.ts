import type { FairQueue } from '../../market/fair-share.ts'
import { payFor } from '../../market/pricing.ts'
import {
  type Attempts,
  countResult,
  isFinished,
  type UnsettledTotals,
  emptyUnsettledTotals,
  type WorkerAttempt
} from '../attempts.ts'
import { isNew, recordOf, shareKeyFor, type WorkerAccounts } from './accounts.ts'
import type { Weighted } from '../owner/weights.ts'

/** Totals for one (coordinator, charged host, member). `extraRuns` includes leases. */
interface Part extends UnsettledTotals {
  readonly isNew: boolean
  /** expected length of its next task, milliseconds */
  readonly runMs: number
  /** queued or running leases, by job */
  readonly leases: Map<string, number>
  /** total of `leases` */
  live: number
  queued: number
  inputBytes: number
  /** expected pay, units */
  promised: bigint
}

interface TallySource extends WorkerAccounts, Weighted {
  readonly attempts: Attempts
  readonly queue: FairQueue
}

export interface Outstanding {
  /** price of finished results that are neither paid nor rejected, units */
  readonly exposure: bigint
  /** number of these results */
  readonly unpaid: number
  /** expected pay for leased and unfinished chunks, units */
  readonly promised: bigint
  /** the part of the exposure that is for a run beyond the credit, units */
  readonly extraExposure: bigint
}

/** Per-coordinator totals, so that a message does not require scanning thousands of pending results. */
export class Tally {
  readonly parts: Part[] = []
  readonly #state: TallySource
  readonly #byCoordinator = new Map<string, Map<string, Part>>()

  constructor(state: TallySource) {
    this.#state = state
    for (const kept of state.attempts.kept.values()) Object.assign(this.#partOf(kept), kept)
    for (const attempt of state.attempts.unfinished.values()) this.count(attempt, 1)
  }

  /** @param by 1 to add the attempt, -1 to remove it */
  count(attempt: WorkerAttempt, by: 1 | -1): void {
    const part = this.#partOf(attempt)
    if (isFinished(attempt)) return countResult(part, attempt, by)
    if (attempt.isExtra === true) part.extraRuns += by
    const { jobId } = attempt.id
    part.leases.set(jobId, (part.leases.get(jobId) ?? 0) + by)
    part.live += by
    if (attempt.state === 'QUEUED') part.queued += by
    part.inputBytes += by * attempt.input.size
    part.promised += BigInt(by) * payFor(attempt, part.runMs)
  }

  #partOf(whose: UnsettledTotals | WorkerAttempt): Part {
    const { coordinator, charged, member } = whose
    const parts = this.#byCoordinator.get(coordinator) ?? new Map<string, Part>()
    const key = member === undefined ? charged : `${charged}\n${member}`
    const known = parts.get(key)
    if (known !== undefined) return known
    // an object spread here would dominate the turn's CPU time
    const part: Part = Object.assign(emptyUnsettledTotals(whose), {
      isNew: isNew(this.#state, coordinator),
      runMs: this.#state.queue.runMs(shareKeyFor(this.#state, coordinator)),
      leases: new Map<string, number>(),
      live: 0,
      queued: 0,
      inputBytes: 0,
      promised: 0n
    })
    this.#byCoordinator.set(coordinator, parts.set(key, part))
    this.parts.push(part)
    return part
  }

  partsOf(coordinator: string): Iterable<Part> {
    return this.#byCoordinator.get(coordinator)?.values() ?? []
  }

  /** Leases of a coordinator that wait here or run. */
  live(coordinator: string): number {
    let live = 0
    for (const part of this.partsOf(coordinator)) live += part.live
    return live
  }

  /** @param without a member whose jobs do not count */
  outstanding(coordinator: string, without?: string): Outstanding {
    const { owedInSum } = recordOf(this.#state, coordinator)
    let [exposure, unpaid, promised, extraExposure] = [owedInSum, owedInSum > 0n ? 1 : 0, 0n, 0n]
    for (const part of this.partsOf(coordinator)) {
      if (without !== undefined && part.member === without) continue
      exposure += part.exposure
      unpaid += part.results
      promised += part.promised
      extraExposure += part.extraExposure
    }
    return { exposure, unpaid, promised, extraExposure }
  }
}
