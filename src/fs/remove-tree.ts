import type { ExecFileException } from 'node:child_process'
import { type Dirent, existsSync, lstatSync, opendirSync, unlinkSync } from 'node:fs'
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
  const isGone = await (mayChange ? removeChanging(path) : removeSettled(path)).catch(() => false)
  if (!isGone) await removeTree(path)
}

/** @returns false, removing nothing, if there are too many entries or a subdirectory, which could become a symlink */
async function removeChanging(dir: string): Promise<boolean> {
  // A symlink fails with another code and is not followed.
  const code = await rmdir(dir).catch((error: NodeJS.ErrnoException) => error.code)
  if (code !== 'ENOTEMPTY') return code === undefined || code === 'ENOENT'
  const files: string[] = []
  for await (const entry of await opendir(dir)) {
    if (files.length === MAX_IN_PROCESS_ENTRIES || entry.isDirectory() || isUndecodable(entry)) return false
    files.push(join(dir, entry.name))
  }
  await Promise.all(files.map(async file => await unlink(file)))
  await rmdir(dir)
  return true
}

/** Freeing a larger file would hold up the event loop for longer than a trip to the thread pool takes. */
const MAX_SYNC_BYTES = 1024 ** 2

/**
 * Partly synchronous, since no process can block these calls.
 * @returns false, removing nothing, if there are too many entries
 */
async function removeSettled(root: string): Promise<boolean> {
  const info = lstatSync(root, { throwIfNoEntry: false })
  if (info?.isDirectory() !== true) return info === undefined
  const [dirs, files]: [string[], string[]] = [[root], []]
  for (const dir of dirs) {
    using opened = opendirSync(dir)
    for (let entry = opened.readSync(); entry !== null; entry = opened.readSync()) {
      if (dirs.length + files.length > MAX_IN_PROCESS_ENTRIES || isUndecodable(entry)) return false
      const kind = entry.isDirectory() ? dirs : files
      kind.push(join(dir, entry.name))
    }
  }
  for (const file of files) {
    if (lstatSync(file).size > MAX_SYNC_BYTES) await unlink(file)
    else unlinkSync(file)
  }
  // unlike the calls above, this one often waits for the disk
  for (const dir of dirs.reverse()) await rmdir(dir)
  return true
}

/** A name that is not valid UTF-8 cannot be used here. */
function isUndecodable({ name }: Dirent): boolean {
  return name.includes('\uFFFD')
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
