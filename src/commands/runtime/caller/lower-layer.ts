import { appendFileSync, lstatSync, Stats, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorMessage } from '../../../model/errors.ts'
import { type Attributes, BLOCK_BYTES } from '../../../protocol/caller-files.ts'
import { osPath } from '../../../util/os-string.ts'
import type { Version } from '../change-set.ts'
import { splitTime } from '../fuse/messages.ts'
import { listNames } from '../../shared/tree.ts'
import type { LowerLayer } from '../upper-layer.ts'
import type { CallerRoot } from './root.ts'
import { obstacleOf } from './slot-watch.ts'
import type { CallerNode } from './tree.ts'

/** A file that a command replaced unread is fetched for comparison only up to this size. */
const MAX_FETCHED_BYTES = 256 * 1024

/** The caller's versions of the paths in an upper layer. The worker's own process cannot see the mount. */
export class CallerLowerLayer implements LowerLayer {
  /** the paths whose versions the changes depend on */
  readonly dependencies = new Set<string>()
  /** those of them whose content could no longer be fetched */
  readonly gone = new Set<string>()
  readonly mountedAt = Infinity
  /** the path that is being loaded */
  current = '/'
  readonly #root: CallerRoot
  readonly #scratch: () => string
  readonly #fetchesUnread: boolean
  readonly #newDirectories: ReadonlySet<string>
  readonly #versions = new Map<string, Version>()
  readonly #names = new Map<string, string[]>()

  /**
   * @param scratch returns a directory for the content of versions
   * @param newDirectories see `ChangeSet`
   */
  constructor(root: CallerRoot, scratch: () => string, fetchesUnread: boolean, newDirectories: ReadonlySet<string>) {
    this.#newDirectories = newDirectories
    this.#root = root
    this.#scratch = scratch
    this.#fetchesUnread = fetchesUnread
  }

  readonly versions = (path: string): Version[] => {
    const version = this.#versions.get(path)
    return version === undefined ? [] : [version]
  }

  readonly names = (path: string): string[] => this.#names.get(path) ?? []

  isEmptyFile(path: string): boolean {
    const stats = this.#versions.get(path)?.stats
    return stats?.isFile() === true && stats.size === 0
  }

  /**
   * Loads what is below the entries of `upper`, which is mounted at `target`.
   * @param isOpaque whether a directory of the upper layer hides the lower one
   */
  async load(upper: string, target: string, isOpaque: (path: string) => Promise<boolean>): Promise<void> {
    for (const name of listNames(upper)) {
      const [file, path] = [join(upper, name), join(target, name)]
      const stats = lstatSync(osPath(file))
      if (stats.isDirectory() && (name === '__pycache__' || this.#newDirectories.has(path))) continue
      this.current = path
      const node = await this.#root.tree.find(path)
      if (!stats.isDirectory()) this.dependencies.add(path)
      if (node === undefined) continue
      const isCompared = stats.isFile() && node.attributes.size <= stats.size
      await this.#add(node, isCompared)
      if (node.children === undefined) continue
      if (stats.isDirectory()) await this.load(file, path, isOpaque)
      if (!stats.isDirectory() || (await isOpaque(path))) await this.#loadTree(path)
    }
  }

  /** Loads all that is below a directory which the command has removed. */
  async #loadTree(path: string): Promise<void> {
    const { tree } = this.#root
    const directory = await tree.find(path)
    if (directory?.children === undefined) return
    const names = (await tree.names(directory)).map(([name]) => name)
    this.dependencies.add(path)
    this.#names.set(path, names)
    for (const name of names) {
      const node = await tree.lookup(directory, name)
      if (node === undefined) continue
      this.dependencies.add(node.path)
      if (!this.#versions.has(node.path)) await this.#add(node, false)
      await this.#loadTree(node.path)
    }
  }

  /** Without content, a version's file does not exist. */
  async #add(node: CallerNode, isCompared: boolean): Promise<void> {
    const stats = toStats(node.attributes)
    const isCheap = node.wasRead || (this.#fetchesUnread && stats.size <= MAX_FETCHED_BYTES)
    const hasContent = isCompared && stats.isFile() && isCheap
    const file = hasContent ? join(this.#scratch(), String(node.id)) : ''
    this.#versions.set(node.path, { file, stats })
    if (!hasContent) return
    writeFileSync(file, '')
    try {
      for (let at = 0; at < stats.size; at += BLOCK_BYTES)
        appendFileSync(file, await this.#root.content.read(node, at, BLOCK_BYTES))
    } catch (error) {
      if (obstacleOf(node.path, errorMessage(error)).kind !== 'changed') throw error
      this.gone.add(node.path)
    }
  }
}

function toStats({ mode, size, nlink, ino, mtimeNs, ctimeNs }: Attributes): Stats {
  // computed as Node does, so that equal times compare equal
  const toMs = (time: bigint): number => {
    const [seconds, nanoseconds] = splitTime(time)
    return Number(seconds) * 1000 + nanoseconds / 1e6
  }
  const numbers = { mode: Number(mode), size: Number(size), nlink: Number(nlink), ino: Number(ino) }
  const owner = { uid: process.getuid?.(), gid: process.getgid?.() }
  const times = { mtimeMs: toMs(mtimeNs), ctimeMs: toMs(ctimeNs), birthtimeMs: 0 }
  return Object.assign(Object.create(Stats.prototype) as Stats, numbers, owner, times)
}
