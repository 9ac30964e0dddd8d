import { constants } from 'node:fs'
import { extname } from 'node:path'
import { BLOCK_BYTES, type FileBlock, type FileEntry, stampSize } from '../../../../protocol/caller-files.ts'

/** Files of one kind are probably read alike. Numbered parts, such as `data.001`, are of one kind. */
export function fileKindOf(path: string): string {
  return extname(path).replace(/^\.\d+$/, '')
}

/** 0 for anything but a regular file. */
export function contentBytes([stamp]: FileEntry): number {
  return (parseInt(stamp) & constants.S_IFMT) === constants.S_IFREG ? stampSize(stamp) : 0
}

/** The blocks that hold a file's first `bytes`. */
export function blocksUpTo(path: string, [stamp]: FileEntry, bytes: number): FileBlock[] {
  return Array.from({ length: Math.ceil(bytes / BLOCK_BYTES) }, (_, index) => ({ path, stamp, index }))
}

/** The first block of each file, until they add up to `maxBytes`. */
export function leadingBlocks(
  files: Iterable<readonly [path: string, entry: FileEntry]>,
  maxBytes: number
): FileBlock[] {
  let total = 0
  return [...files].flatMap(([path, entry]) => {
    const bytes = Math.min(contentBytes(entry), BLOCK_BYTES)
    total += bytes
    return total > maxBytes ? [] : blocksUpTo(path, entry, bytes)
  })
}
