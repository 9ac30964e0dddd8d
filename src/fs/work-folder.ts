import { mkdir, mkdtemp, readdir, rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'

/** Machines may share a disk, and each knows its own processes only. */
export const HOST_TAG = hostname().replaceAll(/\W/g, '')

/**
 * Makes a folder in `parent` for things that are not finished. When this process is killed, the next call of any
 * process removes it. New folders are closed to other users: what is made may be an image with private files.
 */
export async function workFolder(parent: string): Promise<string> {
  await mkdir(parent, { recursive: true, mode: 0o700 })
  for (const name of await leftFolders(parent)) await rm(join(parent, name), { recursive: true, force: true })
  return await processFolder(parent)
}

/** Makes a folder in `parent` that ends with this process. */
export async function processFolder(parent: string): Promise<string> {
  return await mkdtemp(join(parent, `${process.pid}-${HOST_TAG}-`))
}

/** Names of such folders of this machine whose processes have ended. */
export async function leftFolders(parent: string): Promise<readonly string[]> {
  return (await readdir(parent)).filter(name => {
    const [pid, machine] = name.split('-')
    return machine === HOST_TAG && Number(pid) > 0 && !processExists(Number(pid))
  })
}

export function processExists(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch (error) {
    // it belongs to another user
    return (error as NodeJS.ErrnoException).code === 'EPERM'
  }
}
