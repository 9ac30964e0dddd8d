import { closeSync, constants, openSync, readlinkSync, readSync, realpathSync } from 'node:fs'
import { type FileHandle, open, readFile, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { tryStat } from './entries.ts'
import { checkOwner, checkStatePath, isRedirected, redirectedError, tracePath } from './ownership.ts'
import { orUndefined } from '../util/fallible.ts'

/** How a shell names its pipes and redirections. */
export const SHELL_DESCRIPTOR = /^\/(dev|proc\/self)\/(std(in|out|err)|fd\/\d+)$/

/**
 * Call before reading `files` at or below `real`, the resolved form of `named`.
 * @throws NS_E_PATH_UNSAFE if another user's symlink in a shared directory leads to anything but public data
 */
export function checkInputPath(named: string, real: string, files: readonly string[] = [real]): void {
  if (isRedirected(named, real) && !files.every(isPublicData)) throw redirectedError(named, real)
}

function isPublicData(file: string): boolean {
  const info = tryStat(file)
  if (info === undefined || info.uid === process.getuid?.()) return false
  return tracePath(file).entries.every(entry => {
    const needed = entry.info.isDirectory() ? 0o011 : 0o044
    return (entry.info.mode & needed) === needed
  })
}

/** Opens a file that may be sent to others. Throws as `checkInputPath`. */
export async function openChecked(path: string): Promise<FileHandle> {
  if (SHELL_DESCRIPTOR.test(path)) return await open(path)
  // Opening a planted FIFO would block indefinitely.
  if (tryStat(path)?.isFIFO() === true) checkOwner(path)
  const file = await open(path)
  try {
    checkOpened(path, file.fd)
    return file
  } catch (error) {
    await file.close()
    throw error
  }
}

/** The start of a small regular file that may be sent to others, without the thread pool. Throws as `openChecked`. */
export function checkedFileHead(path: string, bytes: number): Buffer {
  // it may have become a FIFO since it was listed
  const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
  try {
    if (!SHELL_DESCRIPTOR.test(path)) checkOpened(path, fd)
    const buffer = Buffer.alloc(bytes)
    return buffer.subarray(0, readSync(fd, buffer, 0, bytes, 0))
  } finally {
    closeSync(fd)
  }
}

/** The descriptor tells what was opened, even if a symlink has changed since. */
function checkOpened(path: string, fd: number): void {
  const real = orUndefined(() => readlinkSync(`/proc/self/fd/${fd}`)) ?? realpathSync(path)
  if (real !== resolve(path)) checkInputPath(path, real)
}

/** `start` and `end` are inclusive. */
export async function* fileBytes(
  path: string,
  options: { readonly start?: number; readonly end?: number; readonly highWaterMark?: number } = {}
): AsyncGenerator<Uint8Array> {
  await using file = await openChecked(path)
  yield* file.createReadStream({ ...options, autoClose: false })
}

export async function fileText(path: string): Promise<string> {
  const file = await openChecked(path)
  return await file.readFile('utf8').finally(async () => await file.close())
}

/** Reads settings or a key. Throws ENOENT, or as `checkStatePath`. */
export async function readStateFile(path: string): Promise<string> {
  // A missing file must fail here: another user could create it after the check.
  await stat(resolve(path))
  checkStatePath(path)
  return await readFile(resolve(path), 'utf8')
}

/** The text of a file that this user owns; undefined for another user's. */
export async function ownText(path: string): Promise<string | undefined> {
  await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK)
  const { uid } = await file.stat()
  return uid === (process.getuid?.() ?? uid) ? await file.readFile('utf8') : undefined
}
