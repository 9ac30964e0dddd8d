import { createPrivateKey } from 'node:crypto'
import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import {
  type ApiError,
  type File,
  type FileMetadata,
  type GetFilesResponse,
  IdempotencyStrategy,
  RETRYABLE_ERR_FN_DEFAULT,
  Storage
} from '@google-cloud/storage'
import { fetch } from 'undici'
import { NightshiftError } from '../../model/errors.ts'
import { retryAfterMs } from '../../util/http/retry-after.ts'
import { accessDenied, bucketStore, type BucketRefusal } from './bucket.ts'
import type { ResolvedLocation } from './locations.ts'
import { type Connections, checkCustomEndpoint } from '../../network/network-guard.ts'
import { ObjectChanged, type RemoteStore, type StoredObject } from './store-types.ts'
import { skipBytes } from '../../util/skip-bytes.ts'

type GoogleLocation = Extract<ResolvedLocation, { readonly kind: 'gcs' }>

/** Files up to this size are sent in one request, larger ones in parts of this size. */
const PART_BYTES = 8 * 1024 * 1024
/** Excludes custom metadata, which could grow a page to 50 MB. */
const LIST_FIELDS = 'items(name,size,generation,contentEncoding),nextPageToken'

/** Google Cloud Storage with a service account, whose JSON file is the secret key. */
export function openGoogleStorage(location: GoogleLocation, connections: Connections): RemoteStore {
  const { login } = location
  if (login === undefined)
    throw new NightshiftError('NS_E_CONFIG', 'a gs:// address needs a secret with the key of a service account', {
      remedy: 'store one with "nightshift secret set ID --type gcs", and name it; public files can be read by https://'
    })
  const apiEndpoint = checkCustomEndpoint(login.params['endpoint'], connections)
  const storage = new Storage({
    credentials: accountOf(login.secretKey, apiEndpoint === undefined),
    // A placeholder, as objects need no project. Without one the SDK would consult this machine's credentials; a
    // user-supplied one would be substituted for every "{{projectId}}" in a name, without a length limit.
    projectId: 'none',
    // our writes are idempotent
    retryOptions: {
      idempotencyStrategy: IdempotencyStrategy.RetryAlways,
      // the SDK ignores `Retry-After`, so the caller retries those
      retryableErrorFn: error => retryAfterMs(error.response?.headers) === 0 && RETRYABLE_ERR_FN_DEFAULT(error)
    },
    ...(apiEndpoint === undefined ? {} : { apiEndpoint })
  })
  const bucket = storage.bucket(location.bucket)
  // The SDK does not escape the name in URLs, and could be made to buffer an object of any size as a listing.
  if (!/^\w[\w.-]*$/.test(bucket.name))
    throw new NightshiftError('NS_E_CONFIG', `${JSON.stringify(location.bucket)} is not a valid bucket name`, {
      remedy: 'give the bucket alone as bucketName, and the directory in it as name'
    })
  const objectOf = ({ name = '', size, generation, contentEncoding }: FileMetadata): StoredObject => ({
    key: name,
    size: contentEncoding?.toLowerCase() === 'gzip' ? undefined : Number(size),
    version: String(generation)
  })

  return bucketStore(location, {
    async find(key) {
      // invalid names, whose URLs would resolve to the bucket or its full listing
      if (key === '.' || key === '..') return undefined
      try {
        const [metadata] = await bucket.file(key).getMetadata()
        return objectOf({ ...metadata, name: key })
      } catch (error) {
        if ((error as ApiError).code === 404) return undefined
        throw error
      }
    },
    async *list(prefix) {
      let next: object | null = { prefix, fields: LIST_FIELDS }
      while (next !== null) {
        const page: GetFilesResponse = await bucket.getFiles({ ...next, autoPaginate: false })
        yield ((page[2] as { readonly items?: readonly FileMetadata[] }).items ?? []).map(objectOf)
        next = page[1]
      }
    },
    // The SDK's read stream crashes the process when aborted early or when an error response is truncated.
    async read({ key, size, version = '' }, start, signal) {
      const path = `b/${encodeURIComponent(bucket.name)}/o/${encodeURIComponent(key)}`
      const uri = `${storage.baseUrl}/${path}?alt=media&generation=${encodeURIComponent(version)}`
      // a gzip-encoded object has no ranges; the dispatcher decompresses it
      const part: Record<string, string> =
        size === undefined ? { 'accept-encoding': 'gzip' } : { range: `bytes=${start}-` }
      const headers = { ...(await authHeaders(storage, uri)), ...part }
      const response = await fetch(uri, { headers, signal, dispatcher: connections.dispatcher }).catch(
        (error: unknown) => {
          throw (error as Error).cause ?? error
        }
      )
      const { ok, status, body } = response
      if (ok && body !== null)
        return {
          data: skipBytes(body as AsyncIterable<Uint8Array>, status === 206 ? 0 : start),
          version: response.headers.get('x-goog-generation') ?? undefined,
          discard: async () => await body.cancel()
        }
      await body?.cancel()
      throw Object.assign(new Error(`its service answered ${status}`), { code: status, response })
    },
    async write(key, data, size, signal) {
      const file = bucket.file(key)
      if (size <= PART_BYTES) await file.save(await buffer(data), { resumable: false })
      else await sendInParts(file, data, signal)
    },
    async tryWrite(key) {
      // an upload that is never continued expires
      await bucket.file(key).createResumableUpload()
      return false
    },
    async copy({ key, version: generation }, to) {
      const [copy] = await bucket.file(key, { generation }).copy(bucket.file(to))
      return String((await copy.getMetadata())[0].generation)
    },
    async remove(key) {
      await bucket.file(key).delete({ ignoreNotFound: true })
    },
    refusalOf: error => REASONS[(error as ApiError).code ?? 0]
  })
}

/**
 * After an abort the SDK would finish and retry the current part. On a slow connection such parts would accumulate in
 * memory, outside the user's concurrency limit.
 */
async function sendInParts(file: File, data: Readable, signal: AbortSignal): Promise<void> {
  const controller = new AbortController()
  // the SDK would overwrite a signal passed as a request option
  const adapter = async (request: object, send: (request: object) => Promise<unknown>): Promise<unknown> =>
    await send({ ...request, signal: controller.signal })
  file.interceptors.push({ request: options => ({ uri: '', ...options, adapter }) })
  try {
    await pipeline(data, file.createWriteStream({ resumable: true, chunkSize: PART_BYTES }), { signal })
  } finally {
    controller.abort()
  }
}

/** The authorization headers that the SDK would send. */
async function authHeaders(storage: Storage, uri: string): Promise<Readonly<Record<string, string>>> {
  return await new Promise((resolve, reject) => {
    storage.makeAuthenticatedRequest(
      { uri },
      { onAuthenticated: (error, request) => (error === null ? resolve({ ...request?.headers }) : reject(error)) }
    )
  })
}

/** DER prefix of an RSA key in hex: PKCS#1 or PKCS#8. */
const RSA_HEAD = /^3082.{4}020100(02|300d06092a864886f70d010101)/
/** Size limit of each key component, sufficient for 4096 bits. */
const MAX_KEY_BYTES = { n: 512, e: 4, d: 512, p: 256, q: 256, dp: 256, dq: 256, qi: 256 }

/**
 * Re-encodes an RSA key with only its standard, size-checked components. Signing is synchronous, and a crafted key of
 * normal length can take seconds per signature.
 */
function sanitizeRsaKey(pem: string): string | undefined {
  const der = Buffer.from(pem.split('-----')[2] ?? '', 'base64')
  // other key types can be as slow just to parse
  const form = RSA_HEAD.exec(der.toString('hex', 0, 20))?.[1]
  if (form === undefined) return undefined
  const given = createPrivateKey({ key: der, format: 'der', type: form === '02' ? 'pkcs1' : 'pkcs8' })
  const key: Record<string, unknown> = { ...given.export({ format: 'jwk' }) }
  if (Object.entries(MAX_KEY_BYTES).some(([name, max]) => Buffer.byteLength(key[name] as string, 'base64url') > max))
    return undefined
  return createPrivateKey({ key, format: 'jwk' }).export({ type: 'pkcs8', format: 'pem' }).toString()
}

/** @param signs false for the owner's emulator, which needs no key */
function accountOf(json: string, signs: boolean) {
  try {
    const { client_email, private_key: given } = JSON.parse(json) as Record<string, unknown>
    const private_key = typeof given === 'string' && signs ? sanitizeRsaKey(given) : given
    if (typeof client_email === 'string' && typeof private_key === 'string') return { client_email, private_key }
  } catch {
    // reported below
  }
  throw new NightshiftError('NS_E_CONFIG', 'the secret key of a gcs secret is not a service account key', {
    remedy: 'store the whole JSON file of a service account key as the secret key, or use gcp with HMAC keys'
  })
}

const PERMISSIONS_REMEDY = 'check the names and the permissions of the service account'
const REASONS: Readonly<Record<number, BucketRefusal>> = {
  401: ['its service does not know this account', PERMISSIONS_REMEDY],
  403: accessDenied(PERMISSIONS_REMEDY),
  404: ['there is no such bucket, or the file was changed while it was read', PERMISSIONS_REMEDY, ObjectChanged]
}
