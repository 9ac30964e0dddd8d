import { Buffer } from '#buffer'
import type { FileRef } from '../model/files.ts'

/** Larger file lists are sent as a blob. */
const MESSAGE_FILE_BYTES = 64 * 1024
/** Message bytes per file, excluding the path. */
const FILE_ENTRY_BYTES = 64

export function isLongList(files: readonly FileRef[]): boolean {
  return files.reduce((sum, { path }) => sum + Buffer.byteLength(path) + FILE_ENTRY_BYTES, 0) > MESSAGE_FILE_BYTES
}
