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
import { tryLstat, tryStat } from '../../../fs/entries.ts'
import type { ContentRef, PathChange } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { removeEntry } from '../../shared/tree.ts'
import { osPath } from '../../../util/os-string.ts'

interface Place {
  readonly cwd: string
  readonly blobDir: string
  /** whether the call has written over this very version of a file without reading it */
  readonly mayReplace: (path: string) => boolean
  /** the call has seen the directories that existed */
  readonly hasView: boolean
}

/**
 * Applies a change set that only creates files and directories, or writes files afresh. Anything else could undo what
 * the caller's own processes are writing.
 * @returns why no file was created, completing "a call ..."
 */
export function createNewFiles(changes: readonly PathChange[], place: Place): string | undefined {
  const { cwd, blobDir, mayReplace, hasView } = place
  const created: string[] = []
  try {
    const replacements = new Set(changes.filter(({ kind, path }) => kind === 'file' && mayReplace(path)))
    const conflict = changes.find(
      change => !replacements.has(change) && !isCreation(change, resolve(cwd, change.path), hasView)
    )
    if (conflict !== undefined) return `changed ${conflict.path}, and only new files come back from other machines`
    for (const change of changes) {
      const path = resolve(cwd, change.path)
      if (change.kind === 'directory') mkdirSync(osPath(path), { recursive: true, mode: change.mode })
      if (change.kind !== 'file' || replacements.has(change)) continue
      created.push(path)
      createFile(osPath(path), change.content, blobDir)
      chmodSync(osPath(path), change.mode)
    }
    // last, because they cannot be undone
    for (const change of replacements) if (change.kind === 'file') overwrite(resolve(cwd, change.path), change, blobDir)
    return undefined
  } catch (error) {
    // that one is somebody else's
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') created.pop()
    for (const path of created) removeEntry(path)
    return `wrote a file that could not be brought back: ${errorMessage(error)}`
  }
}

function isCreation(change: PathChange, path: string, hasView: boolean): boolean {
  if (change.kind !== 'directory') return change.kind === 'file' && tryLstat(path) === undefined
  // in a snapshot, every call makes the directory that earlier ones have made
  return tryLstat(path) === undefined || (!hasView && tryStat(path)?.mode === (constants.S_IFDIR | change.mode))
}

/** In place, as the call would have. */
function overwrite(path: string, { content, mode }: Extract<PathChange, { kind: 'file' }>, blobDir: string): void {
  const target = osPath(path)
  if ('data' in content) writeFileSync(target, Buffer.from(content.data, 'base64'))
  else if (content.size > LIMITS.commandInlineBytes) copyFileSync(join(blobDir, basename(content.blob)), target)
  else writeFileSync(target, readRange(join(blobDir, basename(content.blob)), content))
  chmodSync(target, mode)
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
