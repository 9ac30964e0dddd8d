import { setTimeout as delay } from 'node:timers/promises'
import { errorMessage } from '../../model/errors.ts'
import {
  type FileBlock,
  blockKey,
  blockSize,
  type FileQueries,
  type FileQuery,
  type QueryOf,
  refusalCode
} from '../../protocol/caller-files.ts'
import type { FileAnswer } from '../../protocol/commands.ts'
import type { CallerSource } from '../runtime/caller/source.ts'
import type { Downloads, FileLease } from './downloads.ts'
import type { FileCache } from './file-cache.ts'
import type { JobLink } from './job-link.ts'

const RETRY_MS = 250
/** For a transfer that fails without a refusal and without a lost connection. */
const MAX_FAILED_TRANSFERS = 3

/** Reads the caller's files for one job, across its connections. */
export class CallerLink implements CallerSource {
  readonly #link: JobLink
  readonly #downloads: Downloads
  readonly #cache: FileCache
  readonly #closed: AbortSignal
  readonly #unanswered = new Map<number, Omit<PromiseWithResolvers<unknown>, 'promise'>>()
  #lastId = 0
  #disconnections = 0

  constructor(link: JobLink, downloads: Downloads, cache: FileCache, closed: AbortSignal) {
    this.#link = link
    this.#downloads = downloads
    this.#cache = cache
    this.#closed = closed
  }

  async ask<Op extends keyof FileQueries>(query: QueryOf<Op>): Promise<ReturnType<FileQueries[Op]>> {
    const answer = await this.#patiently(async () => {
      const id = ++this.#lastId
      this.#link.send({ type: 'file-query', id, query: query as FileQuery })
      return await new Promise((resolve, reject) => this.#unanswered.set(id, { resolve, reject }))
    })
    return answer as ReturnType<FileQueries[Op]>
  }

  async withBlock<T>(block: FileBlock, use: (file: string) => T): Promise<T> {
    const cached = this.#cache.touch(blockKey(block))
    if (cached !== undefined) return use(cached.path)
    const read = async (): Promise<T> => {
      const lease = this.#lease([block])
      try {
        const { paths, errors } = await lease.files
        const [file] = paths.values()
        if (file !== undefined) return use(file)
        // It has joined a prefetch of the same block.
        if (refusalCode(errors[0] ?? '') === 'NO_PREFETCH') return await read()
        throw new Error(errors[0])
      } finally {
        lease.release()
      }
    }
    return await this.#patiently(read)
  }

  isCached(block: FileBlock): boolean {
    return this.#cache.find(blockKey(block)) !== undefined
  }

  async prefetch(blocks: readonly FileBlock[]): Promise<void> {
    if (!this.#link.isAttached || blocks.length === 0) return
    const lease = this.#lease(blocks, true)
    await lease.files
    lease.release()
  }

  receive({ id, value, error }: FileAnswer): void {
    const waiting = this.#unanswered.get(id)
    this.#unanswered.delete(id)
    if (error === undefined) waiting?.resolve(value)
    else waiting?.reject(new Error(error))
  }

  /** Call when the link has been detached. */
  interrupt(): void {
    this.#disconnections++
    for (const id of this.#unanswered.keys()) this.receive({ type: 'file-answer', id, error: 'disconnected' })
  }

  #lease(blocks: readonly FileBlock[], isPrefetch = false): FileLease {
    return this.#downloads.lease(
      blocks.map(block => ({ key: blockKey(block), size: blockSize(block) })),
      isPrefetch
    )
  }

  async #patiently<T>(request: () => Promise<T>): Promise<T> {
    for (let failures = 0; ; await delay(RETRY_MS)) {
      this.#closed.throwIfAborted()
      if (!this.#link.isAttached) continue
      const disconnections = this.#disconnections
      try {
        return await request()
      } catch (error) {
        const code = refusalCode(errorMessage(error))
        if (code === 'NO_TASK' || disconnections !== this.#disconnections) continue
        if (code !== undefined || ++failures === MAX_FAILED_TRANSFERS) throw error
      }
    }
  }
}
