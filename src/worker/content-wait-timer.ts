import { unref } from '#timers'
import type { ContentWait } from './attempts.ts'
import { LATE_MS } from './owner/admission.ts'

/** Shorter content waits are not reported, which would slow down short tasks. */
const MOMENT_MS = 10

/** Reports when a task's content is delayed, late, and finally available. */
export class ContentWaitTimer {
  readonly #notify: (wait: ContentWait | undefined) => void
  readonly #timers = [this.#after(MOMENT_MS, 'moment'), this.#after(LATE_MS, 'late')]
  #hasNotified = false

  constructor(notify: (wait: ContentWait | undefined) => void) {
    this.#notify = notify
  }

  arrived(): void {
    for (const timer of this.#timers) clearTimeout(timer)
    if (this.#hasNotified) this.#notify(undefined)
    this.#hasNotified = false
  }

  #after(ms: number, wait: ContentWait): NodeJS.Timeout {
    return unref(
      setTimeout(() => {
        this.#hasNotified = true
        this.#notify(wait)
      }, ms)
    )
  }
}
