import type { LogStream } from '../model/task.ts'
import { Watchdog } from '../util/deadline.ts'

/** Output within this window is sent together. */
const GATHER_MS = 100
/** Maximum text length per log message. */
const LOG_CHARS = 16_384
/** How long a finished task waits for its remaining log to be sent. */
const LAST_WORDS_MS = 20_000
const CUT = '\n[log cut here: the connection to the coordinator was too busy]\n'

/** Resolves false if the text was dropped. `until` aborts the wait for send capacity. */
type Send = (stream: LogStream, text: string, until: AbortSignal) => Promise<boolean>

/**
 * Batches an app's output and sends it with backpressure, so that a verbose or unbuffered app cannot delay other
 * tasks' results.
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

  /** Flushes the rest. Await this before sending the result: coordinators drop logs of decided attempts. */
  async end(signal: AbortSignal): Promise<void> {
    if (this.#texts.size === 0 && this.#sent === undefined) return
    const patience = new Watchdog(LAST_WORDS_MS, () => new Error('the connection is congested'), signal)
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
