import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { type ApiError, type File, type GetFilesResponse, IdempotencyStrategy, Storage } from '@google-cloud/storage'
import { fetch } from 'undici'
import { NightshiftError } from '../model/errors.ts'
import { bucketStore, type BucketRefusal, type StoredObject } from './bucket.ts'
import type { Place } from './locations.ts'
import { type Connections, ownEndpoint } from './network-guard.ts'
import type { RemoteStore } from './remote-stores.ts'

type GooglePlace = Extract<Place, { readonly kind: 'gcs' }>

/** Files up to this size are sent in one request, larger ones in pieces of it, bytes. */
const PART_BYTES = 8 * 1024 * 1024

/** Google Cloud Storage with a service account, whose JSON file is the secret key. */
export function openGoogleStorage(place: GooglePlace, connections: Connections): RemoteStore {
  const { login } = place
  if (login === undefined)
    throw new NightshiftError('NS_E_CONFIG', 'a gs:// address needs a secret with the key of a service account', {
      remedy: 'store one with "nightshift secret set ID --type gcs", and name it; public files can be read by https://'
    })
  const apiEndpoint = ownEndpoint(login.params['endpoint'], connections)
  const storage = new Storage({
    credentials: accountOf(login.secretKey),
    // Files need no project. Without one the library would ask this machine's own account, and that of the user it
    // would put in for each "{{projectId}}" of a name, however long that gets.
    projectId: 'none',
    // a second try writes the same
    retryOptions: { idempotencyStrategy: IdempotencyStrategy.RetryAlways },
    ...(apiEndpoint === undefined ? {} : { apiEndpoint })
  })
  const bucket = storage.bucket(place.bucket)
  // the library puts it into addresses as it is, and would hold a file of any size in memory as the list of the bucket
  if (!/^\w[\w.-]*$/.test(bucket.name))
    throw new NightshiftError('NS_E_CONFIG', `${JSON.stringify(place.bucket)} is no name of a bucket`, {
      remedy: 'give the bucket alone as bucketName, and the folder in it as name'
    })
  const objectOf = ({ name, metadata }: File): StoredObject => ({
    key: name,
    size: Number(metadata.size),
    version: String(metadata.generation)
  })

  return bucketStore(place, {
    async find(key) {
      const file = bucket.file(key)
      try {
        await file.getMetadata()
        return objectOf(file)
      } catch (error) {
        if ((error as ApiError).code === 404) return undefined
        throw error
      }
    },
    async *list(prefix) {
      let next: object | null = { prefix }
      while (next !== null) {
        const page: GetFilesResponse = await bucket.getFiles({ ...next, autoPaginate: false })
        yield page[0].map(objectOf)
        next = page[1]
      }
    },
    // not with the stream of the library: it ends the process when it is stopped early, or a refusal breaks off
    async read({ key, version = '' }, start, signal) {
      const path = `b/${encodeURIComponent(bucket.name)}/o/${encodeURIComponent(key)}`
      const uri = `${storage.baseUrl}/${path}?alt=media&generation=${encodeURIComponent(version)}`
      const headers = { ...(await loginHeaders(storage, uri)), range: `bytes=${start}-` }
      const { ok, status, body } = await fetch(uri, { headers, signal, dispatcher: connections.dispatcher }).catch(
        (error: unknown) => {
          throw (error as Error).cause ?? error
        }
      )
      if (ok && body !== null) return body as AsyncIterable<Uint8Array>
      await body?.cancel()
      throw Object.assign(new Error(`its service answered ${status}`), { code: status })
    },
    async write(key, data, size, signal) {
      const file = bucket.file(key)
      if (size <= PART_BYTES) await file.save(await buffer(data), { resumable: false })
      else await pipeline(data, file.createWriteStream({ resumable: true, chunkSize: PART_BYTES }), { signal })
    },
    refusalOf: error => REASONS[(error as ApiError).code ?? 0]
  })
}

/** What the library would send to say who asks. */
async function loginHeaders(storage: Storage, uri: string): Promise<Readonly<Record<string, string>>> {
  return await new Promise((resolve, reject) => {
    storage.makeAuthenticatedRequest(
      { uri },
      { onAuthenticated: (error, request) => (error === null ? resolve({ ...request?.headers }) : reject(error)) }
    )
  })
}

/**
 * Longest private key, characters: enough for 4096 bits. The library signs with it while nothing else runs, and twice
 * the length takes eight times as long.
 */
const MOST_KEY_CHARS = 3400

function accountOf(json: string) {
  try {
    const { client_email, private_key } = JSON.parse(json) as Record<string, unknown>
    if (typeof client_email === 'string' && typeof private_key === 'string' && private_key.length <= MOST_KEY_CHARS)
      return { client_email, private_key }
  } catch {
    // the error below says what is needed
  }
  throw new NightshiftError('NS_E_CONFIG', 'the secret key of a gcs secret is no service account', {
    remedy: 'store the whole JSON file of a service account key as the secret key, or use gcp with HMAC keys'
  })
}

const RIGHTS = 'check the names and the rights of the service account'
const REASONS: Readonly<Record<number, BucketRefusal>> = {
  401: ['its service does not know this account', RIGHTS],
  403: ['access is denied', RIGHTS],
  404: ['there is no such bucket, or the file was changed while it was read', RIGHTS]
}
