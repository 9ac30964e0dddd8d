import type { Readable } from 'node:stream'
import type { LogStream, TaskIo, TaskLogs } from '../model/task.ts'

/** Delay between reads while throttling. */
const THROTTLE_MS = 10

/** Without a limit, only this much of each stream is kept, and the app is throttled once per window. */
const WINDOW_BYTES = 256 * 1024

/** Forwards and captures an app's output, up to `limit` bytes per stream. Warm processes have no limit. */
export class LogCapture {
  readonly #limit: number
  readonly #onLog: TaskIo['onLog']
  readonly #streams = { stdout: new LogText(), stderr: new LogText() }
  #truncated = false
  #bytesSincePause = 0

  constructor(limit: number, onLog: TaskIo['onLog']) {
    this.#limit = limit
    this.#onLog = onLog
  }

  add(stream: LogStream, bytes: Uint8Array): void {
    const log = this.#streams[stream]
    const kept = bytes.subarray(0, this.#limit - log.bytes)
    if (kept.byteLength < bytes.byteLength) this.#truncated = true
    if (kept.byteLength === 0) return
    const text = log.decode(kept)
    if (this.#limit === Infinity) this.#bytesSincePause += kept.byteLength
    if (this.#limit < Infinity || log.bytes <= WINDOW_BYTES) log.text += text
    if (text !== '') this.#onLog?.(stream, text)
  }

  /**
   * Call after each read. Applies backpressure once output exceeds the limit, because draining it at full speed could
   * cost the node more CPU than the app is allowed.
   */
  throttle(from: Readable): void {
    if (!this.#truncated && this.#bytesSincePause < WINDOW_BYTES) return
    this.#bytesSincePause = 0
    from.pause()
    setTimeout(() => from.resume(), THROTTLE_MS)
  }

  get kept(): TaskLogs {
    return { stdout: this.#streams.stdout.text, stderr: this.#streams.stderr.text, truncated: this.#truncated }
  }
}

class LogText {
  bytes = 0
  text = ''
  #decoder: TextDecoder | undefined

  decode(bytes: Uint8Array): string {
    this.bytes += bytes.byteLength
    this.#decoder ??= new TextDecoder()
    return this.#decoder.decode(bytes, { stream: true })
  }
}
