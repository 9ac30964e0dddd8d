import { Readable } from 'node:stream'
import { NightshiftError } from '../../model/errors.ts'
import type { JobUpdate } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { LIMITS } from '../../model/limits.ts'
import type { AddedChunk } from '../../model/open-job.ts'
import { requestWithReconnect } from './follow.ts'
import { type ChunkOutcome, JobHandle } from './job.ts'
import type { JobClient } from './jobs-api.ts'

/** A job that takes further chunks. Its methods wait out a restart of the coordinator. */
export class OpenJob extends JobHandle {
  /** the one that was last connected */
  #client: JobClient
  /** the cursor after the last outcome that `next` has returned, and the one that the coordinator has stored */
  #returned: number
  #stored: number
  #outcomes: AsyncGenerator<ChunkOutcome, void> | undefined
  #stop = new AbortController()

  constructor(client: JobClient, { id, open }: JobView) {
    super(client, id)
    this.#client = client
    this.#returned = this.#stored = open?.cursor ?? 0
  }

  /** How many more chunks would keep the workers busy. */
  async wanted(): Promise<number> {
    return await this.#request(async ({ jobs }) => (await jobs.get(this.id)).open?.wanted ?? 0)
  }

  /**
   * Adds a chunk durably, unless the job has its key. With `check`, no worker's reputation is enough for its result.
   * @throws NS_E_CHUNK_CONFLICT if the key names other data
   */
  async add(data: string | Uint8Array, { key, check }: { key: string; check?: boolean }): Promise<AddedChunk> {
    const bytes = Buffer.from(data)
    const [added] = await this.#request(async client => {
      if (bytes.length <= LIMITS.inlineBytes)
        return await client.jobs.add(this.id, [{ key, check, data: bytes.toString('base64') }])
      const { sha256 } = await client.upload(Readable.from([bytes]))
      return await client.jobs.add(this.id, [{ key, check, sha256 }])
    })
    if (added === undefined) throw new NightshiftError('NS_E_PROTOCOL', 'the coordinator did not name the new chunk')
    return added
  }

  /**
   * Consumes the outcome that it returned before, and waits for the next one. So a program that is killed gets the last
   * one again. Returns undefined once the job has completed, and throws like `wait` if it has not.
   * @param signal ends this wait, such as `AbortSignal.timeout(5000)`
   */
  async next(signal?: AbortSignal): Promise<ChunkOutcome | undefined> {
    await this.consume()
    // only a read from the coordinator may be cut short, and it starts again from the cursor
    this.#outcomes ??= this.asCompleted({ after: this.#returned, signal: this.#stop.signal })
    const abort = (): void => this.#stop.abort(signal?.reason)
    signal?.throwIfAborted()
    signal?.addEventListener('abort', abort)
    try {
      const { done, value } = await this.#outcomes.next()
      if (done === true) return undefined
      this.#returned = value.cursor
      return value
    } catch (error) {
      this.#outcomes = undefined
      this.#stop = new AbortController()
      throw error
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Tells the coordinator that all outcomes so far are dealt with. */
  async consume(): Promise<void> {
    const cursor = this.#returned
    if (cursor > this.#stored) await this.#request(async ({ jobs }) => await jobs.consume(this.id, cursor))
    this.#stored = cursor
  }

  override async update(change: JobUpdate & { readonly hidden?: boolean }): Promise<JobView> {
    return await this.#request(async client => await new JobHandle(client, this.id).update(change))
  }

  /** Takes no more chunks. The job completes once it has the results of the others. */
  async close(): Promise<JobView> {
    return await this.#request(async ({ jobs }) => await jobs.close(this.id))
  }

  async #request<T>(send: (client: JobClient) => Promise<T>): Promise<T> {
    let isRetry = false
    // finding the coordinator again costs as much as a small request
    const connect = async (): Promise<JobClient> => {
      if (isRetry) this.#client = await this.#client.reconnect()
      isRetry = true
      return this.#client
    }
    return await requestWithReconnect({ connect }, send)
  }
}
