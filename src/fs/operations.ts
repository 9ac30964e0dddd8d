import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { type Stamp, stampOf, tryLstat, tryStat } from './entries.ts'
import { makeDirectories } from './make-directories.ts'
import { osPath } from '../util/os-string.ts'
import { RootedDir } from './rooted-dir.ts'

export interface FileRange {
  readonly file: string
  readonly start: number
  readonly size: number
}

/**
 * One step of a commit, as a redo log stores it. Applying a list again, after any prefix of it, gives the same tree.
 * Paths are absolute. `expected` is the version that the step was planned for: any other is never destroyed.
 */
export type Operation = { readonly path: string } & (
  | {
      readonly op: 'install'
      readonly from: string
      readonly isUntrusted?: true | undefined
      readonly expected: Stamp
      readonly backup?: string | undefined
    }
  | { readonly op: 'remove'; readonly expected: Stamp; readonly inode: number; readonly backup?: string | undefined }
  | { readonly op: 'mkdir' }
  | { readonly op: 'attributes'; readonly mode?: number | undefined; readonly modifiedMs?: number | undefined }
  | { readonly op: 'append'; readonly offset: number; readonly parts: readonly FileRange[] }
)

const NAME_MAX = 255
const READ_BYTES = 1024 ** 2
const SETGID = 0o2000

export function applyOperation(operation: Operation): void {
  const { path } = operation
  switch (operation.op) {
    case 'install':
      return install(operation)
    case 'remove':
      return remove(operation)
    case 'mkdir':
      return makeDirectories(path)
    case 'attributes':
      return setAttributes(path, operation)
    case 'append':
      return append(operation)
  }
}

export function removal(path: string, info: fs.Stats, backup?: string): Operation {
  return { op: 'remove', path, expected: stampOf(info), inode: info.ino, backup }
}

/** The operations that delete the backup made by an applied removal. */
export function backupRemovals(operation: Operation): readonly Operation[] {
  if (operation.op !== 'remove' || operation.backup === undefined) return []
  const { backup, inode } = operation
  const top = tryLstat(backup)
  if (top?.ino !== inode) return []
  const inside = top.isDirectory() ? [...new RootedDir(backup).walk()].map(({ hostPath }) => hostPath) : []
  return [backup, ...inside].reverse().map(path => removal(path, fs.lstatSync(osPath(path))))
}

function install({ path, from, expected, backup, isUntrusted }: Operation & { op: 'install' }): void {
  if (tryLstat(from) === undefined) return
  const current = tryLstat(path)
  if (current === undefined) {
    if (dirname(from) !== dirname(path)) makeDirectories(dirname(path))
  } else if (isUntrusted === true && stampOf(current) !== expected) throw new Error(`${path} was changed meanwhile`)
  else if (backup !== undefined || stampOf(current) !== expected) keep(path, current, backup ?? backupName(path))
  fs.renameSync(osPath(from), osPath(path))
}

/** Backs up a file, by hard link where possible so that running commands never find it missing. */
function keep(path: string, current: fs.Stats, backup: string): void {
  if (tryLstat(backup)?.ino === current.ino) return
  backUp(path, backup, name => {
    try {
      if (current.isFile()) return fs.linkSync(osPath(path), osPath(name))
    } catch {
      // This file system has no hard links.
    }
    fs.renameSync(osPath(path), osPath(name))
  })
}

/** If the planned name is taken or out of reach, the backup goes beside the file. */
function backUp(path: string, planned: string, moveTo: (name: string) => void): void {
  if (tryLstat(planned) !== undefined) return moveTo(backupName(path))
  try {
    makeDirectories(dirname(planned), 0o700)
    moveTo(planned)
  } catch {
    moveTo(backupName(path))
  }
}

function remove({ path, expected, inode, backup }: Operation & { op: 'remove' }): void {
  const current = tryLstat(path)
  if (current === undefined || stampOf(current) !== expected || current.ino !== inode) return
  if (backup !== undefined) backUp(path, backup, name => fs.renameSync(osPath(path), osPath(name)))
  else if (!current.isDirectory()) fs.unlinkSync(osPath(path))
  else if (fs.readdirSync(osPath(path)).length === 0) fs.rmdirSync(osPath(path))
}

/** Does not follow a symlink to set its time. */
export function setAttributes(
  path: string,
  { mode, modifiedMs }: { readonly mode?: number | undefined; readonly modifiedMs?: number | undefined }
): void {
  const current = tryStat(path) ?? tryLstat(path)
  if (current === undefined) return
  try {
    // A Date is the only way to pass a time before 1970.
    if (modifiedMs !== undefined)
      fs.lutimesSync(osPath(path), current.atime, modifiedMs < 0 ? new Date(modifiedMs) : modifiedMs / 1000)
    const inherited = current.isDirectory() ? current.mode & SETGID : 0
    if (mode !== undefined && (mode | inherited) !== (current.mode & 0o7777))
      fs.chmodSync(osPath(path), mode | inherited)
  } catch (error) {
    // FAT and SMB mounts have no modes, and only its owner may change those of a shared file.
    if (!['EPERM', 'ENOTSUP', 'ENOSYS'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  }
}

/**
 * Skips what an interrupted attempt has written already; never overwrites what someone else appended. If a write
 * fails, the file gets its old length back, so that the whole append can be repeated.
 */
function append({ path, offset, parts }: Operation & { op: 'append' }): void {
  makeDirectories(dirname(path))
  const fd = fs.openSync(osPath(path), 'a+')
  const end = fs.fstatSync(fd).size
  let lengthBefore = Math.min(offset, end)
  try {
    let position = offset
    for (const part of parts)
      for (const bytes of readRange(part)) {
        const present = Buffer.alloc(Math.max(0, Math.min(bytes.length, end - position)))
        if (present.length > 0) fs.readSync(fd, present, 0, present.length, position)
        const isOurs = present.equals(bytes.subarray(0, present.length))
        if (!isOurs) lengthBefore = end
        fs.writeFileSync(fd, isOurs ? bytes.subarray(present.length) : bytes)
        position = isOurs ? position + bytes.length : end
      }
    fs.fdatasyncSync(fd)
  } catch (error) {
    fs.ftruncateSync(fd, lengthBefore)
    throw error
  } finally {
    fs.closeSync(fd)
  }
}

export function* readRange({ file, start, size }: FileRange): Generator<Buffer> {
  if (size === 0) return
  const fd = fs.openSync(osPath(file), 'r')
  try {
    for (let done = 0; done < size;) {
      const buffer = Buffer.allocUnsafe(Math.min(READ_BYTES, size - done))
      const read = fs.readSync(fd, buffer, 0, buffer.length, start + done)
      if (read === 0) throw new Error(`${file} had ${start + size} bytes, and has only ${start + done} now`)
      done += read
      yield buffer.subarray(0, read)
    }
  } finally {
    fs.closeSync(fd)
  }
}

/** The first free name of `path.old`, `path.old-2`, and so on. */
export function backupName(path: string, isReserved: (path: string) => boolean = () => false): string {
  for (let i = 1; ; i++) {
    const name = withSuffix(path, i === 1 ? '.old' : `.old-${i}`)
    if (tryLstat(name) === undefined && !isReserved(name)) return name
  }
}

/** Shortens the name if the suffix would not fit. */
export function withSuffix(path: string, suffix: string): string {
  const cut = path.lastIndexOf('/') + 1
  const name = [...path.slice(cut)]
  while (name.length > 0 && Buffer.byteLength(name.join('') + suffix) > NAME_MAX) name.pop()
  return join(path.slice(0, cut), name.join('') + suffix)
}
