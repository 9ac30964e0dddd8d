import type { LogStream } from '../model/task.ts'
import { Watchdog } from '../util/deadline.ts'

/** Output that comes within this time travels together, milliseconds. */
const GATHER_MS = 100
/** Longest text in a log message. */
const LOG_CHARS = 16_384
/** So long a task that has ended waits for the rest of its log to go, milliseconds. */
const LAST_WORDS_MS = 20_000
const CUT = '\n[log cut here: the line to the coordinator was too busy]\n'

/** Resolves with false for a text that does not go; `until` ends its wait for room on the line. */
type Send = (stream: LogStream, text: string, until: AbortSignal) => Promise<boolean>

/**
 * Gathers what an app prints, and sends one piece at a time, as the line has room. Else an app that prints much, or
 * byte by byte, would hold up the results of all others.
 */
export class GatheredLog {
  readonly #send: Send
  readonly #texts = new Map<LogStream, string>()
  readonly #waitsNoMore = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #sent: Promise<void> | undefined

  constructor(send: Send) {
    this.#send = send
  }

  add(stream: LogStream, text: string): void {
    this.#texts.set(stream, (this.#texts.get(stream) ?? '') + text)
    this.#timer ??= setTimeout(() => this.#flush(), GATHER_MS)
  }

  /** Sends the rest. A result has to wait for that: a coordinator keeps no log of an attempt that is decided. */
  async end(signal: AbortSignal): Promise<void> {
    if (this.#texts.size === 0 && this.#sent === undefined) return
    const patience = new Watchdog(LAST_WORDS_MS, () => new Error('the line is busy'), signal)
    const giveUp = (): void => this.#waitsNoMore.abort()
    if (patience.signal.aborted) giveUp()
    else patience.signal.addEventListener('abort', giveUp, { once: true })
    this.#flush()
    await this.#sent
    patience.close()
  }

  #flush(): void {
    clearTimeout(this.#timer)
    this.#sent = this.#sendAfter(this.#sent)
  }

  async #sendAfter(before: Promise<void> | undefined): Promise<void> {
    await before
    this.#timer = undefined
    const texts = [...this.#texts]
    this.#texts.clear()
    const { signal } = this.#waitsNoMore
    for (const [stream, text] of texts)
      for (let from = 0; from < text.length; from += LOG_CHARS) {
        if (await this.#send(stream, text.slice(from, from + LOG_CHARS), signal)) continue
        await this.#send(stream, CUT, signal)
        break
      }
  }
}
