import { createWriteStream } from 'node:fs'
import { type FileHandle, link, open, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { OF_SHELL, withHeldFolder } from './other-users.ts'

/**
 * Replaces a file in one step: after a crash or a power loss it has its old content or the new one, whole. The new
 * content survives power loss when this resolves.
 *
 * @param mode permissions of the file; by default only its owner reads it
 */
export async function replaceFile(
  path: string,
  data: string | Uint8Array,
  { mode = 0o600 }: { readonly mode?: number } = {}
): Promise<void> {
  const beside = `${path}.new`
  const file = await openNew(beside, mode)
  try {
    await file.writeFile(data)
    await file.sync()
  } finally {
    await file.close()
  }
  await moveFile(beside, path)
}

/**
 * Opens a new file in the place of what has its name. That may be a link, which came with the folder of a stranger, and
 * what is written would go where it leads.
 */
export async function openNew(path: string, mode?: number): Promise<FileHandle> {
  await rm(path, { force: true })
  return await open(path, 'wx', mode)
}

/** Writes data as it comes to a file, which has its name only once it is whole. */
async function saveStream(path: string, data: AsyncIterable<Uint8Array>): Promise<void> {
  const part = `${path}.part`
  try {
    await pipeline(data, (await openNew(part)).createWriteStream())
    await rename(part, path)
  } catch (error) {
    await rm(part, { force: true })
    throw error
  }
}

/**
 * The same for a file that a user named. It takes the place of a link, which may be another user's or a stranger's.
 * @param read called once the file is open: an answer that is not read would keep the command from ending
 * @throws NS_E_PATH_UNSAFE where another user has led the way to it elsewhere
 */
export async function saveNamed(path: string, read: () => Promise<AsyncIterable<Uint8Array>>): Promise<void> {
  const data = (async function* () {
    yield* await read()
  })()
  if (OF_SHELL.test(path) || path === '/dev/null') await pipeline(data, createWriteStream(path))
  else await withHeldFolder(path, async held => await saveStream(held, data))
}

/** Gives a file or folder another name, which survives power loss when this resolves. Its content must be flushed. */
export async function moveFile(from: string, to: string): Promise<void> {
  await rename(from, to)
  await flushFolder(dirname(to))
}

/**
 * As `moveFile`, for a file that goes to another folder and whose name is unique. Linux moves one file at a time
 * between the folders of a disk, and an app with many threads can keep that line waiting for as long as it runs.
 */
export async function moveByLink(from: string, to: string): Promise<void> {
  try {
    await link(from, to)
  } catch (error) {
    // not all file systems know links
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') return await moveFile(from, to)
    const beside = join(dirname(to), basename(from))
    await link(from, beside)
    await rename(beside, to)
  }
  await flushFolder(dirname(to))
  await rm(from)
}

/** Makes files that were created or renamed in a folder survive power loss. */
export async function flushFolder(path: string): Promise<void> {
  const folder = await open(path, 'r')
  try {
    await folder.sync()
  } finally {
    await folder.close()
  }
}
