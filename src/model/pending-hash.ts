import type { BlobRef } from './services.ts'

// Hashing a large input takes longer than everything else before its first chunk, so a job starts without the hashes.

/** Stands for a hash that has not been computed. */
export const UNKNOWN_HASH = '0'.repeat(64)

/** "not-yet-a-sha256" in hex. Finding a real hash that ends in 128 given bits is infeasible. */
const PROVISIONAL_SUFFIX = '6e6f742d7965742d612d736861323536'

/** The key under which a lent file is stored and named in a job until it has been hashed. */
export const provisionalKey = (uuid: string): string => uuid.replaceAll('-', '') + PROVISIONAL_SUFFIX

/** The key of every input file that is only known from the listing of its bucket. */
export const LISTED_KEY = provisionalKey('0'.repeat(32))

export const hasProvisionalKey = ({ sha256 }: Pick<BlobRef, 'sha256'>): boolean => sha256.endsWith(PROVISIONAL_SUFFIX)

/** Where a scan found the bytes of a chunk. A listed object has no parts, and the checksum of its version. */
export interface ChunkOrigin {
  /** index into the job's source files */
  readonly file: number
  readonly parts: readonly { readonly start: number; readonly end: number }[]
  /** detects a write between scan and copy that leaves the file's size and mtime as they were */
  readonly crc32: number
}

export interface ChunkRef extends BlobRef {
  readonly origin?: ChunkOrigin
  /** without an origin: the index of its source file, if the job has several */
  readonly file?: number
  /** the name under which it was added to an open job */
  readonly key?: string
  /** no worker's reputation is enough to accept its result */
  readonly mustCheck?: true
}

/** True for a chunk that cannot run yet, because its bytes are still only in the input file. */
export const awaitsIngest = ({ sha256, origin }: ChunkRef): boolean => origin !== undefined && sha256 === UNKNOWN_HASH
