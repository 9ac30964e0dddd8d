// A request costs both sides more than a small file does, so such files travel in batches.
import { hash } from 'node:crypto'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { type BlobRef, SMALL_BLOB_BYTES } from '../../model/services.ts'
import type { ApiClient } from './api-client.ts'
import { streamOf } from '../../util/byte-queue.ts'
import { openLocalContent } from './local-content.ts'
import { readInTurns } from '../../fs/read-in-turns.ts'

const ROUTE = '/v1/computing/content'

export const isSmall = ({ size }: Pick<BlobRef, 'size'>): boolean => size <= SMALL_BLOB_BYTES

/** Uploads those of at most `LIMITS.batchedFiles` small files that the coordinator lacks. */
export async function uploadBatch(client: ApiClient, contents: readonly Buffer[]): Promise<readonly BlobRef[]> {
  const refs = contents.map(content => ({ sha256: hash('sha256', content), size: content.length }))
  const byHash = new Map(refs.map(({ sha256 }, index) => [sha256, contents[index]]))
  const { missing } = await client.post<{ missing: string[] }>(`${ROUTE}/missing`, { hashes: [...byHash.keys()] })
  const wanted = new Set(missing)
  const data = [...byHash].flatMap(([sha256, content]) => (wanted.has(sha256) ? [content?.toString('base64')] : []))
  if (data.length > 0) await client.post(`${ROUTE}/batch`, { data })
  return refs
}

/**
 * Downloads files in the order of a list. It fetches each small one together with those that follow it, and reads large
 * ones from the store of a local coordinator.
 */
export class BatchedDownloads {
  readonly #client: ApiClient
  /** of the small files that no batch has asked for yet */
  readonly #hashes: Set<string>
  #batch: Readonly<Record<string, unknown>> = {}
  /** hashes of the files that the coordinator did not have to send */
  readonly #readLocally = new Set<string>()

  constructor(client: ApiClient, files: readonly BlobRef[]) {
    this.#client = client
    this.#hashes = new Set(files.filter(file => file.size > 0 && isSmall(file)).map(({ sha256 }) => sha256))
  }

  /** Call for a file that need not be fetched. */
  skip({ sha256 }: BlobRef): void {
    this.#hashes.delete(sha256)
  }

  /** As `ApiClient.download`. The caller checks the hash, and is done with each part before it asks for the next. */
  async open(file: BlobRef, start: number, signal?: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    if (this.#hashes.has(file.sha256)) await this.#fetchBatch(signal)
    const data = Object.hasOwn(this.#batch, file.sha256) ? this.#batch[file.sha256] : undefined
    if (typeof data !== 'string') return this.#readAlone(file, start, signal)
    const content = Buffer.from(data, 'base64')
    if (content.length > file.size)
      throw new NightshiftError('NS_E_BLOB_CORRUPT', 'a file is longer than was announced')
    return streamOf(content.subarray(start))
  }

  /** Call once these files are saved. A job expires only when the coordinator knows that its output is fetched. */
  async acknowledge(files: readonly BlobRef[]): Promise<void> {
    const hashes = files.map(({ sha256 }) => sha256).filter(sha256 => this.#readLocally.delete(sha256))
    for (let at = 0; at < hashes.length; at += LIMITS.batchedFiles)
      await this.#client.post(`${ROUTE}/received`, { hashes: hashes.slice(at, at + LIMITS.batchedFiles) })
  }

  async *#readAlone(file: BlobRef, start: number, signal: AbortSignal | undefined): AsyncGenerator<Uint8Array> {
    await using stored = await openLocalContent(this.#client, file.sha256)
    if (stored === undefined) {
      yield* await this.#client.download(file, start, signal)
      return
    }
    for await (const part of readInTurns(stored, { start, end: file.size })) {
      signal?.throwIfAborted()
      yield part
    }
    this.#readLocally.add(file.sha256)
  }

  async #fetchBatch(signal: AbortSignal | undefined): Promise<void> {
    const hashes = this.#hashes.values().take(LIMITS.batchedFiles).toArray()
    for (const sha256 of hashes) this.#hashes.delete(sha256)
    const client = signal === undefined ? this.#client : this.#client.within(signal)
    const query = new URLSearchParams({ hashes: hashes.join('.') })
    this.#batch = await client.get<Record<string, unknown>>(`${ROUTE}/batch?${query}`)
  }
}
