import type { RunGate } from '../../model/task.ts'

/** Honest apps have their code compiled beside their work, too: they go on with a quarter more, and seconds ahead. */
const TOLERANCE = 1.25
const AHEAD_MS = 2000

/**
 * A gate that closes while runners have taken more of the processor than is lent to them. No control group holds them,
 * and an app can keep four more threads of its runner busy with compiling. It is one for all tasks: else each short one
 * would begin with nothing to make up for.
 */
export class CoreTime implements RunGate {
  readonly #cores: () => number
  readonly #listeners = new Set<() => void>()
  /** by when the cores have given all that was taken */
  #evenAtMs = 0
  #rest: NodeJS.Timeout | undefined

  /** @param cores tells those that are lent to all runners at the moment */
  constructor(cores: () => number) {
    this.#cores = cores
  }

  get isOpen(): boolean {
    return this.#rest === undefined
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  take(cpuMs: number): void {
    this.#evenAtMs = Math.max(this.#evenAtMs, performance.now()) + cpuMs / (this.#cores() * TOLERANCE)
    if (this.isOpen) this.#decide()
  }

  #decide(): void {
    const wasOpen = this.isOpen
    const restMs = this.#evenAtMs - AHEAD_MS - performance.now()
    this.#rest = restMs > 0 ? setTimeout(() => this.#decide(), Math.ceil(restMs)).unref() : undefined
    if (this.isOpen !== wasOpen) for (const listener of [...this.#listeners]) listener()
  }
}
