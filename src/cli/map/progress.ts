import { isatty } from 'node:tty'
import { escapeControls, say } from '../output.ts'
import { formatDuration } from '../../util/format.ts'
import type { LiveText } from '../progress.ts'

/** Without a terminal, a shorter run gets no progress lines. */
const QUIET_MS = 5000
const REFRESH_MS = 250

/** How far a job is. A recording stores it as JSON. */
export interface Progress {
  /** of the program */
  readonly name: string
  /** grows while standard input is open */
  total: number
  succeeded: number
  failed: number
  /** when this run began, and how many commands had ended before; the time left is estimated from the rest */
  readonly startedAt: number
  earlier: number
  /** why nothing runs */
  waiting?: string | undefined
  /** a coordinator has the job */
  isAccepted?: boolean
}

/** Shows on stderr how far a job is and why it waits. */
export class ProgressDisplay {
  #live: LiveText | undefined
  #timer: NodeJS.Timeout | undefined = setTimeout(
    () => void this.#start(),
    process.stderr.isTTY ? 2 * REFRESH_MS : QUIET_MS
  )
  readonly #current: () => Progress | undefined
  #isVisible = false
  #isMidLine = false

  constructor(current: () => Progress | undefined) {
    this.#current = current
  }

  /** @param isMidLine the output that follows leaves a line open, which redrawing would erase */
  clear(isMidLine = false): void {
    if (this.#isVisible && isatty(2)) this.#live?.clear()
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
    const wasTerminal = process.stderr.isTTY
    const { LiveText, ProgressThrottle, progressBar } = await import('../progress.ts')
    if (this.#timer === undefined) return
    const pace = new ProgressThrottle()
    let shownReason: string | undefined
    this.#live = LiveText.on(process.stderr)
    this.#timer = setInterval(() => {
      const progress = this.#current()
      if (wasTerminal && !isatty(2)) return this.close()
      if (this.#isMidLine || progress === undefined) return
      const { succeeded, failed, total, waiting } = progress
      const hasNewReason = waiting !== undefined && waiting !== shownReason
      shownReason = waiting
      this.#isVisible = true
      this.#live?.show(`${progressBar(succeeded + failed, total)}  ${progressLine(progress)}`)
      if (this.#live === undefined && (pace.isDue(Date.now()) || hasNewReason)) say(progressLine(progress))
    }, REFRESH_MS)
  }
}

function progressLine({ name, total, succeeded, failed, startedAt, earlier, waiting = '' }: Progress): string {
  const done = succeeded + failed
  const leftMs = done === earlier ? 0 : ((Date.now() - startedAt) * (total - done)) / (done - earlier)
  const parts = [
    `${name}: ${done} of ${total}`,
    failed > 0 ? `${failed} failed` : '',
    leftMs === 0 ? '' : `about ${formatDuration(leftMs)} left`,
    waiting
  ]
  return escapeControls(parts.filter(part => part !== '').join(' · '))
}
