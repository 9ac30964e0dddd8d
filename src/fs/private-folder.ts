import { existsSync, type Stats } from 'node:fs'
import { access, chmod, constants, lstat, mkdir, readdir, stat } from 'node:fs/promises'
import { homedir, tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { cacheFolder, privateFolders } from '../util/paths.ts'
import { containsPath } from './entries.ts'
import {
  checkOwner,
  checkStatePath,
  hasOtherOwner,
  isSharedDirectory,
  isTeamPath,
  TEAM_FOLDERS,
  tracePath
} from './ownership.ts'

/**
 * Makes a folder that only this user can enter. One that was there before is closed to others, together with all that
 * is in it.
 * @throws NS_E_CONFIG when it or something in it belongs to another user, who could change what is in it;
 * NS_E_PATH_UNSAFE where others could put another in its place
 */
export async function privateFolder(path: string): Promise<void> {
  // first, as their link could have any folder of this user closed
  checkStatePath(dirname(resolve(path)))
  await mkdir(path, { recursive: true, mode: 0o700 })
  if (process.platform === 'win32') return
  await checkOwnFolder(path)
  await closeToOthers(path)
  checkStatePath(path)
}

async function closeToOthers(path: string): Promise<void> {
  const { mode } = await stat(path)
  if ((mode & 0o077) === 0) return
  await chmod(path, 0o700).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `the folder ${path} cannot be closed to other users`, {
      remedy: 'choose a folder on a disk that knows the permissions of files',
      cause
    })
  })
  // not earlier, or they could add it meanwhile
  const theirs = (mode & 0o022) === 0 ? undefined : await entryOfOthers(path)
  if (theirs === undefined) return
  // or the next call would take it
  await chmod(path, mode)
  throw new NightshiftError('NS_E_CONFIG', `${theirs} belongs to another user`, {
    remedy: 'choose a folder that is new, or one in which only you have written'
  })
}

/**
 * For the real path of a program that starts by itself from now on.
 * @throws NS_E_PATH_UNSAFE below a folder like /tmp: once that is emptied, any user can put theirs under this name
 */
export async function checkLasting(program: string): Promise<void> {
  for (let at = dirname(program); at !== dirname(at); at = dirname(at)) {
    const info = await stat(at)
    // the store of Nix is shared with a group
    if (!isSharedDirectory(at) || (info.mode & 0o002) === 0 || isTeamPath(at)) continue
    throw new NightshiftError('NS_E_PATH_UNSAFE', `once ${at} is emptied, any user could make ${program} again`, {
      remedy: `install it in another folder, or trust all users with ${TEAM_FOLDERS}=${at}`
    })
  }
}

/** Settings of another user would be followed, and a database in their folder be theirs to read. */
async function entryOfOthers(folder: string): Promise<string | undefined> {
  for (const name of await readdir(folder)) {
    const uid = (await lstat(join(folder, name)).catch(() => undefined))?.uid ?? 0
    if (uid !== 0 && uid !== process.getuid?.()) return join(folder, name)
  }
  return undefined
}

/** @throws NS_E_CONFIG when the folder of a node is missing or belongs to another user, and as `checkOwner` */
export async function checkOwnFolder(path: string): Promise<void> {
  const { uid } = await stat(path).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `there is no folder ${path} that you may read`, {
      remedy: 'name the folder of a node with --data',
      cause
    })
  })
  if (uid !== (process.getuid?.() ?? uid))
    throw new NightshiftError('NS_E_CONFIG', `the folder ${path} belongs to another user`, {
      remedy: 'run the command as that user, choose another folder, or make it yours with "chown"'
    })
  checkOwner(path)
}

/**
 * Commands run programs of the cache, and believe the addresses in the other folders. All can be moved to /tmp.
 * @throws NS_E_PATH_UNSAFE where another user was first there, or could still be
 */
export async function claimOwnFolders(): Promise<void> {
  for (const folder of [...privateFolders(), cacheFolder()]) {
    checkStatePath(folder)
    // A command that needs the directory reports why it cannot be created.
    if (!containsPath(homedir(), resolve(folder)) || isSharedDirectory(tracePath(folder).end))
      await mkdir(folder, { recursive: true, mode: 0o700 }).catch(() => undefined)
    await checkStateDirectory(folder)
  }
}

/**
 * Has this process, and the programs that it starts, keep temporary files in the cache where `TMPDIR` is not like /tmp.
 * In a world-writable folder, or in one of their own, others can swap a new folder for theirs: files would be written where
 * their links lead, and Node's `rm` would empty the folders there.
 */
export async function claimTemporaryFolder(): Promise<void> {
  if (isSafeTemporaryDirectory(resolve(tmpdir()))) return
  const own = join(cacheFolder(), 'tmp')
  // a command that needs it says why it cannot be made
  await mkdir(own, { recursive: true, mode: 0o700 }).catch(() => undefined)
  process.env['TMPDIR'] = own
}

/** `checkStatePath` that also refuses a directory like /tmp itself, and a name there that anyone could still take. */
export async function checkStateDirectory(path: string): Promise<void> {
  const { end } = tracePath(resolve(path))
  checkStatePath(path)
  if (!isSharedDirectory(end)) return
  // Some containers have a read-only /tmp.
  const isReadOnly = (error: NodeJS.ErrnoException): boolean => error.code === 'EROFS'
  if (await access(end, constants.W_OK).then(() => false, isReadOnly)) return
  throw new NightshiftError('NS_E_PATH_UNSAFE', `other users could create ${path} or add files to it`, {
    remedy: `create a directory of your own, such as ${join(end, 'nightshift')}, and use that`
  })
}

function isSafeTemporaryDirectory(path: string): boolean {
  if (isTeamPath(path)) return true
  const isOpen = ({ mode }: Stats): boolean => (mode & 0o1002) === 0o002
  const { entries } = tracePath(path)
  return existsSync(path) && !entries.some(({ info }) => hasOtherOwner(info) || (info.isDirectory() && isOpen(info)))
}
