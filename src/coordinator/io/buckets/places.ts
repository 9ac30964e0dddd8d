import { createHash } from 'node:crypto'
import { readRemoteFile } from '../../../data/sources/remote-stores.ts'
import type { BucketObjects, RemoteStore, StoredObject } from '../../../data/sources/store-types.ts'
import type { DataLocation } from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'

export interface OpenedBucket {
  readonly store: RemoteStore
  readonly objects: BucketObjects
  /** display name */
  readonly name: string
}

/** A client is reused for this long. After that it reads its secret again, so that temporary keys can be replaced. */
const REUSE_MS = 30_000

const opened = new WeakMap<object, Map<string, Promise<OpenedBucket>>>()

/** Opens a job's source or destination with its user's credentials. */
export async function openBucket(
  io: CoordinatorIo,
  job: { readonly id: string; readonly user: string; readonly startedAt?: number },
  location: DataLocation
): Promise<OpenedBucket> {
  const clients = opened.get(io.state) ?? new Map<string, Promise<OpenedBucket>>()
  opened.set(io.state, clients)
  // a retry starts anew, often because the secret was corrected
  const key = JSON.stringify([job.id, job.startedAt, location])
  const known = clients.get(key)
  if (known !== undefined) return await known
  const bucket = io
    .openPlace(job, location)
    .then(({ store, name }) => ({ store, name, objects: store.objects as BucketObjects }))
  clients.set(key, bucket)
  bucket.catch(() => clients.delete(key))
  setTimeout(() => clients.delete(key), REUSE_MS).unref()
  return await bucket
}

/** Servers differ in whether they quote an ETag. */
export const isSameVersion = (a: StoredObject, b: StoredObject | undefined): boolean =>
  a.size === b?.size && a.version?.replaceAll('"', '') === b?.version?.replaceAll('"', '')

/** Reads an object whose hash is known. The last piece is held back until the hash has matched. */
export async function* readUnchanged(
  { objects, name }: OpenedBucket,
  object: StoredObject,
  sha256: string,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  const hash = createHash('sha256')
  let last: Uint8Array | undefined
  for await (const part of readRemoteFile(objects.file(object), signal)) {
    if (last !== undefined) yield last
    hash.update(part)
    last = part
  }
  if (hash.digest('hex') !== sha256) throw changedObject(name, object.key)
  if (last !== undefined) yield last
}

export const changedObject = (place: string, key: string): NightshiftError =>
  new NightshiftError('NS_E_INPUT_UNREADABLE', `${place}: ${key} was changed or deleted since the job has used it`, {
    remedy: 'submit the job again with --reuse, which runs only the chunks that this affects'
  })
