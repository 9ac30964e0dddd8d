import {
  type Attributes,
  type DirectoryListing,
  type FileSystemSpace,
  parseStamp
} from '../../../protocol/caller-files.ts'
import { decodeOsString, encodeOsString } from '../../../util/os-string.ts'

// The messages of FUSE 7.31, as <linux/fuse.h> defines them. Every supported architecture is little-endian.

export const OPCODE = {
  lookup: 1,
  forget: 2,
  getattr: 3,
  setattr: 4,
  readlink: 5,
  symlink: 6,
  mknod: 8,
  mkdir: 9,
  unlink: 10,
  rmdir: 11,
  rename: 12,
  link: 13,
  open: 14,
  read: 15,
  write: 16,
  statfs: 17,
  release: 18,
  init: 26,
  opendir: 27,
  readdir: 28,
  releasedir: 29,
  access: 34,
  create: 35,
  interrupt: 36,
  batchForget: 42,
  rename2: 45
} as const

const REQUEST_HEADER_BYTES = 40
const REPLY_HEADER_BYTES = 16
const ATTRIBUTE_BYTES = 88
const NS_PER_S = 1_000_000_000n
/** The kernel may cache anything until it is invalidated. */
const VALID_S = 365n * 86_400n
const [ASYNC_READ, PARALLEL_DIROPS, MAX_PAGES, CACHE_SYMLINKS] = [1, 1 << 18, 1 << 22, 1 << 23]
const [KEEP_CACHE, NO_FLUSH] = [2, 32]
const [INVALIDATE_INODE, INVALIDATE_ENTRY] = [2, 3]
const UNKNOWN_INODE = 0xffffffffn

type NodeAttributes = Attributes & { readonly blocks: number | undefined }

export interface FuseRequest {
  readonly opcode: number
  readonly unique: bigint
  readonly node: number
  /** the thread that waits for the reply */
  readonly pid: number
  readonly body: Buffer
}

export function parseFuseRequest(bytes: Buffer): FuseRequest {
  return {
    opcode: bytes.readUInt32LE(4),
    unique: bytes.readBigUInt64LE(8),
    node: numberAt(bytes, 16),
    pid: bytes.readUInt32LE(32),
    body: bytes.subarray(REQUEST_HEADER_BYTES)
  }
}

export function numberAt(bytes: Buffer, offset: number): number {
  return Number(bytes.readBigUInt64LE(offset))
}

export function nameAt(body: Buffer, offset: number): string {
  return decodeOsString(body.subarray(offset, body.indexOf(0, offset)))
}

/** Of `read` and `readdir`. */
export function parseRead(body: Buffer): { readonly handle: number; readonly offset: number; readonly size: number } {
  return { handle: numberAt(body, 0), offset: numberAt(body, 8), size: body.readUInt32LE(16) }
}

export function replyHeader(unique: bigint, error: number, bodyBytes: number): Buffer {
  const header = Buffer.allocUnsafe(REPLY_HEADER_BYTES)
  header.writeUInt32LE(REPLY_HEADER_BYTES + bodyBytes)
  header.writeInt32LE(error, 4)
  header.writeBigUInt64LE(unique, 8)
  return header
}

export function initReply(): Buffer {
  const reply = Buffer.alloc(64)
  const fields = [7, 31, 1024 * 1024, ASYNC_READ | PARALLEL_DIROPS | MAX_PAGES | CACHE_SYMLINKS]
  for (const [index, value] of fields.entries()) reply.writeUInt32LE(value, 4 * index)
  // Reads that wait for the network must not hold up the others.
  reply.writeUInt16LE(1024, 16)
  reply.writeUInt16LE(1024, 18)
  reply.writeUInt32LE(4096, 20)
  reply.writeUInt32LE(1, 24)
  reply.writeUInt16LE(256, 28)
  return reply
}

/** Without a node, it says that the name is absent. */
export function entryReply(
  found?: { readonly id: number; readonly attributes: NodeAttributes },
  isNameCached = true
): Buffer {
  const reply = Buffer.allocUnsafe(40 + ATTRIBUTE_BYTES).fill(0)
  reply.writeBigUInt64LE(BigInt(found?.id ?? 0))
  reply.writeBigUInt64LE(isNameCached ? VALID_S : 0n, 16)
  reply.writeBigUInt64LE(VALID_S, 24)
  if (found !== undefined) writeAttributes(reply.subarray(40), found.attributes)
  return reply
}

export function attributesReply(attributes: NodeAttributes): Buffer {
  const reply = Buffer.alloc(16 + ATTRIBUTE_BYTES)
  reply.writeBigUInt64LE(VALID_S)
  writeAttributes(reply.subarray(16), attributes)
  return reply
}

export function openReply(handle: number, isFile: boolean): Buffer {
  const reply = Buffer.alloc(16)
  reply.writeBigUInt64LE(BigInt(handle))
  reply.writeUInt32LE(isFile ? KEEP_CACHE | NO_FLUSH : 0, 8)
  return reply
}

export function statfsReply(space: FileSystemSpace | undefined): Buffer {
  const reply = Buffer.alloc(80)
  for (const [index, name] of (['blocks', 'bfree', 'bavail', 'files', 'ffree'] as const).entries())
    reply.writeBigUInt64LE(BigInt.asUintN(64, BigInt(space?.[name] ?? 0)), 8 * index)
  reply.writeUInt32LE(space?.bsize ?? 4096, 40)
  reply.writeUInt32LE(255, 44)
  reply.writeUInt32LE(space?.bsize ?? 4096, 48)
  return reply
}

/** As many of the names from `offset` on as fit in `size` bytes. */
export function directoryReply(names: DirectoryListing['names'], offset: number, size: number): Buffer {
  const reply = Buffer.alloc(size)
  let at = 0
  for (let index = offset; index < names.length; index++) {
    const [name = '', type = 0, entry] = names[index] ?? []
    const bytes = encodeOsString(name)
    const length = 24 + 8 * Math.ceil(bytes.length / 8)
    if (at + length > size) break
    reply.writeBigUInt64LE(entry === undefined ? UNKNOWN_INODE : parseStamp(entry[0]).ino, at)
    reply.writeBigUInt64LE(BigInt(index + 1), at + 8)
    reply.writeUInt32LE(bytes.length, at + 16)
    reply.writeUInt32LE(type, at + 20)
    bytes.copy(reply, at + 24)
    at += length
  }
  return reply.subarray(0, at)
}

/** Makes the kernel forget a name in a directory, or without a name the node's attributes. */
export function invalidation(node: number, name?: string): Buffer {
  const bytes = name === undefined ? undefined : encodeOsString(`${name}\0`)
  const body = Buffer.alloc(16 + (bytes?.length ?? 8))
  body.writeBigUInt64LE(BigInt(node))
  if (bytes !== undefined) {
    body.writeUInt32LE(bytes.length - 1, 8)
    bytes.copy(body, 16)
  }
  return Buffer.concat([replyHeader(0n, bytes === undefined ? INVALIDATE_INODE : INVALIDATE_ENTRY, body.length), body])
}

export function splitTime(ns: bigint): readonly [seconds: bigint, nanoseconds: number] {
  const rest = ((ns % NS_PER_S) + NS_PER_S) % NS_PER_S
  return [(ns - rest) / NS_PER_S, Number(rest)]
}

/** The owner stays 0, which is the only user of the mount's namespace. */
function writeAttributes(to: Buffer, { ino, size, mode, nlink, mtimeNs, ctimeNs, blocks }: NodeAttributes): void {
  to.writeBigUInt64LE(ino)
  to.writeBigUInt64LE(size, 8)
  to.writeBigUInt64LE(BigInt(blocks ?? (size + 511n) / 512n), 16)
  for (const [index, time] of [mtimeNs, mtimeNs, ctimeNs].entries()) {
    const [seconds, nanoseconds] = splitTime(time)
    to.writeBigInt64LE(seconds, 24 + 8 * index)
    to.writeUInt32LE(nanoseconds, 48 + 4 * index)
  }
  to.writeUInt32LE(Number(mode), 60)
  to.writeUInt32LE(Number(nlink), 64)
  to.writeUInt32LE(4096, 80)
}
