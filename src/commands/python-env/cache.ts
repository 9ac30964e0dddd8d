import { existsSync, mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { tryLstat } from '../../fs/entries.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { listNamesIfReadable, removeEntry } from '../shared/tree.ts'
import { yieldIfBusy } from '../../util/yield.ts'

/** Written last, with the environment's size. Its modification time is the last use. */
const MARKER = 'complete'

/** A worker's built environments, by key. Builds run one at a time and outlast the jobs that asked for them. */
export class VenvCache {
  /** uv's downloads, which the environments hard-link */
  readonly downloadsDir: string
  /** of the latest build, whose job may have ended before it could be told */
  lastFailure: { readonly key: string; readonly message: string } | undefined
  readonly #dir: string
  readonly #limits: { readonly count: number; readonly bytes: number }
  readonly #builds = new Map<string, Promise<void>>()
  readonly #users = new Map<AbortSignal, string>()
  readonly #closed = new AbortController()
  #queue = Promise.resolve()

  constructor(dir: string, count: number = LIMITS.pythonEnvironments, bytes: number = LIMITS.pythonCacheBytes) {
    this.#dir = join(dir, 'environments')
    this.downloadsDir = join(dir, 'uv')
    this.#limits = { count, bytes }
  }

  get closed(): AbortSignal {
    return this.#closed.signal
  }

  directory(key: string): string {
    return join(this.#dir, key)
  }

  /** Protects an environment from eviction until `signal` aborts, and returns whether it is built. */
  use(key: string, signal: AbortSignal): boolean {
    signal.throwIfAborted()
    this.#users.set(signal, key)
    signal.addEventListener('abort', () => this.#users.delete(signal), { once: true })
    if (!existsSync(this.#marker(key))) return false
    utimesSync(this.#marker(key), new Date(), new Date())
    return true
  }

  invalidate(key: string): void {
    removeEntry(this.#marker(key))
  }

  /** Calls `fill` with an empty directory, unless the environment is built or being built. */
  async build(key: string, fill: (dir: string, signal: AbortSignal) => Promise<void>): Promise<void> {
    if (!this.#builds.has(key) && !existsSync(this.#marker(key))) {
      const build = this.#queue.then(async () => await this.#build(key, fill)).finally(() => this.#builds.delete(key))
      this.#builds.set(key, build)
      this.#queue = build.catch((error: unknown) => void (this.lastFailure = { key, message: errorMessage(error) }))
    }
    await this.#builds.get(key)
  }

  async close(): Promise<void> {
    this.#closed.abort()
    await this.#queue
  }

  async #build(key: string, fill: (dir: string, signal: AbortSignal) => Promise<void>): Promise<void> {
    const dir = this.directory(key)
    this.#closed.signal.throwIfAborted()
    await removeTree(dir)
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    try {
      await fill(dir, this.#closed.signal)
      writeFileSync(this.#marker(key), String(await treeBytes(dir)))
      this.lastFailure = undefined
    } finally {
      if (!this.#closed.signal.aborted) await this.#evict()
    }
  }

  /** Removes unfinished environments, and the least recently used ones beyond the limits. The latest always stays. */
  async #evict(): Promise<void> {
    const usedAt = (key: string): number => tryLstat(this.#marker(key))?.mtimeMs ?? 0
    let [count, bytes] = [0, 0]
    for (const key of listNamesIfReadable(this.#dir).sort((a, b) => usedAt(b) - usedAt(a))) {
      if (existsSync(this.#marker(key))) {
        bytes += Number(readFileSync(this.#marker(key), 'utf8'))
        const fits = ++count === 1 || (count <= this.#limits.count && bytes <= this.#limits.bytes)
        if (fits || [...this.#users.values()].includes(key)) continue
      }
      this.invalidate(key)
      await removeTree(this.directory(key))
    }
    if ((await treeBytes(this.downloadsDir)) > this.#limits.bytes) await removeTree(this.downloadsDir)
  }

  #marker(key: string): string {
    return join(this.#dir, key, MARKER)
  }
}

async function treeBytes(path: string): Promise<number> {
  const stats = tryLstat(path)
  if (stats?.isDirectory() !== true) return stats?.size ?? 0
  await yieldIfBusy()
  let bytes = 0
  for (const name of listNamesIfReadable(path)) bytes += await treeBytes(join(path, name))
  return bytes
}
