import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import { hashParts } from './hash-thread-program.ts'
import { callSource } from './call-source.ts'

/** Each takes about 10 MiB. */
const MAX_THREADS = Math.min(3, availableParallelism())
const IDLE_MS = 5000

export interface HashedPart {
  /** the request's buffer, to be filled again */
  readonly buffer: Uint8Array<ArrayBuffer>
  /** empty before the last part */
  readonly digest: string
}

/** Moves a buffer to the thread, which hashes its first `length` bytes. Each stream must send a last part. */
export type HashPart = (buffer: Uint8Array<ArrayBuffer>, length: number, isLast: boolean) => Promise<HashedPart>

const threads = new Set<HashThread>()

/** Starts a stream on the least busy thread. Undefined if none can be started, as at the limit of open files. */
export async function openThreadedHash(): Promise<HashPart | undefined> {
  const [least] = [...threads].sort((a, b) => a.streams - b.streams)
  const canShare = least !== undefined && (least.streams === 0 || threads.size >= MAX_THREADS)
  try {
    return await (canShare ? least : new HashThread()).open()
  } catch {
    return undefined
  }
}

/** It keeps the process alive only while it has work, and ends when it is idle. */
class HashThread {
  streams = 0
  readonly #worker = new Worker(callSource(hashParts), { eval: true, execArgv: [] })
  readonly #online = once(this.#worker, 'online')
  readonly #pending: Omit<PromiseWithResolvers<HashedPart>, 'promise'>[] = []
  readonly #idleTimer = setTimeout(() => this.#endIfIdle(), IDLE_MS).unref()
  #lastId = 0
  #error: Error | undefined

  constructor() {
    threads.add(this)
    this.#worker.on('message', (part: HashedPart) => {
      this.#pending.shift()?.resolve(part)
      if (this.#pending.length === 0) this.#worker.unref()
      if (part.digest !== '' && --this.streams === 0) this.#idleTimer.refresh()
    })
    this.#worker.on('error', (error: Error) => {
      this.#error = error
      threads.delete(this)
      for (const { reject } of this.#pending.splice(0)) reject(error)
    })
  }

  async open(): Promise<HashPart> {
    const id = ++this.#lastId
    this.streams++
    await this.#online
    return async (buffer, length, isLast) => {
      if (this.#error !== undefined) throw this.#error
      this.#worker.ref()
      this.#worker.postMessage({ id, buffer, length, isLast }, [buffer.buffer])
      return await new Promise((resolve, reject) => this.#pending.push({ resolve, reject }))
    }
  }

  #endIfIdle(): void {
    if (this.streams > 0) return
    threads.delete(this)
    void this.#worker.terminate()
  }
}
