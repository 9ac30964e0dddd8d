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
  #slots = 0

  /** Slots of all workers with an award, at least 1. */
  get slots(): number {
    return Math.max(1, this.#slots)
  }

  override set(worker: string, award: Award): this {
    this.#slots += award.slots - (this.get(worker)?.slots ?? 0)
    return super.set(worker, award)
  }

  override delete(worker: string): boolean {
    this.#slots -= this.get(worker)?.slots ?? 0
    return super.delete(worker)
  }

  override clear(): void {
    this.#slots = 0
    super.clear()
  }
}
