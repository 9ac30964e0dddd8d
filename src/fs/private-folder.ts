import { chmod, lstat, mkdir, readdir, realpath, stat } from 'node:fs/promises'
import { homedir, tmpdir } from 'node:os'
import { delimiter, dirname, isAbsolute, join, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { cacheFolder, privateFolders } from '../util/paths.ts'
import { ALL_WRITE, checkOwner, folderContains, isFreeForAll, isShared, mayHaveLedElsewhere } from './other-users.ts'
import { teamFoldersAlong } from './team-folders.ts'

/**
 * Makes a folder that only this user can enter. One that was there before is closed to others, together with all that
 * is in it.
 * @throws NS_E_CONFIG when it or something in it belongs to another user, who could change what is in it;
 * NS_E_PATH_UNSAFE where others could put another in its place
 */
export async function privateFolder(path: string): Promise<void> {
  // first, as their link could have any folder of this user closed
  await checkNoTeamFolder(dirname(resolve(path)))
  await mkdir(path, { recursive: true, mode: 0o700 })
  if (process.platform === 'win32') return
  await checkOwnFolder(path)
  await closeToOthers(path)
  await checkNoTeamFolder(path)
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

/** Names folders whose other users this one trusts, such as the volume of a container. */
export const TEAM_FOLDERS = 'NIGHTSHIFT_TEAM_FOLDERS'

/** @throws NS_E_PATH_UNSAFE where others could swap it at any time: settings name programs, and a cache has some */
export async function checkNoTeamFolder(path: string): Promise<void> {
  const open = await firstUntrusted(await teamFoldersAlong(path))
  if (open === undefined) return
  throw new NightshiftError(
    'NS_E_PATH_UNSAFE',
    `other users may write to ${open}, so they could change ${path} and run programs as you`,
    { remedy: `choose another folder, close it with "chmod go-w", or trust them with ${TEAM_FOLDERS}=${open}` }
  )
}

async function firstUntrusted(folders: readonly string[]): Promise<string | undefined> {
  const named = (process.env[TEAM_FOLDERS] ?? '').split(delimiter).filter(isAbsolute)
  const allowed = await Promise.all(named.map(async folder => await realpath(folder).catch(() => folder)))
  return folders.find(folder => !allowed.some(above => folderContains(above, folder)))
}

/**
 * For the real path of a program that starts by itself from now on.
 * @throws NS_E_PATH_UNSAFE below a folder like /tmp: once that is emptied, any user can put theirs under this name
 */
export async function checkLasting(program: string): Promise<void> {
  for (let at = dirname(program); at !== dirname(at); at = dirname(at)) {
    const info = await stat(at)
    // the store of Nix is shared with a group
    if (!isShared(info) || (info.mode & ALL_WRITE) === 0 || (await firstUntrusted([at])) === undefined) continue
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
  await checkOwner(path)
}

/**
 * Commands run programs of the cache, and believe the addresses in the other folders. All can be moved to /tmp.
 * @throws NS_E_PATH_UNSAFE where another user was first there, or could still be
 */
export async function claimOwnFolders(): Promise<void> {
  for (const folder of [...privateFolders(), cacheFolder()]) {
    // a command that needs one says why it cannot be made
    if (!folderContains(homedir(), resolve(folder)) || (await isFreeForAll(folder)))
      await mkdir(folder, { recursive: true, mode: 0o700 }).catch(() => undefined)
    if (await isFreeForAll(folder))
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${folder} cannot be made, and another user could take its name`, {
        remedy: 'make that folder, or the one that a link there leads to; or choose another'
      })
    const info = await stat(folder).catch(() => undefined)
    if (info !== undefined && isShared(info))
      throw new NightshiftError('NS_E_PATH_UNSAFE', `other users may put files into ${folder}, which would be obeyed`, {
        remedy: `name a new folder in it, such as ${join(folder, 'nightshift')}`
      })
    await checkNoTeamFolder(folder)
  }
}

/**
 * Has this process, and the programs that it starts, keep temporary files in the cache where `TMPDIR` is not like /tmp.
 * In a team's folder, or in one of their own, others can swap a new folder for theirs: files would be written where
 * their links lead, and Node's `rm` would empty the folders there.
 */
export async function claimTemporaryFolder(): Promise<void> {
  const named = resolve(tmpdir())
  if (!(await mayHaveLedElsewhere(named)) || (await firstUntrusted([named])) === undefined) return
  const own = join(cacheFolder(), 'tmp')
  // a command that needs it says why it cannot be made
  await mkdir(own, { recursive: true, mode: 0o700 }).catch(() => undefined)
  process.env['TMPDIR'] = own
}

/**
 * Has "." mean the folder that its path names. By a link of /proc the shell may have entered one among the mounts of
 * another user, who gives it any path, such as that of a trusted folder.
 * @throws NS_E_PATH_UNSAFE where that path leads to none, or on to another
 */
export function enterCurrentFolder(): void {
  if (process.platform !== 'linux') return
  let path: string | undefined
  try {
    path = process.cwd()
    process.chdir(path)
    if (process.cwd() === path) return
  } catch (error) {
    // it was removed, or is below one that this user may not enter, as after "sudo -u"
    if (path === undefined || (error as NodeJS.ErrnoException).code === 'EACCES') return
  }
  throw new NightshiftError('NS_E_PATH_UNSAFE', `the current folder is not at ${path}, as it says`, {
    remedy: 'call the command in another folder'
  })
}
