import { chmod, mkdir, stat } from 'node:fs/promises'
import { NightshiftError } from '../../model/errors.ts'
import { checkOwner } from './other-users.ts'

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
