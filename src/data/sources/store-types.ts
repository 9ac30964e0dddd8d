import type { SignedRequest, SignedWriters } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { BlobRef } from '../../model/services.ts'

/** The credentials are valid, but lack a permission. */
export class AccessDenied extends NightshiftError {}

/** The server lacks an operation. */
export class UnsupportedRequest extends NightshiftError {}

/** The version that was to be read is gone. */
export class ObjectChanged extends NightshiftError {}

export interface StoredObject {
  readonly key: string
  /** undefined if the object is decompressed in transit */
  readonly size: number | undefined
  /** ETag or generation */
  readonly version: string | undefined
  /** a listing shows a storage class that may need a restore */
  readonly isArchived?: boolean
  /** `find` shows a retention or a legal hold */
  readonly isRetained?: boolean
}

/** Servers differ in whether they quote an ETag, and a proxy may mark it as weak. */
export const bareVersion = (version: string | undefined): string | undefined => version?.replaceAll(/^W\/|"/g, '')

export interface RemoteFile {
  /** relative, `/`-separated */
  readonly path: string
  /** absent if not known in advance */
  readonly size?: number
  /** set for a file in a bucket */
  readonly object?: StoredObject
  /** The content from byte `start` on. */
  readonly open: (start: number, signal: AbortSignal) => AsyncIterable<Uint8Array>
}

/** Remote storage, opened with the job's credentials. A NightshiftError is permanent; any other error is retryable. */
export interface RemoteStore {
  /**
   * Lists the file, directory or pattern. Empty if nothing matches.
   * @param onLargeListing awaited before a large listing continues, for backpressure
   */
  readonly list: (signal: AbortSignal, onLargeListing?: () => Promise<void>) => Promise<readonly RemoteFile[]>
  /**
   * Atomically writes a file below the location.
   * @param sha256 of the data, which saves hashing it for the request's signature
   */
  readonly write: (
    path: string,
    data: AsyncIterable<Uint8Array>,
    size: number,
    signal: AbortSignal,
    sha256?: string
  ) => Promise<void>
  /** set for a bucket */
  readonly objects?: BucketObjects
}

/** The objects of a bucket, by their whole keys. */
export interface BucketObjects {
  readonly bucket: string
  /** tells the servers of two buckets apart, although one server can have several names */
  readonly service: string
  /** of the keys below the location, taken as a directory */
  readonly prefix: string
  /** The paths below the location, without staging keys. Stops once it has `max` of them. */
  readonly paths: (max: number, signal: AbortSignal) => Promise<readonly string[]>
  /** The key of a path below the location. */
  readonly keyOf: (path: string) => string
  /** Reads that version of an object, or fails. */
  readonly file: (object: StoredObject) => RemoteFile
  readonly find: (key: string, signal: AbortSignal) => Promise<StoredObject | undefined>
  /** Copies that version of an object within the bucket, and returns the version of the copy. */
  readonly copy: (object: StoredObject, key: string, signal: AbortSignal) => Promise<string | undefined>
  readonly remove: (key: string, signal: AbortSignal) => Promise<void>
  /** Deletes all objects of a directory below the location. */
  readonly removeDirectory: (path: string, signal: AbortSignal) => Promise<void>
  /**
   * Fails if nothing can be written below the location. Stores nothing.
   * @returns false if the write was denied by a policy, which may still allow other names
   */
  readonly checkWrite: (signal: AbortSignal) => Promise<boolean>
  readonly signer?: RequestSigner
  /** Tests what the server enforces of a signed write. Leaves objects in this directory below the location. */
  readonly probeWriters: (path: string, signal: AbortSignal) => Promise<SignedWriters>
}

export interface RequestSigner {
  /** A request for this version of an object. */
  readonly signRead: (
    object: { readonly key: string; readonly version: string },
    signal: AbortSignal
  ) => Promise<SignedRequest>
  /** A request that creates an object with exactly this content. */
  readonly signWrite: (key: string, content: BlobRef, signal: AbortSignal) => Promise<SignedRequest>
  /** An object with the SHA-256 that its server has verified; that is empty if it has verified none. */
  readonly inspect: (
    key: string,
    signal: AbortSignal
  ) => Promise<(StoredObject & { readonly sha256: string }) | undefined>
}
