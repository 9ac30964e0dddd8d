import { mkdir, mkdtemp, readdir, rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'

/** Machines may share a disk, but PIDs are meaningful only per machine. */
export const HOST_TAG = hostname().replaceAll(/\W/g, '')

/** Starts the name of something that this process owns. */
export const PROCESS_PREFIX = `${process.pid}-${HOST_TAG}-`

/**
 * Creates a scratch directory in `parent` and removes those of dead processes. It is owner-only because it may hold an
 * image with private files.
 */
export async function createScratchDirectory(parent: string): Promise<string> {
  await mkdir(parent, { recursive: true, mode: 0o700 })
  for (const name of await staleProcessDirectories(parent))
    await rm(join(parent, name), { recursive: true, force: true })
  return await createProcessDirectory(parent)
}

/** Creates a directory in `parent` that becomes stale when this process exits. */
export async function createProcessDirectory(parent: string): Promise<string> {
  return await mkdtemp(join(parent, PROCESS_PREFIX))
}

/** Names of this machine's scratch directories whose processes have exited. */
export async function staleProcessDirectories(parent: string): Promise<readonly string[]> {
  return (await readdir(parent)).filter(isOfDeadProcess)
}

/** Whether a name starts with `PROCESS_PREFIX` of a process of this machine that has exited. */
export function isOfDeadProcess(name: string): boolean {
  const [pid, machine] = name.split('-')
  return machine === HOST_TAG && Number(pid) > 0 && !processExists(Number(pid))
}

export function processExists(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch (error) {
    // EPERM means that it exists under another user.
    return (error as NodeJS.ErrnoException).code === 'EPERM'
  }
}
