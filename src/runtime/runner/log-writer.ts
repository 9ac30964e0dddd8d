import { GAP_MARK, LogTail, tailBytesOf } from '../log-tail.ts'
import type { Channel } from './channel.ts'
import { FORWARDED_LOG_BYTES, FRAME, LOG_FRAME_BYTES, logFrameCost } from './messages.ts'

/**
 * Forwards one stream of an app's output to the node, which keeps its start and its end, also if the task is killed.
 * A flood would cost the node more than the app may use, so beyond `FORWARDED_LOG_BYTES` only the end is sent.
 */
class LogWriter {
  readonly #channel: Channel
  readonly #kind: number
  readonly #tail: LogTail
  #left = FORWARDED_LOG_BYTES

  constructor(channel: Channel, kind: number, logBytes: number) {
    this.#channel = channel
    this.#kind = kind
    this.#tail = new LogTail(tailBytesOf(logBytes))
  }

  readonly write = (bytes: Uint8Array): void => {
    this.#tail.add(bytes)
    for (let at = 0; at < bytes.byteLength && this.#left > 0; at += LOG_FRAME_BYTES) {
      const frame = bytes.subarray(at, at + LOG_FRAME_BYTES)
      this.#send(frame)
      this.#left -= logFrameCost(frame)
      // the log of a task that is killed from now on ends with this
      if (this.#left <= 0) this.#send(new TextEncoder().encode(GAP_MARK))
    }
  }

  /** The whole tail is sent, so it replaces what the node has of it. */
  end(): void {
    if (this.#left <= 0) this.#send(this.#tail.bytes)
  }

  #send(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.byteLength; at += LOG_FRAME_BYTES)
      this.#channel.send(this.#kind, bytes.subarray(at, at + LOG_FRAME_BYTES), true)
  }
}

type Write = (bytes: Uint8Array) => void

/** Runs an app with writers for its output, and sends the end of that output however it ends. */
export function withLogWriters<T>(channel: Channel, logBytes: number, run: (stdout: Write, stderr: Write) => T): T {
  const stdout = new LogWriter(channel, FRAME.stdout, logBytes)
  const stderr = new LogWriter(channel, FRAME.stderr, logBytes)
  try {
    return run(stdout.write, stderr.write)
  } finally {
    stdout.end()
    stderr.end()
  }
}
