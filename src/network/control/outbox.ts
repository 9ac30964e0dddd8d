import type { Stream } from '@libp2p/interface'
import { soon } from '#timers'
import { LIMITS } from '../../model/limits.ts'
import { Frame } from '../../protocol/control.ts'
import { Watchdog } from '../../util/deadline.ts'
import { WaitQueue } from '../../util/wait-queue.ts'
import { PeerFault } from '../peer-faults.ts'
import { drained, framed, toError } from '../stream-io.ts'

const FRAME_TARGET_BYTES = 200 * 1024
const MESSAGE_OVERHEAD_BYTES = 6
const STALL_MS = 60_000
/** Heap overhead per queued message. It dominates for small ones: a heartbeat ack is 6 bytes. */
const MESSAGE_MEMORY_BYTES = 256
/** Large low-priority messages wait while this much is queued. */
const BUSY_BYTES = 64 * 1024
const SHORT_MESSAGE_BYTES = 1024

interface OutboxInit {
  readonly stream: Stream
  readonly countFrame: () => void
  readonly signal: AbortSignal
  /** reports the queue's memory use until the signal aborts */
  readonly onMemory: (bytes: number) => void
  /** Called once, when the stream can no longer be written. */
  readonly onError: (error: Error) => void
}

/** The bounded send queue of a control stream. Messages from one event loop turn are batched into frames. */
export class Outbox {
  readonly #init: OutboxInit
  readonly #lowPriority = new WaitQueue()
  #waiting: Uint8Array<ArrayBuffer>[] = []
  #bytes = 0
  /** includes the batch in flight, which is retained until fully sent */
  #memoryBytes = 0
  #flushing = false
  #cancelFlush: (() => void) | undefined

  constructor(init: OutboxInit) {
    this.#init = init
    init.signal.addEventListener('abort', () => this.#lowPriority.notifyAll(), { once: true })
  }

  /** Queues a message; false if the queue is full or the stream has closed. */
  push(message: Uint8Array<ArrayBuffer>): boolean {
    const size = message.length + MESSAGE_OVERHEAD_BYTES
    if (this.#init.signal.aborted || this.#bytes + size > LIMITS.controlQueueBytes) return false
    this.#waiting.push(message)
    this.#bytes += size
    this.#countMemory(this.#memoryBytes + message.length + MESSAGE_MEMORY_BYTES)
    if (!this.#flushing) this.#schedule()
    return true
  }

  /** Queues a low-priority message once it would not delay others; also false if `signal` aborts first. */
  async pushLowPriority(message: Uint8Array<ArrayBuffer>, signal: AbortSignal): Promise<boolean> {
    const push = (): boolean | undefined =>
      message.length <= SHORT_MESSAGE_BYTES || this.#bytes < BUSY_BYTES || this.#init.signal.aborted
        ? this.push(message)
        : undefined
    return push() ?? (await this.#lowPriority.wait(push, signal)) ?? false
  }

  #countMemory(bytes: number): void {
    this.#memoryBytes = bytes
    if (!this.#init.signal.aborted) this.#init.onMemory(bytes)
  }

  /** Flushes without waiting for the end of the turn, by which time the stream may be closed. */
  flushNow(): void {
    if (this.#cancelFlush === undefined) return
    this.#cancelFlush()
    void this.#flush()
  }

  #schedule(): void {
    this.#flushing = true
    this.#cancelFlush = soon(() => void this.#flush())
  }

  async #flush(): Promise<void> {
    const { stream, countFrame, signal, onError } = this.#init
    this.#cancelFlush = undefined
    try {
      let next = 0
      const [batch, batchBytes] = [this.#waiting, this.#memoryBytes]
      this.#waiting = []
      while (next < batch.length && !signal.aborted) {
        const end = frameEnd(batch, next)
        const messages = batch.slice(next, end)
        countFrame()
        if (!stream.send(framed(Frame.encode({ messages })))) await drainWithTimeout(stream, signal)
        for (const { length } of messages) this.#bytes -= length + MESSAGE_OVERHEAD_BYTES
        this.#lowPriority.notifyAll()
        next = end
      }
      this.#countMemory(this.#memoryBytes - batchBytes)
    } catch (error) {
      if (!signal.aborted) onError(toError(error))
      return
    }
    this.#flushing = false
    if (this.#waiting.length > 0 && !signal.aborted) this.#schedule()
  }
}

async function drainWithTimeout(stream: Stream, signal: AbortSignal): Promise<void> {
  const stall = new Watchdog(
    STALL_MS,
    () => new PeerFault('DEADLINE_PASSED', `the peer has read nothing for ${STALL_MS / 1000} s`),
    signal
  )
  await drained(stream, stall.signal).finally(stall.close)
}

function frameEnd(batch: readonly Uint8Array[], from: number): number {
  let bytes = 0
  let end = from
  while (end < batch.length && end - from < LIMITS.frameMessages) {
    bytes += (batch[end]?.length ?? 0) + MESSAGE_OVERHEAD_BYTES
    if (end > from && bytes > FRAME_TARGET_BYTES) break
    end++
  }
  return end
}
