import { chmod, lstat, mkdir, realpath, stat } from 'node:fs/promises'
import { dirname, resolve, sep } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'

/**
 * Makes a folder that only this user can enter. One that was there before is closed to others, together with all that
 * is in it.
 * @throws NS_E_CONFIG when it belongs to another user, who could change what is in it
 */
export async function privateFolder(path: string): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o700 })
  if (process.platform === 'win32') return
  const { uid, mode } = await stat(path)
  if (uid !== process.getuid?.())
    throw new NightshiftError('NS_E_CONFIG', `the folder ${path} belongs to another user`, {
      remedy: 'choose another folder, or make it yours with "chown"'
    })
  await checkOwner(path)
  if ((mode & 0o077) === 0) return
  await chmod(path, 0o700).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `the folder ${path} cannot be closed to other users`, {
      remedy: 'choose a folder on a disk that knows the permissions of files',
      cause
    })
  })
}

/** The mode of folders like /tmp, where all users make theirs. */
const SHARED = 0o1002

/**
 * Who made a folder first in a shared one can swap what is in it for links, while files are written and removed.
 * @throws NS_E_PATH_UNSAFE where that is another user, unless this process works in that folder
 */
export async function checkOwner(dir: string): Promise<void> {
  const here = (await realpath('.').catch(() => '')) + sep
  for (let path = resolve(dir); path !== dirname(path) && !here.startsWith(path + sep); path = dirname(path)) {
    const { uid } = await lstat(path)
    if (uid === 0 || uid === process.getuid?.() || ((await stat(dirname(path))).mode & SHARED) !== SHARED) continue
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} belongs to another user`, {
      remedy: 'choose another folder'
    })
  }
}
