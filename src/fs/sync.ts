// Makes files survive a power cut.
import { closeSync, constants, fsync, fsyncSync, openSync } from 'node:fs'
import { promisify } from 'node:util'
import { createSemaphore, mapLimited } from '../util/limits/semaphore.ts'
import { osPath } from '../util/os-string.ts'
import { tryStat } from './entries.ts'
import { runFile } from '../util/run-file.ts'
import { ignoreCodes } from '../util/fallible.ts'

const CONCURRENT_SYNCS = 16
/** The entry is gone, unreadable or a symlink loop, or is of a kind that its file system cannot sync. */
const UNSYNCABLE = ['ENOENT', 'ENOTDIR', 'EACCES', 'EPERM', 'ELOOP', 'ENXIO', 'EINVAL', 'ENOTSUP', 'EROFS']
const ignoreUnsyncable = ignoreCodes(...UNSYNCABLE)
const syncDescriptor = promisify(fsync)
const OPEN_FLAGS = constants.O_RDONLY | constants.O_NONBLOCK

/** Syncs files and directories. A new name is durable only once its directory has been synced. */
export function syncPathsNow(paths: Iterable<string>): void {
  for (const path of new Set(paths)) {
    let fd: number | undefined
    try {
      fd = openSync(osPath(path), OPEN_FLAGS)
      fsyncSync(fd)
    } catch (error) {
      ignoreUnsyncable(error)
    } finally {
      if (fd !== undefined) closeSync(fd)
    }
  }
}

/** Like `syncPathsNow`, but several at once, so that they share the commits of the file system's journal. */
export async function syncPaths(paths: Iterable<string>): Promise<void> {
  const sync = async (path: string): Promise<void> => {
    const fd = openSync(osPath(path), OPEN_FLAGS)
    await syncDescriptor(fd).finally(() => closeSync(fd))
  }
  const limit = createSemaphore(CONCURRENT_SYNCS)
  await mapLimited(limit, [...new Set(paths)], async path => await sync(path).catch(ignoreUnsyncable))
}

/** Syncs everything on the file systems of these paths, for writes whose paths are not known. */
export async function syncFileSystems(paths: readonly string[]): Promise<void> {
  const byDevice = new Map(paths.toReversed().map(path => [tryStat(path)?.dev, path]))
  byDevice.delete(undefined)
  const args = process.platform === 'linux' ? ['-f', ...byDevice.values()] : []
  const env = { PATH: `/usr/bin:/bin:${process.env['PATH'] ?? ''}` }
  // Without the program, or if it cannot open one of the paths, the known files are all that can be synced.
  await runFile('sync', args, { env }).catch(async () => await syncPaths(paths))
}
