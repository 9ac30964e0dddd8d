// File names for keys, such as those of a bucket's objects or of an open job's chunks.
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { pathProblem } from '../model/paths.ts'

/** Control characters, backslashes, the colon of a drive, and the first character of "", "." and ".." as a name. */
const UNSAFE_IN_PATH = /[\u0000-\u001f\u007f\\]|(?<=^[A-Za-z]):|(?<=^|\/)(?:\/|\.(?=\.?(?:\/|$)))/g

/** The relative path for a key. What no file name may hold is percent-encoded. */
export function filePathOf(key: string): string {
  const normal = key.toWellFormed().normalize('NFC')
  const path = normal.replaceAll(UNSAFE_IN_PATH, sign => `%${Buffer.from(sign).toString('hex').toUpperCase()}`)
  return pathProblem(path) === undefined ? path : withHashOfKey(path, key)
}

/** For a path that is too long, or that another key has too. */
export function withHashOfKey(path: string, key: string): string {
  const { dir, name, ext } = posix.parse(path)
  const end = `~${hash('sha256', key).slice(0, 12)}${ext.slice(0, 12)}`.toWellFormed()
  const marked = posix.join(dir, name.slice(0, 60).toWellFormed() + end)
  return pathProblem(marked) === undefined ? marked : end
}
