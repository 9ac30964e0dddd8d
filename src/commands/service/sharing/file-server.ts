import { createHash, randomUUID } from 'node:crypto'
import {
  type BigIntStats,
  closeSync,
  constants,
  type Dirent,
  fdatasync,
  fstatSync,
  lstatSync,
  openSync,
  read,
  readdirSync,
  readFileSync,
  readSync,
  statfsSync
} from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { mountPoints } from '../../../fs/mounts.ts'
import type { CommandJobSpec } from '../../../model/command.ts'
import {
  type FileBlock,
  BLOCK_BYTES,
  blockSize,
  type Check,
  type FileEntry,
  type FileQueries,
  type FileQuery,
  formatStamp,
  isInstalledPath,
  type DirectoryListing,
  type EntryStamp,
  parseStamp,
  withoutMark
} from '../../../protocol/caller-files.ts'
import type { JobDirectories } from '../../../protocol/commands.ts'
import { isMachineService } from '../../runtime/observer/addresses.ts'
import { lineage, readTarget } from '../../shared/tree.ts'
import { yieldIfBusy } from '../../../util/yield.ts'
import { orUndefined } from '../../../util/fallible.ts'
import { decodeOsString, osPath } from '../../../util/os-string.ts'
import { rightsOn } from './caller-account.ts'
import { hasCredentialContent, isKeptSecret, MAX_CREDENTIAL_BYTES } from './credentials.ts'
import { MAX_OLD_VERSIONS, OldVersions } from './old-versions.ts'
import { SharingRules, type Standing } from './sharing-rules.ts'
import { hashStream } from '../../../util/stream-hash.ts'

/** A larger directory is not listed for the sake of one lookup. Those of installed programs are rarely compared. */
const MAX_LISTED = { installed: 5000, other: 1000, read: 20_000 } as const
/** The kernel's files, the system's sockets, and the cache of NVIDIA's driver. */
const OF_THE_MACHINE = /^\/(proc|sys)\/|^\/dev\/(?!shm(\/|$))|^\/run\/(systemd|dbus)\/|\/\.nv(\/|$)/
const KERNEL_FILE_SYSTEMS = new Set([0x9fa0, 0x62656572])
const TMPFS = 0x01021994
/** ext4, XFS, Btrfs, F2FS, SquashFS, overlayfs and tmpfs have no names but those that they list. */
const LISTS_ALL_NAMES = new Set([0xef53, 0x58465342, 0x9123683e, 0xf2f52010, 0x73717368, 0x794c7630, TMPFS])
/** Two writes within one tick of a file system's clock get the same time. Some count whole seconds. */
const CLOCK_TICK_MS = { fine: 20, coarse: 2000 } as const
/** By then the kernel has written a memory map's pages, and notices the next write to them. */
const WRITEBACK_MS = 600_000
const READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK
const MAX_SYNC_READ_BYTES = 128 * 1024
const [DT_UNKNOWN, DT_DIR, DT_REG, DT_LNK] = [0, 4, 8, 10]

/**
 * Answers other machines' queries about this machine's files, within the job's sharing rules. Errors start with a
 * refusal code. A worker's query is checked from the root down, so no symlink can lead it around a rule.
 */
export class FileServer {
  readonly rules: SharingRules
  readonly oldVersions = new OldVersions()
  readonly #cwd: string
  /** the client is a live process, which may write through memory maps */
  readonly #hasMemoryMaps: boolean
  readonly #projectDevice: bigint
  /** left out of listings, because a dead network mount would block this process */
  readonly #mountPoints = new Set(mountPoints())
  readonly #fileSystemTypes = new Map<number, number>()
  readonly #onCredential: (path: string) => void

  /** @param onCredential called when it serves a credential that a command requires */
  constructor(spec: CommandJobSpec, directories: JobDirectories, onCredential: (path: string) => void) {
    this.#onCredential = onCredential
    this.rules = new SharingRules(spec, directories)
    this.#cwd = spec.cwd
    this.#hasMemoryMaps = spec.persistent !== undefined
    this.#projectDevice = lstatSync(osPath(spec.cwd), { bigint: true }).dev
  }

  async answer(query: FileQuery): Promise<unknown> {
    switch (query.op) {
      case 'lookup':
        return this.#lookup(query.path)
      case 'list':
        return this.#list(query.path)
      case 'names':
        return this.#names(this.#shared(query.path))
      case 'space':
        return statfsSync(osPath(this.#standing(query.path, false).path))
      case 'check':
        return await this.#check(query)
      case 'compare':
        return (await this.#hash(query.path, query.stamp)) === query.sha256
    }
  }

  mayRead(path: string): boolean {
    return orUndefined(() => this.#shared(path)) !== undefined
  }

  /** Whether a path still has the version that a worker has seen. */
  isCurrent(path: string, stamp: EntryStamp): boolean {
    return withoutMark(orUndefined(() => this.#lookup(path))?.[0] ?? '') === withoutMark(stamp)
  }

  async read(block: FileBlock, isPrefetch = false): Promise<Buffer> {
    const { path, stamp, index } = block
    // from another offset, a key would not be recognized
    if (!Number.isSafeInteger(index) || index < 0) throw withheld(path)
    const old = this.oldVersions.get(path, stamp)
    const { isBasefile, isCredential, isRequired, isNamed } = old?.standing ?? this.#shared(path)
    const bytes = this.#readOld(block) ?? (await this.#readCurrent(block))
    const { size, mode } = parseStamp(stamp)
    const isExamined = !isInstalledPath(path) && size <= MAX_CREDENTIAL_BYTES
    const isSecret = (): boolean =>
      hasCredentialContent(path, bytes) || (!isNamed && isKeptSecret(path, Number(mode), this.#cwd))
    if (!isBasefile && (isCredential || (isExamined && isSecret()))) {
      if (!isRequired) throw withheld(path)
      if (isPrefetch) throw new Error(`NO_PREFETCH: ${path}`)
      this.#onCredential(path)
    }
    return bytes
  }

  /** Keeps the current versions of these files readable after they have changed. */
  retain(paths: readonly string[]): void {
    let bytes = 0
    for (const path of paths.slice(0, MAX_OLD_VERSIONS.count))
      // A file that is withheld, unreadable or changing could not have been served either.
      if (bytes < MAX_OLD_VERSIONS.allBytes) bytes += orUndefined(() => this.#retain(path)) ?? 0
  }

  /** Returns how many bytes it has read. */
  #retain(path: string): number {
    const stats = lstat(path)
    if (stats?.isFile() !== true || stats.size > MAX_OLD_VERSIONS.eachBytes) return 0
    const stamp = this.#stampOf(stats, '')
    if (this.oldVersions.get(path, stamp) !== undefined || this.#canChangeUnnoticed(path, stats)) return 0
    const standing = this.#shared(path)
    const fd = openSync(osPath(path), READ_FLAGS)
    try {
      const content = readFileSync(fd)
      this.#verify(fd, { path, stamp })
      this.oldVersions.add(stamp, { standing, content })
      return content.length
    } finally {
      closeSync(fd)
    }
  }

  #readOld({ path, stamp, index }: FileBlock): Buffer | undefined {
    return this.oldVersions.get(path, stamp)?.content.subarray(index * BLOCK_BYTES, (index + 1) * BLOCK_BYTES)
  }

  async #readCurrent(block: FileBlock): Promise<Buffer> {
    const { path, stamp, index } = block
    const fd = openSync(osPath(path), READ_FLAGS)
    try {
      const before = this.#verify(fd, block)
      const mayBeMapped = this.#hasMemoryMaps && !isInstalledPath(path) && ageMs(before) < WRITEBACK_MS
      // A write to a page that is already dirty changes no time. After this, each write does.
      if (mayBeMapped) await promisify(fdatasync)(fd).catch(() => undefined)
      const bytes = Buffer.allocUnsafe(blockSize(block))
      const count = await readAt(fd, bytes, index * BLOCK_BYTES)
      // The job may have changed the file meanwhile.
      const old = this.#readOld(block)
      if (old !== undefined) return old
      this.#verify(fd, { path, stamp })
      return bytes.subarray(0, count)
    } finally {
      closeSync(fd)
    }
  }

  #verify(fd: number, { path, stamp }: Omit<FileBlock, 'index'>): BigIntStats {
    const stats = fstatSync(fd, { bigint: true })
    if (stats.isFile() && withoutMark(this.#stampOf(stats, '')) === withoutMark(stamp)) return stats
    throw new Error(`ESTALE: ${path} has changed`)
  }

  async #hash(path: string, stamp: EntryStamp): Promise<string> {
    return await hashStream(async add => {
      for (let index = 0; blockSize({ path, stamp, index }) > 0; index++) {
        await add(await this.read({ path, stamp, index }))
        await yieldIfBusy()
      }
    })
  }

  #lookup(path: string): FileEntry | null {
    if (!isCanonical(path)) throw withheld(path)
    const parent = this.#standing(dirname(path), true)
    const stats = isOfTheMachine(path) ? undefined : lstat(path)
    if (stats === undefined) return null
    const standing = path === '/' ? parent : this.rules.standingOf(parent, basename(path), Number(stats.mode))
    if (parent.isWithheld && standing.isWithheld && path !== '/' && !this.rules.isOnTheWay(path)) throw withheld(path)
    return this.#entry(standing, stats)
  }

  #list(path: string): DirectoryListing | null {
    const directory = this.#standing(path, true)
    const found = directory.isWithheld ? undefined : orUndefined(() => this.#readDirectory(directory))
    if (found === undefined || found.length > MAX_LISTED[isInstalledPath(path) ? 'installed' : 'other']) return null
    const names = this.#withEntries(directory, found)
    const digest = createHash('sha256').update(JSON.stringify(names)).digest('base64url').slice(0, 22)
    // Python looks for many absent modules, which are not worth a request each.
    const isComplete = isInstalledPath(path) || LISTS_ALL_NAMES.has(statfsSync(osPath(path)).type)
    return { digest, names, isPartial: isComplete ? undefined : true }
  }

  #names(directory: Standing): DirectoryListing['names'] {
    const found = this.#readDirectory(directory)
    return found.length > MAX_LISTED.read ? found : this.#withEntries(directory, found)
  }

  #withEntries(directory: Standing, found: DirectoryListing['names']): DirectoryListing['names'] {
    const { path } = directory
    const entryOf = (name: string): FileEntry | undefined => {
      const stats = this.#mountPoints.has(join(path, name)) ? undefined : lstat(join(path, name))
      return stats && this.#entry(this.rules.standingOf(directory, name, Number(stats.mode)), stats)
    }
    return found.map(([name, type]): DirectoryListing['names'][number] => {
      const entry = orUndefined(() => entryOf(name))
      return entry === undefined ? [name, type] : [name, type, entry]
    })
  }

  async #check({ stamps, digests }: Check): Promise<ReturnType<FileQueries['check']>> {
    const entries: [string, FileEntry | null][] = []
    const listings: [string, DirectoryListing | null][] = []
    for (const [path, stamp] of stamps) {
      const entry = orUndefined(() => this.#lookup(path)) ?? null
      if (entry?.[0] !== stamp) entries.push([path, entry])
      await yieldIfBusy()
    }
    for (const [path, digest] of digests) {
      const listing = orUndefined(() => this.#list(path)) ?? null
      if (listing?.digest !== digest) listings.push([path, listing])
      await yieldIfBusy()
    }
    return { entries, listings }
  }

  #readDirectory({ path }: Standing): [name: string, type: number][] {
    const found = readdirSync(osPath(path), { encoding: 'buffer', withFileTypes: true })
    return found
      .map((entry): [string, number] => [decodeOsString(entry.name), typeOf(entry)])
      .filter(([name]) => !isOfTheMachine(join(path, name)))
  }

  #shared(path: string): Standing {
    const standing = this.#standing(path, false)
    if (standing.isWithheld) throw withheld(path)
    return standing
  }

  #standing(path: string, isDirectory: boolean): Standing {
    if (path === '/') return this.rules.root
    if (!isCanonical(path)) throw withheld(path)
    let standing = this.rules.root
    for (const step of lineage(path)) {
      if (isOfTheMachine(step)) throw withheld(path)
      const { mode, dev } = lstatSync(osPath(step))
      const type = mode & constants.S_IFMT
      if (isDirectory || step !== path ? type !== constants.S_IFDIR : type === constants.S_IFLNK)
        throw new Error(`ESTALE: ${step} has changed`)
      if (KERNEL_FILE_SYSTEMS.has(this.#fileSystemType(step, dev)) && standing.path !== '/') throw withheld(step)
      standing = this.rules.standingOf(standing, basename(step), mode)
    }
    return standing
  }

  #entry({ path, isWithheld }: Standing, stats: BigIntStats): FileEntry {
    const mark = this.#canChangeUnnoticed(path, stats) ? randomUUID().slice(0, 8) : isWithheld ? 'withheld' : ''
    const stamp = this.#stampOf(stats, mark)
    if (!stats.isSymbolicLink()) return [stamp, null, Number(stats.blocks), rightsOn(path, stats)]
    return !isWithheld || this.rules.isOnTheWay(path) ? [stamp, readTarget(path)] : [stamp]
  }

  /** Other machines see one file system, in which inode numbers must not repeat. An overlay needs the top bits. */
  #stampOf({ dev, ino, mode, size, nlink, mtimeNs, ctimeNs }: BigIntStats, mark: string): EntryStamp {
    const device = (dev ^ this.#projectDevice) % 4093n
    return formatStamp({ ino: ino ^ (device << 48n), mode, size, nlink, mtimeNs, ctimeNs }, mark)
  }

  #canChangeUnnoticed(path: string, stats: BigIntStats): boolean {
    if (this.#hasMemoryMaps && stats.isFile() && this.#fileSystemType(path, Number(stats.dev)) === TMPFS) return true
    return Math.abs(ageMs(stats)) < CLOCK_TICK_MS[stats.ctimeNs % 1_000_000_000n === 0n ? 'coarse' : 'fine']
  }

  #fileSystemType(path: string, dev: number): number {
    const type = this.#fileSystemTypes.getOrInsertComputed(dev, () => statfsSync(osPath(path)).type)
    return type
  }
}

/** For a small file, the thread pool costs more than the read. */
async function readAt(fd: number, bytes: Buffer, position: number): Promise<number> {
  if (bytes.length <= MAX_SYNC_READ_BYTES) return readSync(fd, bytes, 0, bytes.length, position)
  return (await promisify(read)(fd, bytes, 0, bytes.length, position)).bytesRead
}

/** The rules compare names, so a path must have only one spelling. */
function isCanonical(path: string): boolean {
  const bytes = osPath(path)
  return path === resolve('/', path) && (typeof bytes === 'string' || decodeOsString(bytes) === path)
}

/** Such a path looks absent, so that a library which probes for it goes on without it. */
function isOfTheMachine(path: string): boolean {
  return OF_THE_MACHINE.test(path) || isMachineService(`${path}/`)
}

function withheld(path: string): Error {
  return new Error(`WITHHELD: ${path}`)
}

function lstat(path: string): BigIntStats | undefined {
  return lstatSync(osPath(path), { bigint: true, throwIfNoEntry: false })
}

function ageMs({ ctimeMs }: BigIntStats): number {
  return Date.now() - Number(ctimeMs)
}

function typeOf(entry: Dirent<Buffer>): number {
  if (entry.isFile()) return DT_REG
  if (entry.isDirectory()) return DT_DIR
  return entry.isSymbolicLink() ? DT_LNK : DT_UNKNOWN
}
