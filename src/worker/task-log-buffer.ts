import type { LogStream } from '../model/task.ts'
import { Watchdog } from '../util/deadline.ts'

/** Output within this window is sent together. */
const BATCH_MS = 100
/** Maximum text length per log message. */
const LOG_CHARS = 16_384
/** How long a finished task waits for its remaining log to be sent. */
const FINAL_FLUSH_TIMEOUT_MS = 20_000
const TRUNCATION_NOTICE = '\n[log cut here: the connection to the coordinator was too busy]\n'

/** Resolves false if the text was dropped. `until` aborts the wait for send capacity. */
type Send = (stream: LogStream, text: string, until: AbortSignal) => Promise<boolean>

/**
 * Batches an app's output and sends it with backpressure, so that a verbose or unbuffered app cannot delay other
 * tasks' results.
 */
export class TaskLogBuffer {
  readonly #send: Send
  readonly #texts = new Map<LogStream, string>()
  readonly #stopWaiting = new AbortController()
  #timer: NodeJS.Timeout | undefined
  #sent: Promise<void> | undefined

  constructor(send: Send) {
    this.#send = send
  }

  add(stream: LogStream, text: string): void {
    this.#texts.set(stream, (this.#texts.get(stream) ?? '') + text)
    this.#timer ??= setTimeout(() => this.#flush(), BATCH_MS)
  }

  /** Flushes the rest. Await this before sending the result: coordinators drop logs of decided attempts. */
  async end(signal: AbortSignal): Promise<void> {
    if (this.#texts.size === 0 && this.#sent === undefined) return
    const timeout = new Watchdog(FINAL_FLUSH_TIMEOUT_MS, () => new Error('the connection is congested'), signal)
    const giveUp = (): void => this.#stopWaiting.abort()
    if (timeout.signal.aborted) giveUp()
    else timeout.signal.addEventListener('abort', giveUp, { once: true })
    this.#flush()
    await this.#sent
    timeout.close()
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
    const { signal } = this.#stopWaiting
    for (const [stream, text] of texts)
      for (let from = 0; from < text.length; from += LOG_CHARS) {
        if (await this.#send(stream, text.slice(from, from + LOG_CHARS), signal)) continue
        await this.#send(stream, TRUNCATION_NOTICE, signal)
        break
      }
  }
}
