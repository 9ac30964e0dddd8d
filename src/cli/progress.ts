import type { WriteStream } from 'node:tty'
import type { createLogUpdate } from 'log-update'
import { colours, printable, say } from './output.ts'
import { formatBytes } from '../util/format.ts'
import type { TransferCounter } from '../sdk/frontend.ts'

/** Text at the bottom of a terminal that is redrawn in place. */
export class LiveText {
  readonly #terminal: WriteStream
  /** loaded for the first text, because its Unicode tables take longer than a short command */
  #update: ReturnType<typeof createLogUpdate> | undefined
  #isLoading = false
  /** waits for `#update` */
  #pending: string | undefined

  private constructor(terminal: WriteStream) {
    this.#terminal = terminal
  }

  /** Undefined if the stream is not a TTY. */
  static on(stream: WriteStream): LiveText | undefined {
    return stream.isTTY ? new LiveText(stream) : undefined
  }

  show(text: string): void {
    if (this.#update === undefined) {
      this.#pending = text
      if (!this.#isLoading) void this.#load()
      return
    }
    // without this, log-update 7.2 leaves old lines on the screen when a text gets shorter
    this.#update.clear()
    this.#update(printable(text))
  }

  /** Erases the text, so that ordinary lines can be written. */
  clear(): void {
    this.#pending = undefined
    this.#update?.clear()
  }

  /** Leaves the final text on screen. */
  done(): void {
    if (this.#pending !== undefined) this.#terminal.write(`${printable(this.#pending)}\n`)
    this.#pending = undefined
    this.#update?.done()
  }

  async #load(): Promise<void> {
    this.#isLoading = true
    this.#update = (await import('log-update')).createLogUpdate(this.#terminal)
    if (this.#pending !== undefined) this.show(this.#pending)
    this.#pending = undefined
  }
}

const BAR_WIDTH = 24

export function progressBar(done: number, total: number): string {
  const filled = total === 0 ? 0 : Math.round((BAR_WIDTH * done) / total)
  return colours.green('█'.repeat(filled)) + colours.dim('░'.repeat(BAR_WIDTH - filled))
}

const FIRST_INTERVAL_MS = 5000
const LAST_INTERVAL_MS = 60_000

/** Throttles progress lines with exponential backoff, down to one a minute. */
export class ProgressThrottle {
  #intervalMs = FIRST_INTERVAL_MS / 2
  #dueAt = 0

  /** Whether a line is due. If so, doubles the interval. */
  isDue(now: number): boolean {
    if (now < this.#dueAt) return false
    this.#intervalMs = Math.min(2 * this.#intervalMs, LAST_INTERVAL_MS)
    this.#dueAt = now + this.#intervalMs
    return true
  }
}

/** Shorter transfers show no progress. */
const QUIET_MS = 2000
const REFRESH_MS = 250

/**
 * Shows the progress and rate of `work` on stderr: live on a terminal, otherwise as throttled lines. Updates are
 * timer-driven, so a stalled transfer is visible.
 */
export async function withByteProgress<T>(
  what: string,
  total: number | undefined,
  work: (counter: TransferCounter) => Promise<T>
): Promise<T> {
  const startedAt = performance.now()
  let [done, skipped, all] = [0, 0, total]
  const live = LiveText.on(process.stderr)
  const pace = new ProgressThrottle()
  const show = (): void => {
    const ms = performance.now() - startedAt
    if (ms < QUIET_MS) return
    const line = `${what}: ${amountText(done, all, ((done - skipped) * 1000) / ms)}`
    if (live !== undefined) live.show(line)
    else if (pace.isDue(performance.now())) say(line)
  }
  const timer = setInterval(show, REFRESH_MS)
  try {
    return await work({
      count: async function* (data) {
        for await (const part of data) {
          done += part.length
          yield part
        }
      },
      skip: bytes => {
        done += bytes
        skipped += bytes
      },
      set: (bytes, newTotal) => {
        done = bytes
        all = newTotal ?? all
      }
    })
  } finally {
    clearInterval(timer)
    live?.clear()
  }
}

/** "34 % of 2.0 GiB, 85.3 MiB/s"; without a total, or beyond it, "812.0 MiB, 85.3 MiB/s". */
export function amountText(done: number, total: number | undefined, bytesPerSecond: number): string {
  const amount =
    total === undefined || total === 0 || done > total
      ? formatBytes(done)
      : `${Math.floor((100 * done) / total)} % of ${formatBytes(total)}`
  return `${amount}, ${formatBytes(Math.round(bytesPerSecond))}/s`
}

/** Shows the current step: live on a terminal, otherwise one line per step. */
export class Steps {
  readonly #live = LiveText.on(process.stderr)
  readonly #pace = new ProgressThrottle()
  #last = ''

  readonly report = (text: string, progress?: { readonly done: number; readonly total: number }): void => {
    const amount = progress === undefined ? '' : `: ${formatBytes(progress.done)} of ${formatBytes(progress.total)}`
    if (this.#live !== undefined) this.#live.show(`  ${text}${amount}`)
    else if (text !== this.#last || this.#pace.isDue(performance.now())) say(`  ${text}${amount}`)
    this.#last = text
  }

  done(): void {
    this.#live?.clear()
  }
}
