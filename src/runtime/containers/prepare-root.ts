import { readFile, stat } from 'node:fs/promises'
import { posix } from 'node:path'
import type { ImageTree } from '../images/image-tree.ts'
import { CHECKPOINT_DIR } from '../task-layout.ts'
import { type ContainerUser, type ImageSettings, isVolume, isWorkdir, MOUNT_POINTS } from './image-setup.ts'
import type { ImageSetup } from './image-store.ts'

export const MAX_PASSWD_BYTES = 1024 * 1024
const USER_NAME = /^[A-Za-z_][\w.-]{0,31}$/

/** Resolves an image's settings against its files, and adds the directories that its containers mount on. */
export async function prepareRoot(
  tree: ImageTree,
  settings: ImageSettings
): Promise<ImageSetup & { readonly user: ContainerUser }> {
  const { HOME: givenHome, ...env } = settings.env
  const account = settings.user === undefined ? undefined : await findAccount(tree, settings.user)
  const resolved = (path: string): string => {
    const real = tree.realpath(path)
    return real !== undefined && isVolume(real) ? real : posix.resolve(path)
  }
  const wanted = givenHome ?? (tree.kindOf(resolved(account?.home ?? '/')) === 'folder' ? account?.home : undefined)
  const home = wanted !== undefined && isHome(wanted) ? wanted : undefined
  const volumes = [...new Set(settings.volumes.map(resolved))]
  const homes = home === undefined ? [] : [resolved(home)]
  const workdir = settings.workdir === undefined ? undefined : tree.realpath(settings.workdir)
  const workdirs = workdir !== undefined && isWorkdir(workdir) ? [workdir] : []
  for (const path of [...MOUNT_POINTS, 'etc', ...volumes, ...homes, ...workdirs]) tree.ensureMountPoint(path)
  // the password hashes of users that the container lacks
  for (const path of ['etc/shadow', 'etc/gshadow']) tree.remove(path)
  // a file or symlink of that name is the image's own, and matters only to an app with checkpoints
  if (tree.kindOf(CHECKPOINT_DIR) === undefined) tree.ensureMountPoint(CHECKPOINT_DIR)
  const copies = [...new Set([...volumes.filter(path => tree.hasContent(path)), ...homes])]
  return {
    env: home === undefined ? env : { ...env, HOME: home },
    volumes: volumes.filter(path => !copies.includes(path)),
    copies,
    workdir: workdirs[0],
    hidesCheckpoints: tree.kindOf(CHECKPOINT_DIR) !== 'folder',
    user: { name: account?.name, home }
  }
}

/** It must fit into a line of /etc/passwd. */
export function isHome(path: string): boolean {
  return isVolume(path) && !/[:\n]/.test(path)
}

async function findAccount(tree: ImageTree, user: string): Promise<ContainerUser | undefined> {
  const file = tree.contentOf(tree.realpath('/etc/passwd') ?? '')
  if (file === undefined || (await stat(file)).size > MAX_PASSWD_BYTES) return undefined
  return accountIn(await readFile(file, 'utf8'), user)
}

/** @param user a name or uid */
export function accountIn(passwd: string, user: string): ContainerUser | undefined {
  for (const line of passwd.split('\n')) {
    const [name = '', , uid, , , home] = line.split(':')
    if ((name === user || uid === user) && USER_NAME.test(name) && name !== 'root') return { name, home }
  }
  return undefined
}
