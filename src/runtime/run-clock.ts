/** A deadline that does not advance while its task is paused. */
export class RunClock {
  readonly #onEnd: () => void
  #leftMs = 0
  #ranMs = 0
  #since: number | undefined
  #timer: NodeJS.Timeout | undefined
  #isPaused = false

  constructor(onEnd: () => void) {
    this.#onEnd = onEnd
  }

  /** Elapsed time, excluding pauses. */
  get ranMs(): number {
    return this.#ranMs + (this.#since === undefined ? 0 : performance.now() - this.#since)
  }

  get isPaused(): boolean {
    return this.#isPaused
  }

  /** Resets the deadline to `ms` of running time. */
  restart(ms: number): void {
    this.#halt()
    // 0 means stopped, and would not resume after a pause
    this.#leftMs = Math.max(1, ms)
    if (!this.#isPaused) this.#run()
  }

  pause(): void {
    if (this.#isPaused) return
    this.#isPaused = true
    this.#halt()
  }

  resume(): void {
    if (!this.#isPaused) return
    this.#isPaused = false
    if (this.#leftMs > 0) this.#run()
  }

  stop(): void {
    this.#halt()
    this.#leftMs = 0
  }

  #run(): void {
    this.#since = performance.now()
    this.#timer = setTimeout(this.#onEnd, this.#leftMs)
  }

  #halt(): void {
    clearTimeout(this.#timer)
    if (this.#since === undefined) return
    const ran = performance.now() - this.#since
    this.#since = undefined
    this.#ranMs += ran
    this.#leftMs = Math.max(1, this.#leftMs - ran)
  }
}
