// Joins the appends of several commands, and takes those of single commands out again.
import { createHash } from 'node:crypto'
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { stampOf, tryLstat } from '../../fs/entries.ts'
import { type FileRange, type Operation, readRange, setAttributes } from '../../fs/operations.ts'
import { syncPathsNow } from '../../fs/sync.ts'
import { orUndefined } from '../../util/fallible.ts'
import { osPath } from '../../util/os-string.ts'
import type { AppendedRange, Commit, Journal } from './journal.ts'
import { copyXattrs } from './xattrs.ts'

const HASH_CHARS = 16

/** Where the parts stand once they are written one after the other. */
export function rangesOf(
  parts: readonly { readonly key: string; readonly content: FileRange }[],
  offset: number
): AppendedRange[] {
  let end = offset
  return parts.map(({ key, content }) => {
    const start = end
    end += content.size
    return { key, start, size: content.size, hash: hashOf(content) ?? '' }
  })
}

/** Stages a file made of these parts, and returns the operation that puts it in the place of `path`. */
export function rewrite(journal: Journal, path: string, parts: readonly FileRange[]): Operation {
  const current = tryLstat(path)
  const staged = journal.stagingPath(dirname(path))
  const fd = openSync(osPath(staged), 'wx', 0o600)
  try {
    for (const part of parts) for (const bytes of readRange(part)) writeFileSync(fd, bytes)
  } finally {
    closeSync(fd)
  }
  setAttributes(staged, { mode: current === undefined ? undefined : current.mode & 0o7777 })
  const [problem] = copyXattrs([{ staged, source: path }]).values()
  if (problem !== undefined) throw new Error(`the ACL or extended attributes of ${path} cannot be kept: ${problem}`)
  syncPathsNow([staged, dirname(staged)])
  return { op: 'install', path, from: staged, expected: stampOf(current) }
}

/** The commit that removes what these commands appended to a file. Undefined if that is no longer where it was. */
export function withoutAppends(journal: Journal, path: string, keys: ReadonlySet<string>): Commit | undefined {
  const ranges = journal.appended.get(path) ?? []
  const cuts = ranges.filter(({ key }) => keys.has(key)).sort((a, b) => a.start - b.start)
  const current = tryLstat(path)
  const isIntact = ({ start, size, hash }: AppendedRange): boolean => hashOf({ file: path, start, size }) === hash
  if (current?.isFile() !== true || cuts.length === 0 || !cuts.every(isIntact)) return undefined
  const parts: FileRange[] = []
  let position = 0
  for (const { start, size } of [...cuts, { start: current.size, size: 0 }]) {
    if (start < position) return undefined
    parts.push({ file: path, start: position, size: start - position })
    position = start + size
  }
  const kept: AppendedRange[] = []
  let removedBytes = 0
  for (const range of ranges.toSorted((a, b) => a.start - b.start)) {
    if (keys.has(range.key)) removedBytes += range.size
    else kept.push({ ...range, start: range.start - removedBytes })
  }
  return {
    keys: [],
    operations: [rewrite(journal, path, parts)],
    effects: [{ path, kind: 'appended' }],
    appended: { path, ranges: kept, isAll: true }
  }
}

/** Undefined if the file is too short. */
function hashOf(range: FileRange): string | undefined {
  return orUndefined(() => {
    const hash = createHash('sha256')
    for (const bytes of readRange(range)) hash.update(bytes)
    return hash.digest('hex').slice(0, HASH_CHARS)
  })
}
