import type { RunGate, Usage } from '../../model/task.ts'

/** One run/pause cycle. Long enough for container engines, which are slow to pause. */
const PERIOD_MS = 1000
/** Timers can fire this much early. */
const TIMER_SLACK_MS = 2

/** A gate that is open for a fraction of each period, limiting a task to less than one core. */
export class DutyCycleGate implements RunGate {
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
    this.#notify()
  }

  get isOpen(): boolean {
    return this.#share >= 1 || performance.now() % PERIOD_MS < this.#share * PERIOD_MS
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    if (this.#listeners.size === 1) this.#scheduleToggle()
    return () => {
      this.#listeners.delete(listener)
      if (this.#listeners.size === 0) clearTimeout(this.#timer)
    }
  }

  #notify(): void {
    for (const listener of [...this.#listeners]) listener()
    this.#scheduleToggle()
  }

  #scheduleToggle(): void {
    clearTimeout(this.#timer)
    if (this.#share >= 1 || this.#listeners.size === 0) return
    const next = this.isOpen ? this.#share * PERIOD_MS : PERIOD_MS
    this.#timer = setTimeout(() => this.#notify(), next - (performance.now() % PERIOD_MS) + TIMER_SLACK_MS)
  }
}

/** Open while both gates are open. */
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

/** Adds the duty cycle's pauses to what a sandbox measured, since estimates need elapsed time. */
export function withPauses(usage: Usage, share: number): Usage {
  const { wallMs, setupMs } = usage
  return { ...usage, wallMs: wallMs / share, ...(setupMs === undefined ? {} : { setupMs: setupMs / share }) }
}
