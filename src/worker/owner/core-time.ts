import type { RunGate } from '../../model/task.ts'

/** Honest apps have their code compiled beside their work, too: they go on with a quarter more, and seconds ahead. */
const TOLERANCE = 1.25
const AHEAD_MS = 2000

/**
 * A gate that closes while tasks have taken more of the processor than is lent to them. No control group holds runners,
 * and an app can keep four more threads of its runner busy with compiling. That of a container lets long system calls
 * run to their end, on all cores. It is one for all tasks: else each short one would begin with nothing to make up for.
 */
export class CoreTime implements RunGate {
  readonly #cores: () => number
  readonly #listeners = new Set<() => void>()
  /** by when the cores have given all that was taken */
  #evenAtMs = 0
  #rest: NodeJS.Timeout | undefined

  /** @param cores tells those that are lent to all its tasks at the moment */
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

  /** Returns what one task tells of the processor time that it has taken since it last did. */
  meter(): (cpuMs: number) => void {
    let toldAtMs: number | undefined
    return cpuMs => {
      const nowMs = performance.now()
      // a busy node is told late, and of much at once
      this.#evenAtMs = Math.max(this.#evenAtMs, toldAtMs ?? nowMs) + cpuMs / (this.#cores() * TOLERANCE)
      toldAtMs = nowMs
      if (this.isOpen) this.#decide()
    }
  }

  #decide(): void {
    const wasOpen = this.isOpen
    const restMs = this.#evenAtMs - AHEAD_MS - performance.now()
    this.#rest = restMs > 0 ? setTimeout(() => this.#decide(), Math.ceil(restMs)).unref() : undefined
    if (this.isOpen !== wasOpen) for (const listener of [...this.#listeners]) listener()
  }
}
