import { closeSync, constants, fstatSync, openSync, readdirSync, readSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { comparePaths, pathProblem } from '../../model/paths.ts'
import type { Limits } from '../../model/task.ts'

export const MAX_SYNC_BYTES = 64 * 1024
const MAX_SYNC_FILES = 16

interface SmallResult {
  readonly path: string
  readonly content: Uint8Array
}

/**
 * Reads and deletes the results if they are a few small, valid files without subdirectories. Otherwise it changes
 * nothing and returns undefined, so that the general collector reports any error.
 */
export function takeSmallResults(dir: string, limits: Limits): readonly SmallResult[] | undefined {
  const paths = readdirSync(dir)
  if (paths.length > Math.min(MAX_SYNC_FILES, limits.outputFiles)) return undefined
  const files: SmallResult[] = []
  let bytesLeft = Math.min(MAX_SYNC_BYTES, limits.outputBytes)
  for (const path of paths.sort(comparePaths)) {
    if (path.includes('\ufffd') || pathProblem(path) !== undefined) return undefined
    const content = readRegularFile(join(dir, path), bytesLeft)
    if (content === undefined) return undefined
    bytesLeft -= content.length
    files.push({ path, content })
  }
  for (const path of paths) unlinkSync(join(dir, path))
  return files
}

function readRegularFile(path: string, maxBytes: number): Uint8Array | undefined {
  let fd: number | undefined
  try {
    fd = openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK)
    const stats = fstatSync(fd)
    if (!stats.isFile() || stats.size > maxBytes) return undefined
    const content = Buffer.alloc(stats.size)
    return readSync(fd, content) === stats.size ? content : undefined
  } catch {
    return undefined
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}
