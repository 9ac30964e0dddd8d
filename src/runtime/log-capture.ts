import type { Readable } from 'node:stream'
import type { LogStream, TaskIo, TaskLogs } from '../model/task.ts'

/** Time between two pieces of output that is not kept, milliseconds. */
const SLOW_MS = 10

/** Without a limit, only this much of each stream is kept, and the app is slowed after each such amount. */
const WINDOW_BYTES = 256 * 1024

/** Passes on what an app prints and keeps it, up to `limit` bytes of each stream. A warm process has no limit. */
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
   * To be called after each piece. Once an app prints more than is kept it has to wait: to read it all would take more
   * of the processor than the app may use.
   */
  slowDown(from: Readable): void {
    if (!this.#truncated && this.#bytesSincePause < WINDOW_BYTES) return
    this.#bytesSincePause = 0
    from.pause()
    setTimeout(() => from.resume(), SLOW_MS)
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
