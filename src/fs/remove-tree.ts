import type { ExecFileException } from 'node:child_process'
import { existsSync } from 'node:fs'
import { opendir, rm, rmdir, unlink } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { runFile } from '../util/run-file.ts'
import { ignoreMissing } from '../util/fallible.ts'
import { removeByDescriptors } from './remove-tree-program.ts'
import { callSource } from '../util/call-source.ts'

const REMOVE_TIMEOUT_MS = 300_000

/**
 * Unlinks a file or symlink if it exists. Avoids Node's `rm`: when unlinking is denied, as for another user's symlink
 * in /tmp, it assumes a directory and empties the target, even without `recursive`.
 */
export async function removeFile(path: string): Promise<void> {
  await unlink(path).catch(ignoreMissing)
}

/** Above this many entries, spawning `rm` is cheaper than removing them in process. */
const MAX_IN_PROCESS_ENTRIES = 512

/**
 * Removes a directory with untrusted contents.
 * @param mayChange false only if nothing can concurrently swap a subdirectory for a symlink
 */
export async function removeDirectory(path: string, { mayChange = false } = {}): Promise<void> {
  // Node's `rm` stats all entries at once; 100,000 of them block the event loop for seconds.
  const isGone = await rmdir(path).then(
    () => true,
    // A symlink fails with another code and is not followed.
    async ({ code }: NodeJS.ErrnoException) =>
      code === 'ENOENT' || (code === 'ENOTEMPTY' && (await removeInProcess(path, mayChange).catch(() => false)))
  )
  if (!isGone) await removeTree(path)
}

/** @returns false, removing nothing, if there are too many entries or a subdirectory could become a symlink */
async function removeInProcess(root: string, mayChange: boolean): Promise<boolean> {
  const [dirs, files]: [string[], string[]] = [[root], []]
  for (const dir of dirs) {
    for await (const entry of await opendir(dir)) {
      // A name that is not valid UTF-8 cannot be traversed here.
      if (dirs.length + files.length > MAX_IN_PROCESS_ENTRIES || entry.name.includes('\uFFFD')) return false
      if (mayChange && entry.isDirectory()) return false
      const kind = entry.isDirectory() ? dirs : files
      kind.push(join(dir, entry.name))
    }
  }
  await Promise.all(files.map(async file => await unlink(file)))
  for (const dir of dirs.reverse()) await rmdir(dir)
  return true
}

/** Removes a directory that a malicious app may have filled and may still be modifying. */
export async function removeTree(path: string): Promise<void> {
  // Unlike the system command, Node's `rm` has a TOCTOU race with symlinks and fails on non-UTF-8 names.
  // Windows lacks that command, but has no host-visible container directories either.
  if (process.platform === 'win32') return await rm(path, { recursive: true, force: true })
  if (!existsSync(dirname(path))) return
  // Relative PATH entries would resolve against the untrusted working directory.
  const searched = [...(process.env['PATH'] ?? '').split(':').filter(isAbsolute), '/usr/bin', '/bin']
  // Use `cwd`, because a /proc/self/fd path is meaningless in the child.
  const options = { cwd: dirname(path), timeout: REMOVE_TIMEOUT_MS, env: { PATH: searched.join(':') } }
  const name = basename(path)
  // macOS rm lacks this option.
  const oneFileSystem = process.platform === 'linux' ? ['--one-file-system'] : []
  const remove = async (): Promise<unknown> => await runFile('rm', ['-rf', ...oneFileSystem, '--', name], options)
  try {
    await remove()
  } catch (error) {
    const hasTimedOut = typeof (error as ExecFileException).signal === 'string'
    if (hasTimedOut) throw error
    // The app may have removed directory permissions.
    if (process.platform === 'linux') return await removeByDescriptor(path)
    // chmod can be raced into following a symlink, so use a fixed mode, not one derived from the app's.
    await runFile('chmod', ['-R', '700', '--', name], options)
    await remove()
  }
}

/**
 * Removes a tree whose directories may lack permissions. Runs in a child process, which is ten times faster.
 */
async function removeByDescriptor(path: string): Promise<void> {
  // Do not start Node in the parent directory, which may belong to an image.
  const name = (isAbsolute(path) ? path : `${process.cwd()}/${path}`).replace(
    /^\/proc\/self\//,
    `/proc/${process.pid}/`
  )
  const options = { cwd: '/', timeout: REMOVE_TIMEOUT_MS, env: {} }
  await runFile(process.execPath, ['-e', callSource(removeByDescriptors, name)], options).catch(
    (error: ExecFileException) => {
      throw new NightshiftError(
        'NS_E_DISK',
        `${path} stays: ${error.stderr?.toString() || (error.signal ?? error.code)}`
      )
    }
  )
}
