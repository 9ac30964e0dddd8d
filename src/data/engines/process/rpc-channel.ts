import { errorView, NightshiftError } from '../../../model/errors.ts'

export type EngineRpcMessage =
  | { readonly call: number; readonly method: string; readonly args: readonly unknown[] }
  | { readonly reply: number; readonly value?: unknown; readonly error?: ReturnType<typeof errorView> }

/** RPC handlers. Each returns a value or a stream. */
export type Methods = Readonly<Record<string, (...args: never[]) => Promise<unknown> | AsyncIterable<unknown>>>

interface Batch {
  readonly items: readonly unknown[]
  /** stream id for the next batch; undefined after the last */
  readonly more?: number
}

/** A batch is sent once it reaches this size. The size of non-binary items is estimated. */
const BATCH_BYTES = 256 * 1024
const ITEM_BYTES = 1024

/** One end of an RPC channel between processes. Streams are batched, with backpressure. */
export class EngineRpcChannel {
  readonly #send: (message: EngineRpcMessage) => void
  readonly #methods: Methods
  readonly #pending = new Map<number, { resolve: (value: unknown) => void; reject: (error: unknown) => void }>()
  readonly #streams = new Map<number, AsyncIterator<unknown>>()
  readonly #serving = new Set<Promise<void>>()
  #count = 0
  #closedBy: Error | undefined

  constructor(send: (message: EngineRpcMessage) => void, methods: Methods) {
    this.#send = send
    this.#methods = methods
  }

  async call(method: string, ...args: readonly unknown[]): Promise<unknown> {
    if (this.#closedBy !== undefined) throw this.#closedBy
    const call = this.#count++
    return await new Promise((resolve, reject) => {
      this.#pending.set(call, { resolve, reject })
      this.#send({ call, method, args })
    })
  }

  /** Calls a streaming method. Adjacent buffers may be coalesced. */
  async *stream<T>(method: string, ...args: readonly unknown[]): AsyncGenerator<T> {
    let batch = (await this.call(method, ...args)) as Batch
    try {
      while (batch.more !== undefined) {
        const next = this.call('#more', batch.more)
        // the prefetch is not awaited if the reader stops early
        next.catch(() => undefined)
        yield* batch.items as T[]
        batch = (await next) as Batch
      }
      yield* batch.items as T[]
    } finally {
      if (batch.more !== undefined && this.#closedBy === undefined) await this.call('#drop', batch.more)
    }
  }

  receive(message: EngineRpcMessage): void {
    if (this.#closedBy !== undefined) return
    if ('call' in message) {
      const serving = this.#serve(message).finally(() => this.#serving.delete(serving))
      this.#serving.add(serving)
      return
    }
    const { reply, value, error } = message
    const waiting = this.#pending.get(reply)
    this.#pending.delete(reply)
    if (error === undefined) waiting?.resolve(value)
    else waiting?.reject(new NightshiftError(error.code, error.message, { remedy: error.remedy }))
  }

  /** Rejects pending calls, then waits for running handlers and closes open streams. */
  async close(error: Error): Promise<void> {
    this.#closedBy ??= error
    for (const { reject } of this.#pending.values()) reject(this.#closedBy)
    this.#pending.clear()
    await Promise.all(this.#serving)
    await Promise.allSettled([...this.#streams.keys()].map(async id => await this.#drop(id)))
  }

  async #serve({ call, method, args }: Extract<EngineRpcMessage, { call: number }>): Promise<void> {
    const response = await this.#dispatch(method, args).then(
      value => ({ value }),
      (error: unknown) => ({ error: errorView(error) })
    )
    if (this.#closedBy === undefined) this.#send({ reply: call, ...response })
  }

  async #dispatch(method: string, args: readonly unknown[]): Promise<unknown> {
    if (method === '#more') return await this.#batch(args[0] as number)
    if (method === '#drop') return await this.#drop(args[0] as number)
    const result = this.#methods[method]?.(...(args as never[]))
    if (result === undefined || result instanceof Promise) return await result
    const id = this.#count++
    this.#streams.set(id, result[Symbol.asyncIterator]())
    return await this.#batch(id)
  }

  async #batch(id: number): Promise<Batch> {
    const items: unknown[] = []
    let run: Uint8Array[] = []
    const endRun = (): void => {
      if (run.length > 0) items.push(run.length === 1 ? run[0] : Buffer.concat(run))
      run = []
    }
    for (let bytes = 0; bytes < BATCH_BYTES && this.#streams.has(id);) {
      const next = await this.#streams.get(id)?.next()
      if (next === undefined || next.done === true) this.#streams.delete(id)
      else if (next.value instanceof Uint8Array) {
        run.push(next.value)
        // per-buffer overhead
        bytes += next.value.length + 16
      } else {
        endRun()
        items.push(next.value)
        bytes += ITEM_BYTES * (Array.isArray(next.value) ? 1 + next.value.length : 1)
      }
    }
    endRun()
    return this.#streams.has(id) ? { items, more: id } : { items }
  }

  async #drop(id: number): Promise<void> {
    const stream = this.#streams.get(id)
    this.#streams.delete(id)
    await stream?.return?.()
  }
}
