import { existsSync, type Stats } from 'node:fs'
import { access, chmod, constants, lstat, readdir, stat } from 'node:fs/promises'
import { homedir, tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { orUndefined } from '../util/fallible.ts'
import { cacheDirectory, privateDirectories } from '../util/paths.ts'
import { containsPath } from './entries.ts'
import { makeDirectories } from './make-directories.ts'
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
 * Creates a directory with mode 0700, or restricts an existing one.
 * @throws NS_E_CONFIG if another user owns it or one of its entries; NS_E_PATH_UNSAFE if others could replace it
 */
export async function ensurePrivateDirectory(path: string): Promise<void> {
  // Check first: another user's symlink could redirect the chmod to any of our directories.
  checkStatePath(dirname(resolve(path)))
  makeDirectories(path, 0o700)
  if (process.platform === 'win32') return
  await checkOwnDirectory(path)
  await restrictToOwner(path)
  checkStatePath(path)
}

async function restrictToOwner(path: string): Promise<void> {
  const { mode } = await stat(path)
  if ((mode & 0o077) === 0) return
  await chmod(path, 0o700).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `the directory ${path} cannot be closed to other users`, {
      remedy: 'choose a directory on a file system that supports permissions',
      cause
    })
  })
  // Scan after the chmod, so that nobody can add an entry in between.
  const theirs = (mode & 0o022) === 0 ? undefined : await findForeignEntry(path)
  if (theirs === undefined) return
  // Restore the mode, or the next call would accept the directory.
  await chmod(path, mode)
  throw new NightshiftError('NS_E_CONFIG', `${theirs} belongs to another user`, {
    remedy: 'choose a new directory, or one that only you have written to'
  })
}

/**
 * Checks the real path of a program that is being registered to start automatically.
 * @throws NS_E_PATH_UNSAFE below a directory like /tmp, where any user can take the name after a cleanup
 */
export async function checkPersistentProgramPath(program: string): Promise<void> {
  for (let at = dirname(program); at !== dirname(at); at = dirname(at)) {
    const info = await stat(at)
    // The Nix store is sticky but only group-writable.
    if (!isSharedDirectory(at) || (info.mode & 0o002) === 0 || isTeamPath(at)) continue
    throw new NightshiftError('NS_E_PATH_UNSAFE', `once ${at} is emptied, any user could make ${program} again`, {
      remedy: `install it in another directory, or trust all users with ${TEAM_FOLDERS}=${at}`
    })
  }
}

/** Finds an entry owned by another user, who could inject settings or read a database through it. */
async function findForeignEntry(dir: string): Promise<string | undefined> {
  for (const name of await readdir(dir)) {
    const uid = (await lstat(join(dir, name)).catch(() => undefined))?.uid ?? 0
    if (uid !== 0 && uid !== process.getuid?.()) return join(dir, name)
  }
  return undefined
}

/** @throws NS_E_CONFIG if the data directory is missing or owned by another user, and as `checkOwner` */
export async function checkOwnDirectory(path: string): Promise<void> {
  const { uid } = await stat(path).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `there is no directory ${path} that you may read`, {
      remedy: 'name the directory of a node with --data',
      cause
    })
  })
  if (uid !== (process.getuid?.() ?? uid))
    throw new NightshiftError('NS_E_CONFIG', `the directory ${path} belongs to another user`, {
      remedy: 'run the command as that user, choose another directory, or make it yours with "chown"'
    })
  checkOwner(path)
}

/**
 * Claims the cache and state directories, which may be configured to be in /tmp. Commands execute cached programs and
 * trust stored addresses.
 * @throws NS_E_PATH_UNSAFE if another user has squatted one, or still could
 */
export async function claimStateDirectories(): Promise<void> {
  for (const dir of [...privateDirectories(), cacheDirectory()]) {
    checkStatePath(dir)
    // A command that needs the directory reports why it cannot be created.
    if (!containsPath(homedir(), resolve(dir)) || isSharedDirectory(tracePath(dir).end))
      orUndefined(() => makeDirectories(dir, 0o700))
    await checkStateDirectory(dir)
  }
}

/**
 * Points an unsafe `TMPDIR` at the cache, for this process and its children. If it is world-writable without the
 * sticky bit, or has another owner, others can swap a new directory for a symlink and redirect our writes and deletes.
 */
export async function claimTempDirectory(): Promise<void> {
  if (isSafeTemporaryDirectory(resolve(tmpdir()))) return
  const own = join(cacheDirectory(), 'tmp')
  // A command that needs the directory reports why it cannot be created.
  orUndefined(() => makeDirectories(own, 0o700))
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
