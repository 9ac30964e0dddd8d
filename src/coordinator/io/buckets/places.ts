import { readRemoteFile } from '../../../data/sources/remote-stores.ts'
import {
  bareVersion,
  type BucketObjects,
  ObjectChanged,
  type RemoteStore,
  type StoredObject
} from '../../../data/sources/store-types.ts'
import type { DataLocation } from '../../../model/block.ts'
import { type ErrorCode, NightshiftError } from '../../../model/errors.ts'
import type { JobRecord } from '../../job-state.ts'
import { reuseCommand } from '../../remedies.ts'
import type { StorageIo } from '../storage-io.ts'
import { withHashCheck } from '../../../util/verified-content.ts'

export interface OpenedBucket {
  readonly store: RemoteStore
  readonly objects: BucketObjects
  readonly name: string
}

/** A client is reused for this long. After that it reads its secret again, so that temporary keys can be replaced. */
const REUSE_MS = 30_000

/** Opens a job's source or destination with its user's credentials. */
export class BucketClient {
  readonly #io: StorageIo
  readonly #job: { readonly id: string; readonly user: string; readonly startedAt?: number }
  #opened: { readonly bucket: Promise<OpenedBucket>; readonly at: number; readonly startedAt?: number } | undefined

  constructor(io: StorageIo, job: Pick<JobRecord, 'id' | 'user'>) {
    this.#io = io
    this.#job = job
  }

  /** @param location the same in every call */
  async open(location: DataLocation): Promise<OpenedBucket> {
    const [at, { startedAt }] = [performance.now(), this.#job]
    // a retry starts anew, often because the secret was corrected
    if (this.#opened === undefined || at - this.#opened.at > REUSE_MS || this.#opened.startedAt !== startedAt) {
      const bucket = this.#io
        .openPlace(this.#job, location)
        .then(({ store, name }) => ({ store, name, objects: store.objects as BucketObjects }))
      bucket.catch(() => (this.#opened = undefined))
      this.#opened = { bucket, at, startedAt }
    }
    return await this.#opened.bucket
  }
}

export const isSameVersion = (a: StoredObject, b: StoredObject | undefined): boolean =>
  a.size === b?.size && bareVersion(a.version) === bareVersion(b?.version)

/** Reads the version of an object that a job has seen before. */
export async function* readVersion(
  record: JobRecord,
  bucket: OpenedBucket,
  object: StoredObject,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  try {
    yield* readRemoteFile(bucket.objects.file(object), signal)
  } catch (error) {
    throw error instanceof ObjectChanged ? changedObject(record, bucket, object) : error
  }
}

/** Reads an object whose hash is known. The last piece is held back until the hash has matched. */
export async function* readUnchanged(
  record: JobRecord,
  bucket: OpenedBucket,
  object: StoredObject,
  sha256: string,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  const parts = readVersion(record, bucket, object, signal)
  yield* withHashCheck(parts, sha256, () => changedObject(record, bucket, object))
}

export const changedObject = (
  record: JobRecord,
  { name }: OpenedBucket,
  { key }: StoredObject,
  code: ErrorCode = 'NS_E_INPUT_UNREADABLE'
): NightshiftError =>
  new NightshiftError(code, `${name}: ${key} was changed or deleted since the job has used it`, {
    remedy: `run only the chunks that this affects: ${reuseCommand(record)}`
  })
