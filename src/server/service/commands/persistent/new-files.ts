import {
  chmodSync,
  closeSync,
  constants,
  copyFileSync,
  linkSync,
  mkdirSync,
  openSync,
  readSync,
  writeFileSync
} from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { tryStat } from '../../../../fs/entries.ts'
import type { ContentRef, PathChange } from '../../../../model/command.ts'
import { errorMessage } from '../../../../model/errors.ts'
import { LIMITS } from '../../../../model/limits.ts'
import { lstatIfExists, removeEntry } from '../../../../runtime/commands/tree.ts'
import { osPath } from '../../../../util/os-string.ts'

/**
 * Applies a change set that only creates files and directories. Anything else could overwrite what the caller's own
 * processes are writing.
 * @returns why no file was created, completing "a call ..."
 */
export function createNewFiles(changes: readonly PathChange[], cwd: string, blobDir: string): string | undefined {
  const created: string[] = []
  try {
    const conflict = changes.find(change => !isCreation(change, resolve(cwd, change.path)))
    if (conflict !== undefined) return `changed ${conflict.path}, and only new files come back from other machines`
    for (const change of changes) {
      const path = resolve(cwd, change.path)
      if (change.kind === 'directory') mkdirSync(osPath(path), { recursive: true, mode: change.mode })
      if (change.kind !== 'file') continue
      created.push(path)
      createFile(osPath(path), change.content, blobDir)
      chmodSync(osPath(path), change.mode)
    }
    return undefined
  } catch (error) {
    // that one is somebody else's
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') created.pop()
    for (const path of created) removeEntry(path)
    return `wrote a file that could not be brought back: ${errorMessage(error)}`
  }
}

function isCreation(change: PathChange, path: string): boolean {
  if (change.kind !== 'directory') return change.kind === 'file' && lstatIfExists(path) === undefined
  // several calls may make the same directory
  return lstatIfExists(path) === undefined || tryStat(path)?.mode === (constants.S_IFDIR | change.mode)
}

function createFile(path: string | Buffer, content: ContentRef, blobDir: string): void {
  if ('data' in content) return writeFileSync(path, Buffer.from(content.data, 'base64'), { flag: 'wx' })
  const blob = join(blobDir, basename(content.blob))
  if (content.size <= LIMITS.commandInlineBytes) return writeFileSync(path, readRange(blob, content), { flag: 'wx' })
  try {
    linkSync(blob, path)
  } catch {
    copyFileSync(blob, path, constants.COPYFILE_EXCL)
  }
}

function readRange(file: string, { offset, size }: { readonly offset: number; readonly size: number }): Buffer {
  const [fd, bytes] = [openSync(file, 'r'), Buffer.alloc(size)]
  try {
    readSync(fd, bytes, 0, size, offset)
    return bytes
  } finally {
    closeSync(fd)
  }
}
