import { execFile } from 'node:child_process'
import { constants, existsSync, fstatSync, readFileSync, type Stats, statSync } from 'node:fs'
import {
  access,
  type FileHandle,
  lstat,
  mkdir,
  open,
  readFile,
  readlink,
  realpath,
  stat,
  statfs
} from 'node:fs/promises'
import { userInfo } from 'node:os'
import { basename, dirname, isAbsolute, join, resolve, sep } from 'node:path'
import { promisify } from 'node:util'
import { NightshiftError } from '../model/errors.ts'
import { closedMounts } from './mounts.ts'

// Other users of the machine can swap what is theirs, or in a folder that they may write to, for a link at any time:
// between a look at it and its use, too. They can also move the current folder, if it is in one of theirs, and so
// change where ".." leads. Checks go by the path that it had, so what was checked must be used by that path.

/** As many as the kernel follows. */
const MOST_LINKS = 40
const [READ, ENTER] = [4, 1]
export const [STICKY, GROUP_WRITES, ALL_WRITE] = [0o1000, 0o20, 0o2]
/** The id of a user or group that is not known. */
const UNKNOWN = -1
const ANYBODY: Rights = { uid: UNKNOWN, gid: UNKNOWN, mode: 0 }
/** Those whom an ACL lets write. */
const LISTED_USERS: Rights = { ...ANYBODY }
/** The type of the file system at /proc. */
const PROC = 0x9fa0
/** Opens a folder that may not be listed, too. Node has no name for it. */
const O_PATH = 0o10000000
/** How a shell names its pipes, to which no way leads that could be checked. */
export const OF_SHELL = /^\/(dev|proc\/self)\/(std(in|out|err)|fd\/\d+)$/
/** Only those of the system: one that is elsewhere may have come in the archive of a stranger. */
export const DEVICE = /^\/dev\/(pts\/)?[^/]+$/

export type Rights = Pick<Stats, 'uid' | 'gid' | 'mode'>

/**
 * Checks the way to a file or folder that is there, before files are written or removed.
 * @throws NS_E_PATH_UNSAFE where another user was first in a shared folder, unless this process works in theirs
 */
export async function checkOwner(path: string): Promise<void> {
  await checkPassed((await wayAlong(resolve(path))).passed)
}

/** The first thing on the way to a file or folder by which another user can change it, or put another in its place. */
export async function openToOthers(place: string): Promise<string | undefined> {
  const { passed, end } = await wayAlong(resolve(place))
  // they cannot replace what is in it, but add to it
  return passed[0]?.theirs ?? (isShared(await stat(end)) ? end : await openByAccessList(end))
}

/** Whether nothing tells where a path has led before: it cannot be followed, or passes /proc or something of others. */
export async function mayHaveLedElsewhere(path: string): Promise<boolean> {
  const way = await wayAlong(path).catch(() => undefined)
  return way === undefined || way.passed.length > 0 || (await openByAccessList(way.end)) !== undefined
}

/**
 * The nearest folder on a real path that `setfacl` has opened for writing. Linux shows that as a right of the group,
 * also of one that has no other user. Node cannot read such lists, and `ls` marks them with a plus.
 */
async function openByAccessList(place: string): Promise<string | undefined> {
  if (process.platform !== 'linux') return undefined
  for (let at = place; at !== sep; at = dirname(at)) {
    const info = await stat(at)
    if (!info.isDirectory() || (info.mode & (STICKY | GROUP_WRITES)) !== GROUP_WRITES) continue
    if (await hasAccessList(at, info)) return at
  }
  return undefined
}

/** By folder, as all files of a result may pass it. A new list changes the folder's time. */
const accessLists = new Map<string, { readonly stamp: string; readonly isThere: boolean }>()

export async function hasAccessList(folder: string, { ino, ctimeMs }: Stats): Promise<boolean> {
  const [known, stamp] = [accessLists.get(folder), `${ino} ${ctimeMs}`]
  if (known?.stamp === stamp) return known.isThere
  const listed = await promisify(execFile)('ls', ['-ldn', folder], { cwd: sep }).catch(() => undefined)
  const isThere = /^.{10}\+/.test(listed?.stdout ?? '')
  if (listed !== undefined) accessLists.set(folder, { stamp, isThere })
  return isThere
}

/**
 * Whether a folder is missing in a shared one, where another user can make it at any time.
 * @throws as `checkOwner`, for the part of the way that is there
 */
export async function isFreeForAll(path: string): Promise<boolean> {
  const { passed, end, isCut } = await wayAlong(resolve(path), { mayBeCut: true })
  await checkPassed(passed)
  if (isCut !== true || !isShared(await stat(end))) return false
  // no user makes it on a read-only disk, as /tmp is in some containers
  const isReadOnly = (error: NodeJS.ErrnoException): boolean => error.code === 'EROFS'
  return !(await access(end, constants.W_OK).then(() => false, isReadOnly))
}

async function checkPassed(passed: readonly Passed[]): Promise<void> {
  for (const { theirs, owner } of passed) {
    if (owner.uid === UNKNOWN || !isShared(await stat(dirname(theirs)))) continue
    // now and at the start: they can move the current folder into theirs, or make one of its name once it is removed
    if (folderContains(theirs, await realpath('.').catch(() => '')) && folderContains(theirs, process.cwd())) continue
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${theirs} belongs to another user`, {
      remedy: 'choose another folder'
    })
  }
}

/** Whether a folder is like /tmp, where all users, or those of a group, make theirs. */
export function isShared({ mode }: Stats): boolean {
  return (mode & STICKY) !== 0 && (mode & (GROUP_WRITES | ALL_WRITE)) !== 0
}

/**
 * The text of a file that a node or a command obeys.
 * @throws as `checkOwner`, and ENOENT without the file
 */
export async function obeyedText(path: string): Promise<string> {
  // in this order: another user can take their folder away once it is read, but not that of this one
  await checkOwner(path)
  return await readFile(resolve(path), 'utf8')
}

/**
 * Opens a file for an app or a job.
 * @throws NS_E_PATH_UNSAFE where another user has led its name to a file that is not for them
 */
export async function openChecked(named: string): Promise<FileHandle> {
  const path = fromRoot(named)
  const file = await openNoPipe(path)
  try {
    const place = await placeOf(file, path)
    if (place === path || OF_SHELL.test(path)) return file
    await checkWay(named, place, [{ hostPath: place, rights: await file.stat() }])
    return file
  } catch (error) {
    await file.close()
    throw error
  }
}

/**
 * Waits for no pipe of another user: they can swap their file for one, and not even Ctrl-C ends that wait. Nor does it
 * open a device that root has unpacked, which may be a whole disk.
 */
export async function openNoPipe(path: string, flags = constants.O_RDONLY): Promise<FileHandle> {
  if (OF_SHELL.test(path)) return await open(path, flags)
  const info = await stat(path).catch(() => undefined)
  const isDevice =
    process.platform !== 'win32' && (info?.isBlockDevice() === true || info?.isCharacterDevice() === true)
  if (isDevice && !DEVICE.test(await realpath(path)))
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} is a device`, { remedy: 'remove it, or name that in /dev' })
  if (info?.isFile() === false && [0, process.getuid?.()].includes(info.uid)) return await open(path, flags)
  const file = await open(path, flags | constants.O_NONBLOCK)
  if (!(await file.stat()).isFIFO()) return file
  await file.close()
  throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} is a pipe of another user`, {
    remedy: 'if you mean it, let your shell open it, as in <(cat PIPE)'
  })
}

/** The bytes of such a file, from `start` to `end`, both included. */
export async function* fileBytes(
  path: string,
  options: { readonly start?: number; readonly end?: number; readonly highWaterMark?: number } = {}
): AsyncGenerator<Uint8Array> {
  const file = await openChecked(path)
  try {
    yield* file.createReadStream({ ...options, autoClose: false })
  } finally {
    await file.close()
  }
}

/** The text of such a file. */
export async function fileText(path: string): Promise<string> {
  const file = await openChecked(path)
  return await file.readFile('utf8').finally(async () => await file.close())
}

/** The text of a file that this user wrote; undefined for that of another. */
export async function ownText(path: string): Promise<string | undefined> {
  const file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK)
  try {
    const { uid } = await file.stat()
    return uid === (process.getuid?.() ?? uid) ? await file.readFile('utf8') : undefined
  } finally {
    await file.close()
  }
}

/**
 * To be called before files are read at the place that a name has led to.
 * @throws NS_E_PATH_UNSAFE where another user has led it there, and one is this user's or closed to that one
 */
export async function checkWay(
  named: string,
  place: string,
  files: readonly { readonly hostPath: string; readonly rights: Rights }[]
): Promise<void> {
  for (const passed of await plantedAlong(named, place)) {
    const owner = (await mayBeInGroup(passed.owner)) ? passed.owner : { ...passed.owner, gid: UNKNOWN }
    let isOpen = files.every(({ rights }) => rights.uid !== process.getuid?.() && allows(rights, owner, READ))
    const folders = new Set(files.map(({ hostPath }) => dirname(hostPath)))
    const closed = await closedMounts()
    for (const folder of folders) {
      // a link within such a mount is none of a user here
      if (closed.has(folder)) isOpen &&= passed.owner !== ANYBODY && folderContains(folder, passed.theirs)
      isOpen &&= allows(await stat(folder), owner, ENTER)
      folders.add(dirname(folder))
    }
    if (!isOpen) throw ledAway(named, place)
  }
}

/**
 * Gives `use` a name for a file that stays in the folder where it is now, whatever another user does on the way there.
 * @throws NS_E_PATH_UNSAFE where they have led the way elsewhere
 */
export async function withHeldFolder<T>(file: string, use: (file: string) => Promise<T>): Promise<T> {
  const path = resolve(file)
  const named = dirname(path)
  // also where the way looks like this user's alone: modes do not show all who may write
  if (process.platform !== 'linux' || !existsSync('/proc/self/fd')) return await use(path)
  const folder = await open(named, constants.O_DIRECTORY | O_PATH)
  const held = `/proc/self/fd/${folder.fd}/`
  try {
    const place = await placeOf(folder, named)
    if (place !== named && (await plantedAlong(named, place)).length > 0) throw ledAway(named, place)
    return await use(held + basename(path))
  } catch (error) {
    if (error instanceof Error && error.message.includes(held))
      error.message = error.message.split(held).join(join(named, sep))
    throw error
  } finally {
    await folder.close()
  }
}

/**
 * Makes a folder and those above it, but none where another user leads: even an empty one can stop logins.
 * @throws as `withHeldFolder`
 */
export async function makeFolders(named: string): Promise<void> {
  const path = resolve(named)
  if ((await stat(path).catch(() => undefined))?.isDirectory() === true) return
  const missing = [path]
  for (let above = dirname(path); !existsSync(above); above = dirname(above)) missing.push(above)
  for (const next of missing.reverse()) await withHeldFolder(next, async held => await mkdir(held, { recursive: true }))
}

/** The real path of what was opened by a name. Only Linux tells; elsewhere it is where the name leads now. */
async function placeOf(file: FileHandle, named: string): Promise<string> {
  const place = await readlink(`/proc/self/fd/${file.fd}`).catch(() => undefined)
  if (place === undefined) return await realpath(named)
  // by /proc/PID/root a link leads among the mounts of another user, where they give any folder any path
  if (OF_SHELL.test(named) || isMountedHere(file)) return place
  const { passed, end } = await wayAlong(resolve(named))
  if (passed.length === 0 && (await openByAccessList(end)) === undefined) return place
  throw ledAway(named, 'the mounts of another process')
}

/** Each with its device, as the number of a mount is used again. */
const ownMounts = new Set<string>()

function isMountedHere({ fd }: FileHandle): boolean {
  const info = `/proc/self/fdinfo/${fd}`
  const id = existsSync(info) ? /^mnt_id:\s*(\d+)$/m.exec(readFileSync(info, 'utf8'))?.[1] : undefined
  if (id === undefined) return true
  const mount = `${id} ${fstatSync(fd).dev}`
  if (!ownMounts.has(mount) && !`\n${readFileSync('/proc/self/mountinfo', 'utf8')}`.includes(`\n${id} `)) return false
  ownMounts.add(mount)
  return true
}

function ledAway(named: string, place: string): NightshiftError {
  const way = "another user's folder or link, or of /proc"
  return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${place} by way of ${way}`, {
    remedy: 'name that place itself, if you mean it'
  })
}

/** By user. One whom the system does not know has none: many users can act under such ids, for their containers. */
const groupsOf = new Map<number, readonly number[]>()

/** A drop box gives its group to all that is made in it, also by users who are not in that group. */
async function mayBeInGroup({ uid, gid }: Rights): Promise<boolean> {
  if (uid === UNKNOWN) return true
  if (!groupsOf.has(uid)) {
    // it asks a directory service too, which /etc/group does not show
    const told = await promisify(execFile)('id', ['-G', String(uid)], { cwd: sep }).catch(() => undefined)
    groupsOf.set(uid, told?.stdout.split(' ').map(Number) ?? [])
  }
  return groupsOf.get(uid)?.includes(gid) === true
}

/** Whether the owner of something has a right to a file or folder. A mode like 705 shuts out a group they may be in. */
function allows({ uid, gid, mode }: Rights, owner: Rights, right: number): boolean {
  return uid === owner.uid || ((gid === owner.gid ? mode >> 3 : mode & (mode >> 3)) & right) !== 0
}

/**
 * Whether the way along a name passes something of another user, and then leaves it. A link of /proc counts as that.
 * @param place the real path at which the name was found; it may lead elsewhere by now
 */
export async function isLedAway(named: string, place: string): Promise<boolean> {
  return (await leadingAway(named, place)).length > 0
}

interface Passed {
  readonly theirs: string
  readonly owner: Rights
}

/** The name of a folder without "..", which leads elsewhere behind a link, and once the current folder is moved. */
export function withoutWayUp(named: string): string {
  return named.split(/[/\\]/).includes('..') ? resolve(named) : named
}

function fromRoot(named: string): string {
  if (isAbsolute(named)) return named
  // ".." goes up from where a link has led, so only those at the start can be resolved
  const [up = ''] = /^(\.\.?(\/|$))*/.exec(named) ?? []
  return join(resolve(up), sep) + named.slice(up.length)
}

/**
 * Of what leads a path away, the entries that another user has put into a directory like /tmp. Whoever else may write
 * along a path that the user typed is trusted.
 */
async function plantedAlong(named: string, place: string): Promise<readonly Passed[]> {
  return (await leadingAway(named, place)).filter(
    ({ theirs, owner }) =>
      // ANYBODY: the path changed while it was in use, or passes /proc
      owner === ANYBODY || (owner.uid !== UNKNOWN && isShared(statSync(dirname(theirs))))
  )
}

async function leadingAway(named: string, place: string): Promise<readonly Passed[]> {
  const { passed, end } = await wayAlong(fromRoot(named))
  // they have put something else in the place of their link by now; some disks know no case
  if (process.platform === 'linux' && end.toLowerCase() !== place.toLowerCase())
    return [{ theirs: end, owner: ANYBODY }]
  return passed.filter(({ theirs }) => !folderContains(theirs, place))
}

interface Way {
  /** what other users can change */
  readonly passed: readonly Passed[]
  /** the real places of the links that it follows */
  readonly links: readonly string[]
  readonly end: string
  /** it ends before a name that is not there, or cannot be looked at */
  readonly isCut?: true
}

/** The way of the system along an absolute path. */
export async function wayAlong(path: string, { mayBeCut = false } = {}): Promise<Way> {
  if (process.platform === 'win32') return { passed: [], links: [], end: path }
  const passed: Passed[] = []
  const names = path.split(sep)
  let at: string = sep
  const links: string[] = []
  for (let name = names.shift(); name !== undefined; name = names.shift()) {
    if (name === '') continue
    const next = join(at, name)
    const info = mayBeCut ? await lstat(next).catch(() => undefined) : await lstat(next)
    if (info === undefined) return { passed, links, end: at, isCut: true }
    const owner = otherOwner(info)
    if (owner !== undefined) passed.push({ theirs: next, owner })
    if (info.isSymbolicLink()) {
      if (links.push(next) > MOST_LINKS) throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} has links without end`)
      // such a link leads elsewhere for each process, and from one moment to the next, whatever its text says
      if ((await statfs(at)).type === PROC) passed.push({ theirs: next, owner: ANYBODY })
      // a link of this user's may have come with what they committed, and they can move it
      const listed = owner === undefined ? await openByAccessList(at) : undefined
      if (listed !== undefined) passed.push({ theirs: listed, owner: LISTED_USERS })
      const target = await readlink(next)
      // bytes that are no UTF-8 are read as this sign: the system would go one way, and all checks another
      if ((next + target).includes('\uFFFD'))
        throw new NightshiftError('NS_E_PATH_UNSAFE', `the link ${next} has a name on its way that is no UTF-8`, {
          remedy: 'rename what has the sign \uFFFD in its name, or name the place itself'
        })
      names.unshift(...target.split(sep))
      if (isAbsolute(target)) at = sep
    } else at = next
  }
  return { passed, links, end: at }
}

/** Who can change something, beside this user and root. In a sticky folder each can change only their own. */
function otherOwner(info: Stats): Rights | undefined {
  const { uid, gid, mode } = info
  if (uid !== 0 && uid !== process.getuid?.()) return info
  if (!info.isDirectory() || (mode & STICKY) !== 0) return undefined
  if ((mode & ALL_WRITE) !== 0) return { uid: UNKNOWN, gid: UNKNOWN, mode }
  return (mode & GROUP_WRITES) !== 0 && !isOwnGroup(gid) ? { uid: UNKNOWN, gid, mode } : undefined
}

/** Many systems give each user a group of the same number or name, and let it write to all that the user makes. */
export function isOwnGroup(gid: number): boolean {
  if (gid === 0 || (gid === process.getgid?.() && gid === process.getuid?.())) return true
  try {
    // not that of the process, which is another one after "newgrp docker"
    const user = userInfo()
    if (gid !== user.gid) return false
    return gid === user.uid || `\n${readFileSync('/etc/group', 'utf8')}`.includes(`\n${user.username}:x:${gid}:`)
  } catch {
    return false
  }
}

/** Whether a place is this folder or below it. Both are real paths. */
export function folderContains(folder: string, place: string): boolean {
  return (place + sep).startsWith(join(folder, sep))
}
