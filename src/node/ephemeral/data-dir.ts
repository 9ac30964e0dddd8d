import { lstat, mkdir, mkdtemp, readdir, symlink, utimes, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { removeFile, removeTree } from '../../fs/remove-tree.ts'
import { HOST_TAG } from '../../fs/scratch-directory.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { isAlive, processMark } from '../../runtime/processes.ts'

const PREFIX = `nightshift-worker.${HOST_TAG}.`
/** A worker in another PID namespace looks dead, so each also keeps its directory's mtime fresh. */
const TOUCH_MS = 10_000
const STALE_MS = 300_000

/**
 * Creates a private directory in TMPDIR, and removes those that killed workers left there.
 * @throws NS_E_CONFIG
 */
export async function openEphemeralDirectory(): Promise<{ path: string; close: () => Promise<void> }> {
  const parent = resolve(tmpdir())
  const path = await mkdtemp(join(parent, `${PREFIX}${processMark() ?? process.pid}.`)).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `cannot create a temporary directory: ${errorMessage(cause)}`, {
      remedy: 'set TMPDIR to a writable directory on a local disk',
      cause
    })
  })
  const toucher = setInterval(() => void utimes(path, new Date(), new Date()).catch(() => undefined), TOUCH_MS).unref()
  // failures are expected: workers that start together remove the same directories
  for (const name of await readdir(parent).catch(() => [])) await removeIfStale(parent, name).catch(() => undefined)
  return {
    path,
    close: async () => {
      clearInterval(toucher)
      await removeTree(path)
    }
  }
}

/**
 * Makes a worker's GPU locks those of all this user's ephemeral workers here: without a binding, the tasks of an
 * `srun` step all see the same GPUs. Returns the function with which the last worker removes the directory.
 */
export async function shareGpuLocks(cacheDir: string): Promise<() => Promise<void>> {
  const shared = join(resolve(tmpdir()), `nightshift-gpu-locks.${process.getuid?.()}`)
  await mkdir(cacheDir, { recursive: true, mode: 0o700 })
  try {
    await ensurePrivateDirectory(shared)
  } catch {
    // another user has taken the name, and must not be able to block this worker
    return async () => undefined
  }
  await symlink(shared, join(cacheDir, 'gpu-locks'))
  const own = join(shared, `worker.${processMark() ?? process.pid}`)
  await writeFile(own, '')
  return async () => {
    await removeFile(own)
    const workers = (await readdir(shared).catch(() => [])).filter(name => name.startsWith('worker.'))
    if (!workers.some(name => isAlive(name.slice('worker.'.length)))) await removeTree(shared)
  }
}

async function removeIfStale(parent: string, name: string): Promise<void> {
  if (!name.startsWith(PREFIX) || isAlive(name.split('.')[2] ?? '')) return
  const info = await lstat(join(parent, name))
  if (info.isDirectory() && info.uid === process.getuid?.() && Date.now() - info.mtimeMs > STALE_MS)
    await removeTree(join(parent, name))
}
