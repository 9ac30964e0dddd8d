import { hash } from 'node:crypto'

/** SHA-256 of short parts, concatenated. Unlike `createHash`, it leaves no native object for the collector. */
export function sha256Parts(...parts: readonly (string | Uint8Array)[]): Buffer {
  const bytes = Buffer.concat(parts.map(part => (typeof part === 'string' ? Buffer.from(part) : part)))
  // a string is copied into Node's buffer pool, while a returned buffer needs its own allocation
  return Buffer.from(hash('sha256', bytes, 'binary'), 'binary')
}
