import { constants as fs } from 'node:fs'
import { constants } from 'node:os'
import { basename, join } from 'node:path'
import { errorMessage } from '../../../model/errors.ts'
import { type DirectoryListing, refusalCode } from '../../../protocol/caller-files.ts'
import { encodeOsString } from '../../../util/os-string.ts'
import { tryReadText } from '../../../util/try-read.ts'
import { secretUsedIn } from '../../shared/secrets.ts'
import * as fuse from '../fuse/messages.ts'
import { type FuseRequest, OPCODE } from '../fuse/messages.ts'
import { FuseMount } from '../fuse/mount.ts'
import type { CallerContent } from './content.ts'
import { type Obstacle, obstacleOf } from './slot-watch.ts'
import type { CallerNode, CallerTree } from './tree.ts'

const { EACCES, EINTR, EIO, ENOSYS, EROFS, ESTALE } = constants.errno
const DT_DIR = 4
const O_ACCMODE = 3
const KILL_CHECK_MS = 100
const NO_BODY = Buffer.alloc(0)
/** Python and NVIDIA's driver do without them. */
const OPTIONAL_CACHES = ['__pycache__', '.nv']
const WRITES: ReadonlySet<number> = new Set(
  (
    ['setattr', 'symlink', 'mknod', 'mkdir', 'unlink', 'rmdir', 'rename', 'link', 'write', 'create', 'rename2'] as const
  ).map(name => OPCODE[name])
)
/** Where the name is in a request that has one. */
const NAME_OFFSETS: Partial<Record<number, number>> = { [OPCODE.lookup]: 0, [OPCODE.mkdir]: 8, [OPCODE.create]: 16 }

interface Parts {
  readonly tree: CallerTree
  readonly content: CallerContent
  /** a write is an obstacle; otherwise the mount is read-only */
  readonly reportsWrites: boolean
  /** reading code that uses one of these variables is an obstacle */
  readonly secrets: readonly string[]
  /** the process has met something that would have gone differently on the caller's machine */
  readonly onObstacle: (pid: number, obstacle: Obstacle) => void
  /** may return an old version, which only this process is to see */
  readonly onLookup: (pid: number, path: string) => CallerNode | undefined
}

/** Answers the kernel's FUSE requests from the caller's tree. */
export class CallerFileSystem {
  readonly mount: FuseMount
  readonly #parts: Parts
  /** the waiting thread of each unanswered request */
  readonly #pending = new Map<bigint, number>()
  /** by handle: an open directory keeps the names that it had at its first read */
  readonly #openDirectories = new Map<number, DirectoryListing['names']>()
  #lastHandle = 0

  constructor(path: string, parts: Parts) {
    this.#parts = parts
    this.mount = new FuseMount(path, !parts.reportsWrites, request => this.#handle(request))
  }

  #handle(request: FuseRequest): void {
    const { opcode, unique, pid, body } = request
    const { tree } = this.#parts
    if (opcode === OPCODE.forget) return tree.forget(request.node, fuse.numberAt(body, 0))
    if (opcode === OPCODE.interrupt) return this.#failIfKilled(body.readBigUInt64LE())
    if (opcode === OPCODE.batchForget) {
      for (let at = 8; at < body.length; at += 16) tree.forget(fuse.numberAt(body, at), fuse.numberAt(body, at + 8))
      return
    }
    const node = tree.node(request.node)
    if (node === undefined) return this.mount.reply(unique, ESTALE)
    this.#pending.set(unique, pid)
    void this.#answer(request, node)
      .catch((error: unknown) => this.#refuse(request, node, errorMessage(error)))
      .then(result => this.#reply(unique, result))
  }

  async #answer(request: FuseRequest, node: CallerNode): Promise<Buffer | number> {
    const { opcode, body } = request
    switch (opcode) {
      case OPCODE.lookup:
        return await this.#lookup(request.pid, node, fuse.nameAt(body, 0))
      case OPCODE.getattr:
        return fuse.attributesReply(node.attributes)
      case OPCODE.readlink:
        if (typeof node.entry[1] !== 'string') throw new Error('WITHHELD')
        return encodeOsString(node.entry[1])
      case OPCODE.open:
        // after ENOSYS, the kernel opens files without asking
        if (!this.#parts.reportsWrites) return ENOSYS
        return (body.readUInt32LE() & O_ACCMODE) === fs.O_RDONLY ? fuse.openReply(0, true) : this.#write(request, node)
      case OPCODE.read: {
        const { offset, size } = fuse.parseRead(body)
        node.wasRead = true
        const bytes = await this.#parts.content.read(node, offset, size)
        const secret = secretUsedIn(bytes, this.#parts.secrets)
        if (secret === undefined) return bytes
        this.#parts.onObstacle(request.pid, { kind: 'secret', path: secret })
        return EIO
      }
      case OPCODE.opendir:
        return fuse.openReply(++this.#lastHandle, false)
      case OPCODE.readdir:
        return await this.#readDirectory(node, body)
      case OPCODE.releasedir:
        this.#openDirectories.delete(fuse.numberAt(body, 0))
        return NO_BODY
      case OPCODE.release:
        return NO_BODY
      case OPCODE.statfs:
        // Mounting an overlay asks too, and must not wait for the caller's machine.
        return fuse.statfsReply(isLauncher(request.pid) ? undefined : await this.#parts.tree.space(node))
      case OPCODE.access:
        return (body.readUInt32LE() & ~node.rights) === 0 ? NO_BODY : EACCES
      default:
        return WRITES.has(opcode) ? this.#write(request, node) : ENOSYS
    }
  }

  async #lookup(pid: number, directory: CallerNode, name: string): Promise<Buffer> {
    const current = await this.#parts.tree.lookup(directory, name)
    const node = this.#parts.onLookup(pid, join(directory.path, name)) ?? current
    if (node === undefined) return fuse.entryReply()
    // a socket or FIFO leads to a process on the caller's machine
    if (![fs.S_IFDIR, fs.S_IFREG, fs.S_IFLNK].includes(node.type)) throw new Error('ENXIO')
    node.references++
    return fuse.entryReply(node, node === current)
  }

  async #readDirectory(node: CallerNode, body: Buffer): Promise<Buffer> {
    const { handle, offset, size } = fuse.parseRead(body)
    const known = offset === 0 ? undefined : this.#openDirectories.get(handle)
    const names = known ?? [['.', DT_DIR, node.entry], ['..', DT_DIR], ...(await this.#parts.tree.names(node))]
    this.#openDirectories.set(handle, names)
    return fuse.directoryReply(names, offset, size)
  }

  #write(request: FuseRequest, node: CallerNode): number {
    const path = pathOf(request, node)
    if (![path, node.path].some(written => OPTIONAL_CACHES.includes(basename(written))))
      this.#parts.onObstacle(request.pid, { kind: 'write', path })
    return EROFS
  }

  /** Only an error that the command would get on the caller's machine too is left to the command. */
  #refuse(request: FuseRequest, node: CallerNode, message: string): number {
    if (refusalCode(message) === 'EACCES') return EACCES
    this.#parts.onObstacle(request.pid, obstacleOf(pathOf(request, node), message))
    return EIO
  }

  #reply(unique: bigint, result: Buffer | number): void {
    if (this.#pending.delete(unique)) this.mount.reply(unique, result)
  }

  /** Even a killed process waits for its reply. Other signals must not make a file operation fail. */
  #failIfKilled(unique: bigint): void {
    const pid = this.#pending.get(unique)
    if (pid === undefined || this.mount.isClosed) return
    if (isBeingKilled(pid)) this.#reply(unique, EINTR)
    else setTimeout(() => this.#failIfKilled(unique), KILL_CHECK_MS).unref()
  }
}

function pathOf({ opcode, body }: FuseRequest, { path }: CallerNode): string {
  const offset = NAME_OFFSETS[opcode]
  return offset === undefined ? path : join(path, fuse.nameAt(body, offset))
}

function isLauncher(pid: number): boolean {
  return tryReadText(`/proc/${pid}/cmdline`)?.startsWith('nightshift-launcher') === true
}

function isBeingKilled(pid: number): boolean {
  const masks = [...(tryReadText(`/proc/${pid}/status`) ?? '').matchAll(/^(?:Sig|Shd)Pnd:\t(\w+)/gm)]
  const killBit = 1n << BigInt(constants.signals.SIGKILL - 1)
  return masks.some(([, mask]) => (BigInt(`0x${mask}`) & killBit) !== 0n)
}
