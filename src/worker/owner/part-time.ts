import type { RunGate } from '../../model/task.ts'

/**
 * Tasks run and rest once in this time, milliseconds: long enough for containers, whose engine takes a while to pause.
 */
const PERIOD_MS = 1000
/** Timers may fire this much too early, milliseconds. */
const TIMER_MS = 2

/** A gate that is open for a share of the time, so that a task takes no more than a part of a core. */
export class PartTime implements RunGate {
  readonly #listeners = new Set<() => void>()
  #share = 1
  #timer: NodeJS.Timeout | undefined

  /** more than 0, at most 1 */
  get share(): number {
    return this.#share
  }

  set share(share: number) {
    if (share === this.#share) return
    this.#share = share
    this.#tell()
  }

  get isOpen(): boolean {
    return this.#share >= 1 || performance.now() % PERIOD_MS < this.#share * PERIOD_MS
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    if (this.#listeners.size === 1) this.#wait()
    return () => {
      this.#listeners.delete(listener)
      if (this.#listeners.size === 0) clearTimeout(this.#timer)
    }
  }

  #tell(): void {
    for (const listener of [...this.#listeners]) listener()
    this.#wait()
  }

  #wait(): void {
    clearTimeout(this.#timer)
    if (this.#share >= 1 || this.#listeners.size === 0) return
    const next = this.isOpen ? this.#share * PERIOD_MS : PERIOD_MS
    this.#timer = setTimeout(() => this.#tell(), next - (performance.now() % PERIOD_MS) + TIMER_MS)
  }
}

/** Open while both are. */
export class BothGates implements RunGate {
  readonly #one: RunGate
  readonly #other: RunGate

  constructor(one: RunGate, other: RunGate) {
    this.#one = one
    this.#other = other
  }

  get isOpen(): boolean {
    return this.#one.isOpen && this.#other.isOpen
  }

  onChange(listener: () => void): () => void {
    const leave = [this.#one.onChange(listener), this.#other.onChange(listener)]
    return () => {
      for (const it of leave) it()
    }
  }
}
