// Writes and compares the files that a transaction stages beside their targets.
import * as fs from 'node:fs'
import { readRange } from '../../fs/operations.ts'
import { osPath } from '../../util/os-string.ts'
import type { Content } from './changes.ts'

export async function stage(path: string, content: Content, mode: number): Promise<void> {
  const fd = fs.openSync(osPath(path), 'wx', mode | 0o600)
  try {
    if (content.movable !== undefined && tryMove(content.movable, path, fs.fstatSync(fd))) return
    for await (const bytes of content.read()) fs.writeFileSync(fd, bytes)
  } finally {
    fs.closeSync(fd)
  }
}

function tryMove(from: string, to: string, { uid, gid }: fs.Stats): boolean {
  try {
    fs.chownSync(from, uid, gid)
    fs.renameSync(from, osPath(to))
    return true
  } catch {
    // It is on another file system.
    return false
  }
}

export function haveSameContent(a: string, b: string): boolean {
  const [first, second] = [fs.lstatSync(osPath(a)), fs.lstatSync(osPath(b))]
  if (first.isSymbolicLink() && second.isSymbolicLink())
    return fs.readlinkSync(osPath(a), 'hex') === fs.readlinkSync(osPath(b), 'hex')
  if (!first.isFile() || !second.isFile() || first.size !== second.size) return false
  let start = 0
  for (const bytes of readRange({ file: a, start, size: first.size })) {
    if (!bytes.equals(Buffer.concat([...readRange({ file: b, start, size: bytes.length })]))) return false
    start += bytes.length
  }
  return true
}

/** Gives a staged file the group of another, and as root its owner too. Returns false if that is not allowed. */
export function keepOwnership(source: string, staged: string): boolean {
  const [wanted, own] = [fs.lstatSync(osPath(source)), fs.lstatSync(osPath(staged))]
  const uid = process.getuid?.() === 0 ? wanted.uid : own.uid
  if (own.uid === uid && own.gid === wanted.gid) return true
  try {
    fs.chownSync(osPath(staged), uid, wanted.gid)
    // That has cleared the setuid and setgid bits.
    fs.chmodSync(osPath(staged), own.mode & 0o7777)
    return true
  } catch {
    return false
  }
}
