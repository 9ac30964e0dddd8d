import type { WriteStream } from 'node:tty'
import { createLogUpdate } from 'log-update'
import { colours, printable, say } from './output.ts'
import { formatBytes } from '../util/format.ts'

/** The text at the end of a terminal, replaced whenever it changes. */
export class LiveText {
  readonly #update: ReturnType<typeof createLogUpdate>

  private constructor(terminal: WriteStream) {
    this.#update = createLogUpdate(terminal)
  }

  /** Undefined where the stream is no terminal: then lines must do. */
  static on(stream: WriteStream): LiveText | undefined {
    return stream.isTTY ? new LiveText(stream) : undefined
  }

  show(text: string): void {
    // without this, log-update 7.2 leaves old lines on the screen when a text gets shorter
    this.#update.clear()
    this.#update(printable(text))
  }

  /** Takes the text away, so that lines can be written in its place. */
  clear(): void {
    this.#update.clear()
  }

  /** Leaves the text where it is. */
  done(): void {
    this.#update.done()
  }
}

const BAR_WIDTH = 24

/** A bar for the text at a terminal. */
export function progressBar(done: number, total: number): string {
  const filled = total === 0 ? 0 : Math.round((BAR_WIDTH * done) / total)
  return colours.green('█'.repeat(filled)) + colours.dim('░'.repeat(BAR_WIDTH - filled))
}

const FIRST_INTERVAL_MS = 5000
const LAST_INTERVAL_MS = 60_000

/** Keeps a log short: lines about the same thing come at growing intervals, in the end once a minute. */
export class Pace {
  #intervalMs = FIRST_INTERVAL_MS / 2
  #dueAt = 0

  /** True when a line is due; then the next one takes longer. */
  isDue(now: number): boolean {
    if (now < this.#dueAt) return false
    this.#intervalMs = Math.min(2 * this.#intervalMs, LAST_INTERVAL_MS)
    this.#dueAt = now + this.#intervalMs
    return true
  }
}

/** What takes less time is not worth a line, milliseconds. */
const QUIET_MS = 2000
const REFRESH_MS = 250

/** Counts the bytes of a transfer. */
export interface ByteCounter {
  /** Counts what flows through. */
  readonly count: (data: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
  /** Counts bytes that are there already; they do not make the transfer look fast. */
  readonly skip: (bytes: number) => void
  /** Takes over a count that is kept elsewhere. */
  readonly set: (bytes: number, total?: number) => void
}

/**
 * Shows bytes, percent and rate of `work` on stderr while it runs, in one live line on a terminal, else in lines at
 * growing intervals. The lines come when nothing flows too, so that a transfer that hangs can be told from one that
 * works.
 */
export async function withByteProgress<T>(
  what: string,
  total: number | undefined,
  work: (counter: ByteCounter) => Promise<T>
): Promise<T> {
  const startedAt = performance.now()
  let [done, skipped, all] = [0, 0, total]
  const live = LiveText.on(process.stderr)
  const pace = new Pace()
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

/** Says what a command is busy with: in one live line on a terminal, else in a line for each step. */
export class Steps {
  readonly #live = LiveText.on(process.stderr)
  readonly #pace = new Pace()
  #last = ''

  readonly tell = (text: string, progress?: { readonly done: number; readonly total: number }): void => {
    const amount = progress === undefined ? '' : `: ${formatBytes(progress.done)} of ${formatBytes(progress.total)}`
    if (this.#live !== undefined) this.#live.show(`  ${text}${amount}`)
    else if (text !== this.#last || this.#pace.isDue(performance.now())) say(`  ${text}${amount}`)
    this.#last = text
  }

  done(): void {
    this.#live?.clear()
  }
}
