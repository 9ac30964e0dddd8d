import { Buffer } from '#buffer'
import { sha256Bytes } from '#crypto'

/** SHA-256 of short parts, concatenated. */
export function sha256Parts(...parts: readonly (string | Uint8Array)[]): Buffer {
  return sha256Bytes(Buffer.concat(parts.map(part => (typeof part === 'string' ? Buffer.from(part) : part))))
}
