import type { Readable } from 'node:stream'
import type { LogStream, TaskIo, TaskLogs } from '../model/task.ts'
import { GAP_MARK, LogTail, tailBytesOf } from './log-tail.ts'

/** Delay between reads while throttling. */
const THROTTLE_MS = 10

/** Without a limit, only this much of each stream is kept, and the app is throttled once per window. */
const WINDOW_BYTES = 256 * 1024

/**
 * Captures an app's output, up to `limit` bytes per stream: the start, which is forwarded at once, and the end, which
 * is forwarded by `end`. Warm processes have no limit.
 */
export class LogCapture {
  readonly #limit: number
  readonly #onLog: TaskIo['onLog']
  readonly #streams: Readonly<Record<LogStream, StreamLog>>
  #bytesSincePause = 0

  constructor(limit: number, onLog: TaskIo['onLog']) {
    this.#limit = limit
    this.#onLog = onLog
    this.#streams = { stdout: new StreamLog(limit), stderr: new StreamLog(limit) }
  }

  add(stream: LogStream, bytes: Uint8Array): void {
    if (this.#limit === Infinity) this.#bytesSincePause += bytes.byteLength
    const text = this.#streams[stream].add(bytes)
    if (text !== '') this.#onLog?.(stream, text)
  }

  /**
   * Call after each read. Applies backpressure once output exceeds the limit, because draining it at full speed could
   * cost the node more CPU than the app is allowed.
   */
  throttle(from: Readable): void {
    if (!this.#isTruncated && this.#bytesSincePause < WINDOW_BYTES) return
    this.#bytesSincePause = 0
    from.pause()
    setTimeout(() => from.resume(), THROTTLE_MS)
  }

  /** Forwards the end of each stream, and returns the logs. Call once the app has ended. */
  end(): TaskLogs {
    for (const stream of ['stdout', 'stderr'] as const) {
      const text = this.#streams[stream].end()
      if (text !== '') this.#onLog?.(stream, text)
    }
    return { stdout: this.#streams.stdout.text, stderr: this.#streams.stderr.text, truncated: this.#isTruncated }
  }

  get #isTruncated(): boolean {
    return this.#streams.stdout.isTruncated || this.#streams.stderr.isTruncated
  }
}

class StreamLog {
  text = ''
  readonly #limit: number
  readonly #headBytes: number
  #bytes = 0
  #tail: LogTail | undefined
  #decoder: TextDecoder | undefined

  constructor(limit: number) {
    this.#limit = limit
    this.#headBytes = limit === Infinity ? limit : limit - tailBytesOf(limit)
  }

  get isTruncated(): boolean {
    return this.#bytes > this.#limit
  }

  /** Returns the text of those bytes that belong to the start. */
  add(bytes: Uint8Array): string {
    const head = bytes.subarray(0, Math.max(0, this.#headBytes - this.#bytes))
    this.#bytes += bytes.byteLength
    if (head.byteLength < bytes.byteLength) {
      this.#tail ??= new LogTail(tailBytesOf(this.#limit))
      this.#tail.add(bytes.subarray(head.byteLength))
    }
    if (head.byteLength === 0) return ''
    this.#decoder ??= new TextDecoder()
    const text = this.#decoder.decode(head, { stream: true })
    if (this.#limit < Infinity || this.#bytes <= WINDOW_BYTES) this.text += text
    return text
  }

  /** Returns the text after the start, once. */
  end(): string {
    const tail = this.#tail?.bytes
    this.#tail = undefined
    if (tail === undefined) return ''
    const text = this.isTruncated ? GAP_MARK + fromCharacterStart(tail) : (this.#decoder?.decode(tail) ?? '')
    this.text += text
    return text
  }
}

/** Decodes UTF-8 that may begin inside a character. */
function fromCharacterStart(bytes: Uint8Array): string {
  const start = bytes.findIndex(byte => (byte & 0xc0) !== 0x80)
  return new TextDecoder().decode(bytes.subarray(Math.max(0, start)))
}
