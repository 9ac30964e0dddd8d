/** A task that one of these has ended was stopped from outside, and did not fail on its checkpoint. */
const STOP_SIGNALS = { SIGHUP: 1, SIGINT: 2, SIGKILL: 9, SIGTERM: 15 } as const
const SIGNAL_EXIT_BASE = 128

/**
 * After this many exits with code 85 in a row that saved nothing new, a task fails. An app's runs are paid for, whereas
 * a command may keep its state where no checkpoint shows it.
 */
export const MAX_IDLE_EXITS = { app: 1, command: 10 } as const

/** Decides when a task with checkpoints runs again. Apps, commands and calls copy their state in their own ways. */
export class CheckpointPolicy {
  readonly #maxIdleExits: number
  #idleExits = 0
  #isUnproven = false
  #hasStartedAfresh = false

  constructor(kind: keyof typeof MAX_IDLE_EXITS) {
    this.#maxIdleExits = MAX_IDLE_EXITS[kind]
  }

  /** Whether the task continues from a stored checkpoint, and has not yet shown that it can. */
  get isUnproven(): boolean {
    return this.#isUnproven
  }

  begin(isRestored: boolean): void {
    this.#isUnproven = isRestored
  }

  prove(): void {
    this.#isUnproven = false
  }

  /** Call after exit code 85. */
  mayRestart(hasProgress: boolean): boolean {
    this.#idleExits = hasProgress ? 0 : this.#idleExits + 1
    return this.#idleExits < this.#maxIdleExits
  }

  /** Call after a failure. True, once, if the checkpoint may be at fault, so that the task starts afresh. */
  blamesCheckpoint(exitCode: number | undefined): boolean {
    const wasStopped = Object.values(STOP_SIGNALS).some(signal => exitCode === SIGNAL_EXIT_BASE + signal)
    if (!this.#isUnproven || this.#hasStartedAfresh || wasStopped) return false
    this.#hasStartedAfresh = true
    this.#isUnproven = false
    return true
  }
}
