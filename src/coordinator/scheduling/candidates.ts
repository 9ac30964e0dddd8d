import { reclaimFunds } from '../billing/agreements.ts'
import { SAMPLE_SIZE } from '../../market/auction.ts'
import type { Award } from '../awards.ts'
import type { Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { hasFreeSlot } from '../workers.ts'
import { canTakeLease } from './placement.ts'
import { isLargePool, scansPool } from './pool-scans.ts'

/**
 * The awards that a job considers for its leases in one turn: all of them in a scan, and otherwise those of woken
 * workers plus a random sample of the free-slot index.
 */
export class LeaseCandidates {
  readonly #turn: Turn
  readonly #job: Job
  readonly #awards: Award[] = []
  readonly #workers = new Set<string>()
  /** position in `turn.woken` */
  #nextWoken = 0

  constructor(turn: Turn, job: Job) {
    this.#turn = turn
    this.#job = job
    if (!scansPool(turn)) this.sample()
    else {
      this.#scan()
      if (this.#awards.length === 0 && reclaimFunds(turn, job)) this.#scan()
    }
  }

  /** Awards that passed `canTakeLease` when they were added. */
  current(): readonly Award[] {
    const { woken, state } = this.#turn
    if (isLargePool(state)) while (this.#nextWoken < woken.length) this.#add(woken[this.#nextWoken++] as string)
    return this.#awards
  }

  /** Adds a few workers with a free slot. Called once per lease, so a job that leases nothing examines few. */
  sample(): void {
    if (scansPool(this.#turn)) return
    const { workers, chance } = this.#turn.state
    const { free } = this.#job.live.awards
    for (let sampled = 0; sampled < SAMPLE_SIZE;) {
      const peer = free.sample(chance)
      if (peer === undefined) return
      if (hasFreeSlot(workers.get(peer))) {
        this.#add(peer)
        sampled++
      } else free.delete(peer)
    }
  }

  /** Removes an award by its index in `current`, changing the order. */
  remove(index: number): void {
    this.#workers.delete((this.#awards[index] as Award).worker)
    const last = this.#awards.pop() as Award
    if (index < this.#awards.length) this.#awards[index] = last
  }

  #scan(): void {
    for (const peer of this.#job.live.awards.keys()) this.#add(peer)
  }

  #add(peer: string): void {
    const award = this.#job.live.awards.get(peer)
    if (award === undefined || this.#workers.has(peer) || !canTakeLease(this.#turn, this.#job, award)) return
    this.#awards.push(award)
    this.#workers.add(peer)
  }
}
