import { createHash } from 'node:crypto'
import { type BigIntStats, constants } from 'node:fs'
import { chmod, lchown, lstat, lutimes, mkdir, open, opendir, readlink, symlink, writeFile } from 'node:fs/promises'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { hasProcfs } from '../processes.ts'
import {
  encodeRecord,
  type CheckpointEntry,
  type Expected,
  type PackOptions,
  readChecked,
  type ArchiveReader,
  unusable
} from './records.ts'

interface Found {
  readonly path: string
  /** valid until the walk continues */
  readonly hostPath: Buffer
  readonly stats: BigIntStats
}

const MAX_PATH_BYTES = 2048
const MAX_DEPTH = 64
const READ_BYTES = 1024 * 1024
const PERMISSION_BITS = 0o777
const DIRECTORY_FLAGS = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW
const FILE_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

/**
 * Streams a directory as a checkpoint. Its writer should be frozen, but one that is not can only tear the copy: the
 * walk never leaves the directory.
 * @throws NS_E_TOO_LARGE above `maxBytes` or the limit of entries
 */
export async function* packCheckpoint(root: string, { identity, maxBytes }: PackOptions): AsyncGenerator<Uint8Array> {
  let bytes = 0
  yield encodeRecord({ kind: 'header', identity })
  for await (const found of walk(root)) {
    const entry = await entryOf(found)
    if (entry === undefined) continue
    const record = encodeRecord(entry)
    bytes += record.length + entry.size
    if (bytes > maxBytes) throw new NightshiftError('NS_E_TOO_LARGE', `it is larger than ${maxBytes} bytes`)
    yield record
    if (entry.kind === 'file') yield* readExactly(found.hostPath, entry.size)
  }
  yield encodeRecord({ kind: 'end' })
}

/** A value that changes whenever anything in the directory does, without reading any content. */
export async function fingerprintOf(root: string): Promise<string> {
  const hash = createHash('sha256')
  for await (const { path, stats } of walk(root)) hash.update(`${path}\0${stats.ino} ${stats.size} ${stats.ctimeNs}\0`)
  return hash.digest('hex')
}

async function* walk(root: string): AsyncGenerator<Found> {
  let entries = 0
  for await (const found of walkBelow(Buffer.from(root), '', 0)) {
    if (++entries > LIMITS.checkpointFiles)
      throw new NightshiftError('NS_E_TOO_LARGE', `it has more than ${LIMITS.checkpointFiles} files`)
    yield found
  }
}

/** Reads through each directory's descriptor, so that swapping a parent for a symlink cannot expose host files. */
async function* walkBelow(dir: Buffer, prefix: string, depth: number): AsyncGenerator<Found> {
  if (depth > MAX_DEPTH || prefix.length > MAX_PATH_BYTES)
    throw new NightshiftError('NS_E_TOO_LARGE', 'its directories are nested too deeply')
  await using handle = await open(dir, DIRECTORY_FLAGS)
  const base = hasProcfs() ? Buffer.from(`/proc/self/fd/${handle.fd}`) : dir
  for await (const { name } of await opendir(base, { encoding: 'latin1' })) {
    const hostPath = pathBelow(base, name)
    const stats = await lstat(hostPath, { bigint: true })
    yield { path: prefix + name, hostPath, stats }
    if (stats.isDirectory()) yield* walkBelow(hostPath, `${prefix}${name}/`, depth + 1)
  }
}

/** Returns undefined for pipes and sockets, which hold no state. */
async function entryOf({ path, hostPath, stats }: Found): Promise<CheckpointEntry | undefined> {
  const common = { path, mode: Number(stats.mode) & PERMISSION_BITS, mtimeMs: Number(stats.mtimeMs), size: 0 }
  if (stats.isDirectory()) return { kind: 'directory', ...common }
  if (stats.isFile()) return { kind: 'file', ...common, size: Number(stats.size) }
  return stats.isSymbolicLink() ? { kind: 'symlink', ...common, target: await readlink(hostPath, 'latin1') } : undefined
}

async function* readExactly(path: Buffer, size: number): AsyncGenerator<Uint8Array> {
  await using handle = await open(path, FILE_FLAGS)
  for (let position = 0; position < size;) {
    const buffer = Buffer.allocUnsafe(Math.min(READ_BYTES, size - position))
    const { bytesRead } = await handle.read(buffer, 0, buffer.length, position)
    if (bytesRead === 0) throw new Error('a file shrank while it was copied')
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}

function pathBelow(dir: Buffer, path: string): Buffer {
  return Buffer.concat([dir, Buffer.from(`/${path}`, 'latin1')])
}

/**
 * Restores a checkpoint into an empty directory that nothing else writes to. After an error the caller must discard
 * the directory.
 * @throws NS_E_BLOB_CORRUPT if it is torn, altered or from another task or version
 */
export async function unpackCheckpoint(
  data: AsyncIterable<Uint8Array>,
  root: string,
  expected: Expected
): Promise<void> {
  await readChecked(data, expected, async reader => await restoreEntries(reader, root))
}

async function restoreEntries(reader: ArchiveReader, root: string): Promise<void> {
  const { uid, gid } = await lstat(root)
  const directories = new Map<string, CheckpointEntry>()
  const setMetadata = async (entry: CheckpointEntry): Promise<void> => {
    const path = pathBelow(Buffer.from(root), entry.path)
    // containers of a root node run as another user
    if (process.getuid?.() === 0) await lchown(path, uid, gid)
    if (entry.kind !== 'symlink') await chmod(path, entry.mode & PERMISSION_BITS)
    await lutimes(path, entry.mtimeMs / 1000, entry.mtimeMs / 1000)
  }
  for (let entry = await reader.record(); entry.kind !== 'end'; entry = await reader.record()) {
    if (entry.kind === 'header' || !isInKnownDirectory(entry.path, directories)) throw unusable('an entry is invalid')
    const path = pathBelow(Buffer.from(root), entry.path)
    if (entry.kind === 'directory') {
      await mkdir(path)
      directories.set(entry.path, entry)
      continue
    }
    if (entry.kind === 'file') await writeFile(path, reader.content(entry.size), { flag: 'wx' })
    else await symlink(Buffer.from(entry.target ?? '', 'latin1'), path)
    await setMetadata(entry)
  }
  // last, because adding entries changes a directory's time and needs write permission
  for (const entry of [...directories.values()].reverse()) await setMetadata(entry)
}

/** Parents must be directories that this restore made, so no path can lead through a symlink or out of the root. */
function isInKnownDirectory(path: unknown, directories: ReadonlyMap<string, CheckpointEntry>): boolean {
  if (typeof path !== 'string' || /[^\u0001-\u00ff]/.test(path)) return false
  const slash = path.lastIndexOf('/')
  if (['', '.', '..'].includes(path.slice(slash + 1))) return false
  return slash === -1 || directories.has(path.slice(0, slash))
}
