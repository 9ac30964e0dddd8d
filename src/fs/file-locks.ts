// Finds the process that relies on a file staying the same inode. Only Linux shows that.
import { readdirSync, readlinkSync, type Stats } from 'node:fs'
import { orUndefined } from '../util/fallible.ts'
import { tryReadText } from '../util/try-read.ts'
import { tryStat } from './entries.ts'
import { readRange } from './operations.ts'

/** Reading the kernel's table stalls every lock operation of the machine for some milliseconds. */
const MAX_TABLE_AGE_MS = 250
const SQLITE_MAGIC = Buffer.from('SQLite format 3\0')
const O_RDWR = 2

let table = { readAt: -Infinity, inodes: new Set<number>() }

/**
 * The id of a process that has the file locked. SQLite holds no lock between transactions, so a database also counts
 * while it is open for writing.
 * @param path a real path
 */
export function lockHolder(path: string, file: Stats): number | undefined {
  if (!file.isFile()) return undefined
  const isDatabase = hasMagic(path, file)
  if (!isDatabase && !lockedInodes().has(file.ino)) return undefined
  for (const { pid, info } of descriptorsOf(path, file)) {
    const flags = Number.parseInt(/^flags:\s*(\d+)/m.exec(info)?.[1] ?? '0', 8)
    if (/^lock:/m.test(info) || (isDatabase && (flags & O_RDWR) !== 0)) return pid
  }
  // The descriptors of other users are hidden.
  return readLocks().find(({ inode, device }) => inode === file.ino && device === file.dev)?.pid
}

function hasMagic(file: string, { size }: Stats): boolean {
  // A database consists of whole pages.
  if (size === 0 || size % 512 !== 0) return false
  const start = orUndefined(() => Buffer.concat([...readRange({ file, start: 0, size: SQLITE_MAGIC.length })]))
  return start?.equals(SQLITE_MAGIC) === true
}

function lockedInodes(): ReadonlySet<number> {
  if (performance.now() - table.readAt > MAX_TABLE_AGE_MS)
    table = { inodes: new Set(readLocks().map(({ inode }) => inode)), readAt: performance.now() }
  return table.inodes
}

function readLocks(): { pid: number; device: number; inode: number }[] {
  const lines = (tryReadText('/proc/locks') ?? '').matchAll(
    /^\d+: (?:POSIX|FLOCK|OFDLCK) .* (-?\d+) (\w+):(\w+):(\d+) /gm
  )
  return [...lines].map(([, pid, ...fields]) => {
    const [major = 0, minor = 0] = fields.map(field => Number.parseInt(field, 16))
    return { pid: Number(pid), device: major * 256 + (minor % 256) + (minor >> 8) * 2 ** 20, inode: Number(fields[2]) }
  })
}

/** Processes and their descriptors come and go, and those of other users cannot be listed. */
function* descriptorsOf(path: string, file: Stats): Generator<{ pid: number; info: string }> {
  const numbered = (directory: string): string[] =>
    orUndefined(() => readdirSync(directory))?.filter(name => /^\d+$/.test(name)) ?? []
  for (const pid of numbered('/proc'))
    for (const fd of numbered(`/proc/${pid}/fd`)) {
      const link = `/proc/${pid}/fd/${fd}`
      // A command's view has the same path on another device.
      const opened = orUndefined(() => readlinkSync(link)) === path ? tryStat(link) : undefined
      if (opened?.ino === file.ino && opened.dev === file.dev)
        yield { pid: Number(pid), info: tryReadText(`/proc/${pid}/fdinfo/${fd}`) ?? '' }
    }
}
