import { isOnBattery } from '../runtime/hardware/power.ts'
import { inhibitSleep } from '../runtime/hardware/sleep-inhibitor.ts'
import { dataDirectory } from '../util/paths.ts'

const POLL_MS = 5000
/** An idle desktop may suspend as soon as it is allowed to, so the gap between two tasks must not allow it. */
const GRACE_POLLS = 12
/** An inhibitor does not reach a desktop session that begins later, so it is taken again this often. */
const RENEWAL_POLLS = 48

/** The setting `keepAwake`. It is stored with the worker's settings, and applies to everything on the machine. */
export async function wantsToStayAwake(): Promise<boolean> {
  const { ownerFile, readRawSettings } = await import('./owner-watch.ts')
  // `doctor` and the worker report invalid settings.
  const settings = await readRawSettings(ownerFile(dataDirectory('worker'))).catch(() => undefined)
  return settings?.keepAwake !== false
}

/** Holds a sleep inhibitor while there is work and mains power. Work shorter than one poll costs nothing. */
export class KeepAwake {
  readonly #why: string
  readonly #hasWork: () => boolean
  readonly #isWanted: () => boolean | Promise<boolean>
  readonly #timer: NodeJS.Timeout
  /** oldest first; two overlap during a renewal */
  readonly #releases: (() => void)[] = []
  #idlePolls = Infinity
  #heldPolls = 0
  #isClosed = false

  constructor(
    why: string,
    hasWork = (): boolean => true,
    isWanted: () => boolean | Promise<boolean> = wantsToStayAwake
  ) {
    this.#why = why
    this.#hasWork = hasWork
    this.#isWanted = isWanted
    // A spawn throws when memory is short. The next renewal tries again.
    this.#timer = setInterval(() => void this.#poll().catch(() => undefined), POLL_MS).unref()
  }

  close(): void {
    this.#isClosed = true
    clearInterval(this.#timer)
    this.#release()
  }

  async #poll(): Promise<void> {
    this.#idlePolls = this.#hasWork() ? 0 : this.#idlePolls + 1
    const isNeeded = this.#idlePolls < GRACE_POLLS && (await this.#isWanted()) && !(await isOnBattery())
    if (!isNeeded || this.#isClosed) return this.#release()
    if (this.#releases.length > 1) this.#releases.shift()?.()
    if (this.#heldPolls++ % RENEWAL_POLLS === 0) this.#releases.push(inhibitSleep(this.#why))
  }

  #release(): void {
    this.#heldPolls = 0
    for (const release of this.#releases.splice(0)) release()
  }
}
