import { RandomSet } from '../util/random-set.ts'

/** A worker's right to be leased chunks of a job at a fixed price. */
export interface Award {
  readonly worker: string
  /** price for a chunk of the estimated duration, units */
  readonly price: bigint
  /** the announced duration estimate */
  readonly estimatedMs: number
  readonly slots: number
  readonly validUntil: number
}

/** A job's awards by worker. Keeps a running total of slots, which every lease reads. */
export class Awards extends Map<string, Award> {
  /** The free-slot index: every awarded worker with a free slot. Busy ones are removed when they are sampled. */
  readonly free = new RandomSet<string>()
  #slots = 0
  #version = 0

  /** Changes whenever an award does. */
  get version(): number {
    return this.#version
  }

  /** Slots of all workers with an award, at least 1. */
  get slots(): number {
    return Math.max(1, this.#slots)
  }

  override set(worker: string, award: Award): this {
    this.#slots += award.slots - (this.get(worker)?.slots ?? 0)
    this.#version++
    this.free.add(worker)
    return super.set(worker, award)
  }

  override delete(worker: string): boolean {
    this.#slots -= this.get(worker)?.slots ?? 0
    if (this.has(worker)) this.#version++
    this.free.delete(worker)
    return super.delete(worker)
  }

  override clear(): void {
    this.#slots = 0
    this.#version++
    this.free.clear()
    super.clear()
  }
}
