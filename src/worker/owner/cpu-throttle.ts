import { unref } from '#timers'
import type { RunGate } from '../../model/task.ts'

/** Honest apps also spend CPU on background compilation, so allow 25% extra and a short burst. */
const TOLERANCE = 1.25
const BURST_MS = 2000

/**
 * A gate that closes while tasks are over their CPU budget. Runners have no cgroup, and an app can keep four compiler
 * threads busy; a container's cgroup lets long system calls finish on all cores. Shared by all tasks, so that short
 * ones cannot each start without debt.
 */
export class CpuThrottle implements RunGate {
  readonly #cores: () => number
  readonly #listeners = new Set<() => void>()
  /** when the CPU debt will be paid off */
  #repaidAtMs = 0
  #pauseTimer: NodeJS.Timeout | undefined

  /** @param cores returns the current core budget of all its tasks */
  constructor(cores: () => number) {
    this.#cores = cores
  }

  get isOpen(): boolean {
    return this.#pauseTimer === undefined
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Returns the callback through which one task reports CPU time used since its last report. */
  meter(): (cpuMs: number) => void {
    let reportedAtMs: number | undefined
    return cpuMs => {
      const nowMs = performance.now()
      // count from the previous report: on a busy node, reports arrive late and in bulk
      this.#repaidAtMs = Math.max(this.#repaidAtMs, reportedAtMs ?? nowMs) + cpuMs / (this.#cores() * TOLERANCE)
      reportedAtMs = nowMs
      if (this.isOpen) this.#decide()
    }
  }

  #decide(): void {
    const wasOpen = this.isOpen
    const pauseMs = this.#repaidAtMs - BURST_MS - performance.now()
    this.#pauseTimer = pauseMs > 0 ? unref(setTimeout(() => this.#decide(), Math.ceil(pauseMs))) : undefined
    if (this.isOpen !== wasOpen) for (const listener of [...this.#listeners]) listener()
  }
}
