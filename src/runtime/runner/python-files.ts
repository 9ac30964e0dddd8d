import type { RunnerLimits } from './messages.ts'
import { collectFiles, type RunnerResults } from './results.ts'

/** The part of Emscripten's in-memory file system that is used here. */
interface FsNode {
  readonly mode: number
  readonly parent: FsNode
  contents: Record<string, FsNode> & Uint8Array
  usedBytes: number
}

interface StreamOps {
  write: (
    stream: { node: FsNode },
    buffer: Uint8Array,
    offset: number,
    length: number,
    position: number,
    canOwn?: boolean
  ) => number
}

export interface EmscriptenFs {
  readonly root: FsNode
  readonly filesystems: { MEMFS: Memfs }
  readonly ErrnoError: new (errno: number) => Error
  mkdirTree: (path: string) => void
  close: (stream: { readonly path?: string; readonly flags: number }) => void
  rename: (from: string, to: string) => void
  chmod: (path: string, mode: number) => void
  writeFile: (path: string, data: Uint8Array, options?: { canOwn?: boolean }) => void
  lookupPath: (path: string, options: { follow: boolean }) => { node: FsNode }
  analyzePath: (path: string, keepsLastLink: boolean) => { object: FsNode | null }
}

interface Memfs {
  createNode: (parent: FsNode, name: string, mode: number, device: number) => FsNode
  expandFileStorage: (node: FsNode, capacity: number) => void
  resizeFileStorage: (node: FsNode, size: number) => void
  stream_ops: StreamOps
  ops_table: { file: { stream: StreamOps } }
}

const ENOSPC = 51
const KIND = 0o170000
const DIRECTORY = 0o040000
const REGULAR = 0o100000

/** Gives new directories a null-prototype entry map, so a file named `__proto__` cannot hide from a result checker. */
export function useNullPrototypeDirs({ filesystems: { MEMFS: memfs } }: EmscriptenFs): void {
  const { createNode } = memfs
  memfs.createNode = (parent, name, mode, device) => {
    const node = createNode(parent, name, mode, device)
    if ((mode & KIND) === DIRECTORY) Object.setPrototypeOf(node.contents, null)
    return node
  }
}

/** Enforces quotas on writes. All files count towards the memory limit, and results towards the output limit too. */
export class FileQuota {
  readonly #fs: EmscriptenFs
  readonly #limits: RunnerLimits
  readonly #output: FsNode
  readonly #memory: () => number
  #allBytes = 0
  #outputBytes = 0
  /** the first limit that a write exceeded */
  exceeded: 'memory' | 'output-bytes' | undefined

  constructor(fs: EmscriptenFs, limits: RunnerLimits, outputDir: string, memory: () => number) {
    this.#fs = fs
    this.#limits = limits
    this.#output = fs.lookupPath(outputDir, { follow: false }).node
    this.#memory = memory
    this.#allBytes = treeBytes(fs.root)
    this.#install()
  }

  get fileBytes(): number {
    return this.#allBytes
  }

  #install(): void {
    const memfs = this.#fs.filesystems.MEMFS
    const { resizeFileStorage } = memfs
    const stream = memfs.ops_table.file.stream
    const { write } = stream
    memfs.resizeFileStorage = (node, size) => {
      this.#admit(node, size)
      resizeFileStorage(node, size)
    }
    stream.write = memfs.stream_ops.write = (to, buffer, offset, length, position, canOwn) => {
      this.#admit(to.node, position + length)
      return write(to, buffer, offset, length, position, canOwn)
    }
  }

  #admit(node: FsNode, size: number): void {
    const growth = size - node.usedBytes
    if (growth <= 0) return
    const isResult = this.#isResult(node)
    if (isResult && this.#outputBytes + growth > this.#limits.outputBytes) {
      this.#outputBytes = treeBytes(this.#output)
      if (this.#outputBytes + growth > this.#limits.outputBytes) this.#refuse('output-bytes')
    }
    if (this.#allBytes + growth + this.#memory() > this.#limits.memoryBytes) {
      this.#allBytes = treeBytes(this.#fs.root)
      if (this.#allBytes + growth + this.#memory() > this.#limits.memoryBytes) this.#refuse('memory')
    }
    this.#allBytes += growth
    if (isResult) this.#outputBytes += growth
  }

  #refuse(limit: 'memory' | 'output-bytes'): never {
    this.exceeded ??= limit
    throw new this.#fs.ErrnoError(ENOSPC)
  }

  #isResult(node: FsNode): boolean {
    for (let at = node; at !== at.parent; at = at.parent) if (at === this.#output) return true
    return false
  }
}

/** `/proc/self/fd` has a directory's mode but no contents, and an app can move it anywhere. */
function isDirectory(node: FsNode): boolean {
  return (node.mode & KIND) === DIRECTORY && 'contents' in node
}

function treeBytes(root: FsNode): number {
  let bytes = 0
  const dirs = [root]
  for (let dir = dirs.pop(); dir !== undefined; dir = dirs.pop()) {
    for (const node of Object.values<FsNode>(dir.contents)) {
      if (isDirectory(node)) dirs.push(node)
      else if ((node.mode & KIND) === REGULAR) bytes += node.usedBytes
    }
  }
  return bytes
}

const ACCESS_MODE = 3

/** Calls `onChange` after the app has written or renamed a file in `dir`. */
export function watchDirectory(fs: EmscriptenFs, dir: string, onChange: () => void): void {
  const { close, rename } = fs
  fs.close = stream => {
    const wasWritable = (stream.flags & ACCESS_MODE) !== 0
    close.call(fs, stream)
    if (wasWritable && stream.path?.startsWith(`${dir}/`) === true) onChange()
  }
  fs.rename = (from, to) => {
    rename.call(fs, from, to)
    if (to.startsWith(`${dir}/`)) onChange()
  }
}

/** Collects a task's results, rejecting symlinks and devices. */
export function resultFiles(fs: EmscriptenFs, dir: string, limits: RunnerLimits): RunnerResults {
  const folder = fs.analyzePath(dir, true).object
  // throwing would crash the runner, which is blamed on the worker
  if (folder === null || !isDirectory(folder))
    return { stop: 'output-invalid', message: `removed ${dir}, its results directory` }
  return collectFiles(
    Object.entries<FsNode>(folder.contents),
    node => {
      if (isDirectory(node)) return Object.entries<FsNode>(node.contents)
      if ((node.mode & KIND) !== REGULAR) return undefined
      // Emscripten keeps what Python wrote as an Int8Array.
      return new Uint8Array(node.contents.buffer, node.contents.byteOffset, node.usedBytes)
    },
    limits
  )
}
