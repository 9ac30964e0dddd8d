import { escapeControls, say } from '../output.ts'
import { formatDuration } from '../../util/format.ts'
import type { LiveText } from '../progress.ts'
import type { Counts } from '../../sdk/commands/halt.ts'

/** Without a terminal, a shorter run gets no progress lines. */
const QUIET_MS = 5000
const REFRESH_MS = 250

/** Counts commands, and shows on stderr how far they are and why they wait. */
export class MapProgress implements Counts {
  #live: LiveText | undefined
  #timer: NodeJS.Timeout | undefined = setTimeout(
    () => void this.#start(),
    process.stderr.isTTY ? 2 * REFRESH_MS : QUIET_MS
  )
  readonly #startedAt = Date.now()
  readonly #name: string
  #reason = ''
  #isVisible = false
  #isMidLine = false
  readonly total: number
  succeeded = 0
  failed = 0

  constructor(name: string, total: number) {
    this.#name = name
    this.total = total
  }

  get elapsedMs(): number {
    return Date.now() - this.#startedAt
  }

  /** @param reason why nothing runs; empty when something does */
  setWaiting(reason = ''): void {
    const before = this.#reason
    this.#reason = reason
    if (!process.stderr.isTTY && this.elapsedMs > QUIET_MS && this.#reason !== '' && this.#reason !== before)
      say(this.#line())
  }

  /** @param isMidLine the output that follows leaves a line open, which redrawing would erase */
  clear(isMidLine = false): void {
    if (this.#isVisible) this.#live?.clear()
    this.#isVisible = false
    this.#isMidLine = isMidLine
  }

  close(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
    this.clear()
  }

  /** A short run never loads the terminal code, which would add a tenth to its start-up time. */
  async #start(): Promise<void> {
    const { LiveText, ProgressThrottle, progressBar } = await import('../progress.ts')
    if (this.#timer === undefined) return
    const pace = new ProgressThrottle()
    this.#live = LiveText.on(process.stderr)
    this.#timer = setInterval(() => {
      if (this.#isMidLine) return
      this.#isVisible = true
      this.#live?.show(`${progressBar(this.succeeded + this.failed, this.total)}  ${this.#line()}`)
      if (this.#live === undefined && pace.isDue(Date.now())) say(this.#line())
    }, REFRESH_MS)
  }

  #line(): string {
    const done = this.succeeded + this.failed
    const leftMs = done === 0 ? 0 : (this.elapsedMs * (this.total - done)) / done
    const parts = [
      `${this.#name}: ${done} of ${this.total}`,
      this.failed > 0 ? `${this.failed} failed` : '',
      leftMs === 0 ? '' : `about ${formatDuration(leftMs)} left`,
      this.#reason
    ]
    return escapeControls(parts.filter(part => part !== '').join(' · '))
  }
}
