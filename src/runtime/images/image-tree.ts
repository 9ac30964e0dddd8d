import { createReadStream, createWriteStream } from 'node:fs'
import { chmod, chown, link, mkdir, stat, symlink } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import type { ChargeImageEntry } from './memory-budget.ts'
import { contentFile, isPrivate, type ImageUser, type UnpackedLayer } from './unpack-layer.ts'

interface Directory {
  readonly kind: 'folder'
  mode: number
  readonly children: Map<string, Node>
}

interface File {
  readonly kind: 'file'
  /** layer directory; stored apart from the content index, as a joined path would cost 1 KB per file */
  readonly dir: string
  readonly content: number
  /** a copy inside the image, made once the hard link limit is reached */
  path?: string
  copying?: Promise<number>
}

type Node = Directory | File | { readonly kind: 'link'; readonly to: string }

/** Same as the kernel's limit. */
const MAX_SYMLINK_DEPTH = 40
const MAX_DIR_DEPTH = LIMITS.imageDepth
/** Entries across all layers, which are held in memory. */
const MAX_ENTRIES = LIMITS.imageFiles
/** Limited separately, because one entry can imply many nested directories. */
const MAX_DIRS = LIMITS.imageDirectories
/** Typical disk usage of a directory. Symlinks are charged the same, because they consume an inode. */
const BLOCK_BYTES = 4096
/** Directory entry overhead, excluding the name. */
const DIRENT_BYTES = 12

/** An image's merged file tree, built in memory layer by layer. Only `build` writes to disk. */
export class ImageTree {
  readonly #root: Directory = { kind: 'folder', mode: 0o755, children: new Map() }
  readonly #keep: ChargeImageEntry | undefined
  readonly #chargeInode: (() => void) | undefined
  #dirs = 0
  #names = 0
  #characters = 0
  #steps = 0

  /** @param keep charged for each directory, since few entries can imply many */
  constructor(keep?: ChargeImageEntry, chargeInode?: () => void) {
    this.#chargeInode = chargeInode
    this.#keep = keep
  }

  /** @param dir the directory that the layer was unpacked into */
  async apply({ entries }: UnpackedLayer, dir: string, signal?: AbortSignal): Promise<void> {
    const breaks = new TimeSlicer()
    this.#names += entries.length
    checkImageEntryCount(this.#names)
    for (const entry of entries) this.#characters += entry.path.length + (entry.kind === 'link' ? entry.to.length : 0)
    if (this.#characters > LIMITS.imagePathChars)
      throw new NightshiftError('NS_E_IMAGE', 'the image exceeds the total path length limit')
    // Apply whiteouts first: they affect only lower layers.
    for (const entry of entries) {
      if (entry.kind !== 'gone') continue
      await breaks.yieldIfDue()
      signal?.throwIfAborted()
      const at = this.#find(entry.path)
      if (entry.inside && at?.kind === 'folder') at.children.clear()
      else if (!entry.inside) this.#parentOf(entry.path, false)?.children.delete(nameOf(entry.path))
    }
    for (const entry of entries) {
      if (entry.kind === 'gone') continue
      await breaks.yieldIfDue()
      signal?.throwIfAborted()
      const parent = this.#parentOf(entry.path, true)
      if (parent === undefined) continue
      const name = nameOf(entry.path)
      const before = parent.children.get(name)
      if (entry.kind === 'folder' && before?.kind === 'folder') before.mode = entry.mode
      else if (entry.kind === 'folder') parent.children.set(name, this.#dir(entry.mode))
      else if (entry.kind === 'file') parent.children.set(name, { kind: 'file', dir, content: entry.content })
      else if (entry.kind === 'link') parent.children.set(name, { kind: 'link', to: entry.to })
      else {
        const same = this.#find(entry.as)
        if (same !== undefined && same.kind !== 'folder') parent.children.set(name, same)
      }
    }
  }

  /** Ensures that a mount point and its ancestors are real directories. */
  ensureMountPoint(path: string): void {
    let at = this.#root
    for (const name of path.split('/').filter(Boolean)) {
      const next = at.children.get(name)
      const dir = next?.kind === 'folder' ? next : this.#dir(0o755)
      at.children.set(name, dir)
      at = dir
    }
  }

  /**
   * Writes the tree to a new directory, hard-linking files from the layers.
   * @returns disk usage of its directories, symlinks and copies, in bytes
   */
  async build(dir: string, signal?: AbortSignal, reader?: ImageUser): Promise<number> {
    return await buildDirectory(this.#root, dir, 0, signal, reader)
  }

  /** Moves the content of these real directories into a new tree, under the same paths. */
  moveOut(paths: readonly string[]): ImageTree {
    const moved = new ImageTree()
    for (const path of paths.toSorted()) {
      moved.ensureMountPoint(path)
      const [from, to] = [this.#find(path), moved.#find(path)]
      if (from?.kind !== 'folder' || to?.kind !== 'folder') continue
      for (const [name, node] of from.children) to.children.set(name, node)
      from.children.clear()
    }
    return moved
  }

  remove(path: string): void {
    this.#parentOf(path, false)?.children.delete(nameOf(path))
  }

  kindOf(path: string): Node['kind'] | undefined {
    return this.#find(path)?.kind
  }

  /** Whether the path is a directory that is not empty. */
  hasContent(path: string): boolean {
    const node = this.#find(path)
    return node?.kind === 'folder' && node.children.size > 0
  }

  /** The host file that holds the content of the regular file at `path`. */
  contentOf(path: string): string | undefined {
    const node = this.#find(path)
    return node?.kind === 'file' ? contentFile(node.dir, node.content) : undefined
  }

  /** The absolute path without symlinks, as far as it exists. Undefined if there are too many. */
  realpath(path: string): string | undefined {
    const left = path.split('/').reverse()
    let real = '/'
    let links = 0
    for (let name = left.pop(); name !== undefined; name = left.pop()) {
      const next = posix.resolve(real, name)
      const target = this.readlink(next)
      if (target === undefined) real = next
      else if (++links > MAX_SYMLINK_DEPTH) return undefined
      else {
        if (target.startsWith('/')) real = '/'
        left.push(...target.split('/').reverse())
      }
    }
    return real
  }

  /** The target of the symlink at `path`, if there is one. */
  readlink(path: string): string | undefined {
    const node = this.#find(path)
    return node?.kind === 'link' ? node.to : undefined
  }

  /** Every path, parents first, except names that would be whiteouts in a layer. Hard links share one node. */
  *entries(directory = this.#root, prefix = ''): Generator<readonly [string, Node]> {
    for (const [name, node] of directory.children) {
      if (name.startsWith('.wh.')) continue
      yield [prefix + name, node]
      if (node.kind === 'folder') yield* this.entries(node, `${prefix}${name}/`)
    }
  }

  #dir(mode: number): Directory {
    if (++this.#dirs > MAX_DIRS)
      throw new NightshiftError('NS_E_IMAGE', `the image has more than ${MAX_DIRS} directories`)
    this.#keep?.(0)
    return { kind: 'folder', mode, children: new Map() }
  }

  /** The parent directory of `path`. Symlinks resolve within the image root, as in a container engine. */
  #parentOf(path: string, make: boolean): Directory | undefined {
    const names = path.split('/').slice(0, -1)
    const found = this.#walk(names, make, { left: MAX_SYMLINK_DEPTH })
    return found?.kind === 'folder' ? found : undefined
  }

  #find(path: string): Node | undefined {
    return path === '' ? this.#root : this.#parentOf(path, false)?.children.get(nameOf(path))
  }

  #walk(
    names: readonly string[],
    make: boolean,
    links: { left: number },
    from: readonly string[] = []
  ): Node | undefined {
    this.#steps += from.length + names.length
    if (this.#steps > LIMITS.imageResolutionSteps)
      throw new NightshiftError('NS_E_IMAGE', 'resolving the paths of the image takes too many steps')
    const trail: Directory[] = [this.#root]
    const walked: string[] = []
    for (const [i, name] of [...from, ...names].entries()) {
      const at = trail.at(-1) ?? this.#root
      if (name === '' || name === '.') continue
      if (name === '..') {
        if (trail.length > 1) {
          trail.pop()
          walked.pop()
        }
        continue
      }
      let next = at.children.get(name)
      if (next?.kind === 'link') {
        if (links.left-- <= 0) throw new NightshiftError('NS_E_IMAGE', 'the image has a symlink loop')
        const rest = [...from, ...names].slice(i + 1)
        const start = next.to.startsWith('/') ? [] : walked
        return this.#walk([...next.to.split('/'), ...rest], make, links, start)
      }
      if (next?.kind !== 'folder') {
        if (!make) return undefined
        // an implicit directory has no entry that was charged
        this.#chargeInode?.()
        next = this.#dir(0o755)
        at.children.set(name, next)
      }
      trail.push(next)
      walked.push(name)
      if (trail.length > MAX_DIR_DEPTH)
        throw new NightshiftError('NS_E_IMAGE', 'the image exceeds the directory depth limit')
    }
    return trail.at(-1)
  }
}

/** @throws NS_E_IMAGE if the entry count exceeds the limit */
export function checkImageEntryCount(count: number): void {
  if (count > MAX_ENTRIES) throw new NightshiftError('NS_E_IMAGE', `the image has more than ${MAX_ENTRIES} files`)
}

function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1)
}

const LINK_CONCURRENCY = 64

async function buildDirectory(
  { mode, children }: Directory,
  path: string,
  depth: number,
  signal: AbortSignal | undefined,
  reader: ImageUser | undefined
): Promise<number> {
  signal?.throwIfAborted()
  if (depth > MAX_DIR_DEPTH) throw new NightshiftError('NS_E_IMAGE', 'the image exceeds the directory depth limit')
  await mkdir(path)
  let bytes = BLOCK_BYTES
  const others: (readonly [string, Exclude<Node, Directory>])[] = []
  for (const [name, node] of children) {
    bytes += Buffer.byteLength(name) + DIRENT_BYTES
    if (node.kind === 'folder') bytes += await buildDirectory(node, join(path, name), depth + 1, signal, reader)
    else {
      if (node.kind === 'link') bytes += BLOCK_BYTES
      others.push([name, node])
    }
  }
  for (let at = 0; at < others.length; at += LINK_CONCURRENCY) {
    signal?.throwIfAborted()
    await Promise.all(
      others.slice(at, at + LINK_CONCURRENCY).map(async ([name, node]) => {
        if (node.kind === 'link') return await symlink(node.to, join(path, name))
        const copied = await linkOrCopy(node, join(path, name), signal)
        bytes += copied
      })
    )
  }
  // Keep it deletable by its owner.
  await chmod(path, mode | 0o700)
  if (reader !== undefined && isPrivate(mode | 0o700)) await chown(path, reader.uid, reader.gid)
  return bytes
}

/**
 * Hard-links a file. At the filesystem's link limit, copies it once and links further names to the copy.
 * @returns bytes copied
 */
async function linkOrCopy(file: File, to: string, signal: AbortSignal | undefined): Promise<number> {
  await file.copying
  const { path } = file
  const from = path ?? contentFile(file.dir, file.content)
  try {
    await link(from, to)
    return 0
  } catch {
    if (file.path !== path) return await linkOrCopy(file, to, signal)
    file.path = to
    file.copying = copy(from, to, signal)
    return await file.copying
  }
}

/** Streams the copy, because `copyFile` cannot be aborted when the disk fills up. */
async function copy(from: string, to: string, signal: AbortSignal | undefined): Promise<number> {
  const { mode, size, uid, gid } = await stat(from)
  await pipeline(createReadStream(from), createWriteStream(to, { flags: 'wx' }), { signal })
  await chmod(to, mode)
  if (process.getuid?.() === 0) await chown(to, uid, gid)
  return size
}
