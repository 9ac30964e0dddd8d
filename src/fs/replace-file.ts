import { constants, createWriteStream, type Stats } from 'node:fs'
import { type FileHandle, link, lstat, open, rename, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { removeFile } from './remove-tree.ts'
import { makeDirectory, resolveOutput } from './ownership.ts'
import { SHELL_DESCRIPTOR } from './read-file.ts'

const DEVICE = /^\/dev\/(pts\/)?[^/]+$/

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
  const given = mode ?? modeAfter(await lstat(path).catch(() => undefined))
  await removeFile(path)
  return await open(path, 'wx', given)
}

/** The mode for a file that takes the place of this: one that was closed to others stays so. */
export function modeAfter(there: Stats | undefined): number {
  return there?.isFile() === true ? (there.mode & 0o066) | 0o600 : 0o666
}

/**
 * Writes a file that is not there yet, and makes its folders, but none of them where a link of another user leads.
 * @throws as `checkOwner`, and EEXIST
 */
export async function addFile(path: string, data: string | Uint8Array): Promise<void> {
  await makeDirectory(dirname(path))
  await writeFile(path, data, { flag: 'wx' })
}

/** Writes data as it comes to a file, which has its name only once it is whole, or into a named pipe of this user. */
async function saveStream(path: string, data: AsyncIterable<Uint8Array>, mostMode: number): Promise<void> {
  const there = await lstat(path).catch(() => undefined)
  if (there?.isFIFO() === true && there.uid === process.getuid?.()) return await fillPipe(path, data)
  const part = `${path}.part`
  try {
    await pipeline(data, (await openNew(part, modeAfter(there) & mostMode)).createWriteStream())
    await rename(part, path)
  } catch (error) {
    await removeFile(part)
    throw error
  }
}

async function fillPipe(path: string, data: AsyncIterable<Uint8Array>): Promise<void> {
  const pipe = await open(path, constants.O_WRONLY | constants.O_NOFOLLOW)
  const info = await pipe.stat()
  if (info.isFIFO() && info.uid === process.getuid?.()) return await pipeline(data, pipe.createWriteStream())
  await pipe.close()
  throw new NightshiftError('NS_E_PATH_UNSAFE', 'the named pipe was swapped for something else')
}

/**
 * As `saveStream`, for a file that a user named. It takes the place of a link, which may be another user's or a
 * stranger's.
 * @param read called once the file is open: an answer that is not read would keep the command from ending
 * @param mostMode the file gets no permissions but these
 * @throws NS_E_PATH_UNSAFE where another user has led the way to it elsewhere, or NS_E_OUTPUT_UNWRITABLE
 */
export async function saveNamed(
  path: string,
  read: () => Promise<AsyncIterable<Uint8Array>>,
  mostMode = 0o666
): Promise<void> {
  const data = (async function* () {
    yield* await read()
  })()
  try {
    if (SHELL_DESCRIPTOR.test(path) || DEVICE.test(resolve(path)))
      await pipeline(data, createWriteStream(resolve(path)))
    else await saveStream(resolveOutput(path), data, mostMode)
  } catch (cause) {
    const { path: file, syscall } = cause as NodeJS.ErrnoException
    // the source of the data may have failed
    if (file === undefined && syscall !== 'write') throw cause
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `cannot write ${path}: ${errorMessage(cause)}`, {
      remedy: 'name a file in a folder that is there, has room, and that you may write to',
      cause
    })
  }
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
  await removeFile(from)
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
