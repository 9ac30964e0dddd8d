import { createHash, randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, mkdir, readdir, rename, rmdir, stat, utimes } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { errorMessage } from '../model/errors.ts'
import type { CacheOverflow, OpenUserCache, Task } from '../model/task.ts'
import { removeTree } from '../fs/remove-tree.ts'
import type { Logger } from '../util/logger.ts'
import { CONTAINER_SCRATCH_DIR, USER_CACHES_SUBDIR } from './containers/directories.ts'
import { entriesBelow, isUnmeasurable } from './result-area.ts'
import { makeTraversableDir } from './task-dirs.ts'

/** Share of the node's disk limit for all caches. Images take up to half. */
const DISK_SHARE = 1 / 4
/** For a node without a disk limit. */
const DEFAULT_QUOTA_BYTES = 10 * 1024 ** 3
/** Empty files and directories use up a disk too. */
const MIN_ENTRY_BYTES = 4096
/** A cache with more entries is measured less often, in proportion to their number. */
const SMALL_CACHE_ENTRIES = 16
const DELAY_MS_PER_ENTRY = 2
const SWEEP_MS = 10_000
/** The key's hash and a UUID: a successor can start while tasks still hold an evicted cache. */
const CACHE_NAME = /^([0-9a-f]{64})\.[0-9a-f-]{36}$/

interface Cache {
  readonly hash: string
  readonly path: string
  /** number of sandboxes that have it mounted */
  holders: number
  bytes: number
  usedAtMs: number
  /** it may have changed since it was measured */
  isDirty: boolean
  measureAfterMs: number
  /** it has content from tasks that ended, so a retry on an empty cache may fit */
  hasOldContent: boolean
  overflow?: CacheOverflow
}

/** The persistent `USER_CACHE_DIR`s of a node. They share one quota, and are only ever evicted whole. */
export class UserCaches {
  readonly #dir: string
  readonly #diskGib: () => number | undefined
  readonly #log: Pick<Logger, 'warn'>
  readonly #caches = new Set<Cache>()
  readonly #exclusive = createSemaphore(1)
  #timer: NodeJS.Timeout | undefined

  private constructor(dataDir: string, diskGib: () => number | undefined, log: Pick<Logger, 'warn'>) {
    this.#dir = join(dataDir, CONTAINER_SCRATCH_DIR, USER_CACHES_SUBDIR)
    this.#diskGib = diskGib
    this.#log = log
  }

  /** @param diskGib the node's current disk limit, if it has one */
  static async open(
    dataDir: string,
    log: Pick<Logger, 'warn'>,
    diskGib: () => number | undefined = () => undefined
  ): Promise<UserCaches> {
    const caches = new UserCaches(dataDir, diskGib, log)
    await caches.#housekeep(async () => await caches.#load())
    // catches up on postponed measurements, and follows a lowered limit
    caches.#timer = setInterval(() => void caches.#sweep(), SWEEP_MS).unref()
    return caches
  }

  async close(): Promise<void> {
    clearInterval(this.#timer)
    await this.#exclusive(() => undefined)
  }

  /** Disk usage as last measured. */
  get bytes(): number {
    return totalBytes([...this.#caches])
  }

  /** The fields that give a task the cache of `user`. Platforms have separate caches, as their uids can differ. */
  forTask(user: string, { platform, limits }: Pick<Task, 'platform' | 'limits'>): Pick<Task, 'limits' | 'userCache'> {
    if (platform !== 'docker' && platform !== 'host') return { limits }
    const key = createHash('sha256').update(`${platform} ${user}`).digest('hex')
    const acquire = async (): Promise<OpenUserCache> => await this.#exclusive(async () => await this.#acquire(key))
    return { limits: { ...limits, cacheBytes: this.#quotaBytes }, userCache: { key, acquire } }
  }

  get #quotaBytes(): number {
    const gib = this.#diskGib()
    return gib === undefined ? DEFAULT_QUOTA_BYTES : Math.floor(gib * 1024 ** 3 * DISK_SHARE)
  }

  /** Caches that have not been evicted. */
  get #live(): Cache[] {
    return [...this.#caches].filter(({ overflow }) => overflow === undefined)
  }

  async #load(): Promise<void> {
    for (const name of existsSync(this.#dir) ? await readdir(this.#dir) : []) {
      const path = join(this.#dir, name)
      const hash = CACHE_NAME.exec(name)?.[1]
      if (hash === undefined) await removeTree(path)
      else this.#caches.add({ ...newCache(hash, path), usedAtMs: (await stat(path)).mtimeMs, hasOldContent: true })
    }
  }

  async #acquire(hash: string): Promise<OpenUserCache> {
    const cache = this.#live.find(it => it.hash === hash) ?? newCache(hash, join(this.#dir, `${hash}.${randomUUID()}`))
    // also for a known one: deleting the directory is how the owner clears it
    if (!existsSync(cache.path)) {
      await mkdir(dirname(this.#dir), { recursive: true, mode: 0o700 })
      makeTraversableDir(this.#dir)
      await mkdir(cache.path)
    }
    // Containers may run under another uid. The scratch directory keeps other local users out.
    await chmod(cache.path, 0o777)
    cache.holders++
    cache.isDirty = true
    this.#caches.add(cache)
    return {
      path: cache.path,
      overflow: async () => {
        await this.#sweep()
        return cache.overflow
      },
      release: async () => await this.#housekeep(async () => await this.#release(cache))
    }
  }

  async #release(cache: Cache): Promise<void> {
    cache.usedAtMs = Date.now()
    cache.hasOldContent ||= cache.bytes > 0
    if (--cache.holders > 0) return
    if (cache.overflow !== undefined) return await this.#remove(cache)
    // most apps never write to it
    await rmdir(cache.path).catch(() => undefined)
    if (existsSync(cache.path)) await utimes(cache.path, new Date(), new Date())
    else this.#caches.delete(cache)
  }

  /** Enforces the quota: evicts idle caches, least recently used first, then the largest of those in use. */
  async #sweep(): Promise<void> {
    await this.#housekeep(async () => {
      const quota = this.#quotaBytes
      for (const cache of this.#live) {
        if (cache.isDirty && performance.now() >= cache.measureAfterMs) await measure(cache, quota)
        // evicting others would not help
        if (cache.bytes > quota) await this.#evict(cache, cache.hasOldContent ? 'cache-evicted' : 'cache')
      }
      const idle = this.#live.filter(({ holders }) => holders === 0).sort((a, b) => a.usedAtMs - b.usedAtMs)
      const held = this.#live.filter(({ holders }) => holders > 0).sort((a, b) => b.bytes - a.bytes)
      for (const cache of [...idle, ...held])
        if (totalBytes(this.#live) > quota) await this.#evict(cache, 'cache-evicted')
    })
  }

  async #evict(cache: Cache, why: CacheOverflow): Promise<void> {
    cache.overflow = why
    if (cache.holders === 0) await this.#remove(cache)
  }

  async #remove(cache: Cache): Promise<void> {
    this.#caches.delete(cache)
    if (!existsSync(cache.path)) return
    // a crash must not leave half a cache under a valid name
    await rename(cache.path, `${cache.path}.evicted`)
    await removeTree(`${cache.path}.evicted`)
  }

  /** An error with one user's cache must fail neither the node nor another user's task. */
  async #housekeep(step: () => Promise<void>): Promise<void> {
    await this.#exclusive(step).catch((error: unknown) =>
      this.#log.warn({ why: errorMessage(error) }, 'user caches could not be cleaned up')
    )
  }
}

function newCache(hash: string, path: string): Cache {
  return { hash, path, holders: 0, bytes: 0, usedAtMs: 0, isDirty: true, measureAfterMs: 0, hasOldContent: false }
}

function totalBytes(caches: readonly Cache[]): number {
  return caches.reduce((sum, { bytes }) => sum + bytes, 0)
}

/** Stops counting above the quota. A cache with unreadable directories counts as above it. */
async function measure(cache: Cache, quota: number): Promise<void> {
  let [bytes, entries] = [0, 0]
  try {
    for await (const size of entriesBelow(cache.path)) {
      entries++
      if ((bytes += Math.max(size, MIN_ENTRY_BYTES)) > quota) break
    }
  } catch (error) {
    if (!isUnmeasurable(error)) throw error
    bytes = quota + 1
  }
  cache.bytes = bytes
  cache.isDirty = cache.holders > 0
  cache.measureAfterMs = entries > SMALL_CACHE_ENTRIES ? performance.now() + entries * DELAY_MS_PER_ENTRY : 0
}
