import type { Readable } from 'node:stream'
import {
  BlobServiceClient,
  type RestError,
  StorageResponseFormat,
  StorageSharedKeyCredential
} from '@azure/storage-blob'
import { NightshiftError } from '../../model/errors.ts'
import { acquireParsePermit } from '../../util/time-slicing.ts'
import { azureLogin } from './azure-login.ts'
import { accessDenied, ARCHIVED, bucketStore, type BucketRefusal, CHANGED } from './bucket.ts'
import type { ResolvedLocation } from './locations.ts'
import { type Connections, checkCustomEndpoint } from '../../network/network-guard.ts'
import { ObjectChanged, type RemoteStore } from './store-types.ts'

type AzureLocation = Extract<ResolvedLocation, { readonly kind: 'azure' }>

/** Minimum upload part size. Azure allows 50,000 parts, so large files need larger ones. */
const PART_BYTES = 8 * 1024 * 1024
const MAX_PARTS = 50_000
const PART_CONCURRENCY = 4
const COPY_POLL_MS = 500
/** With the default of 5000, parsing a page of long names blocks the event loop for seconds. */
const PAGE = { maxPageSize: 500 }
/** The default, Apache Arrow, is read as a stream, which `THROTTLE` does not see. */
const LIST_FORMAT = StorageResponseFormat.Xml

interface SdkRequest {
  readonly abortSignal?: AbortSignal
}

type Send = (request: SdkRequest) => Promise<{ readonly bodyAsText?: string | null }>

/** Throttles response parsing. At this position the policy gets a response before any parser does. */
const THROTTLE = {
  position: 'perRetry',
  policy: {
    name: 'turnToParse',
    async sendRequest(request: SdkRequest, next: Send): Promise<object> {
      const response = await next(request)
      await acquireParsePermit(response.bodyAsText?.length ?? 0, request.abortSignal)
      return response
    }
  }
}

/** Azure Blob Storage. The access key of the secret is the name of the storage account. */
export function openAzureStorage(location: AzureLocation, connections: Connections): RemoteStore {
  const { login } = location
  if (login === undefined)
    throw new NightshiftError('NS_E_CONFIG', 'an az:// address needs a secret with the name and key of the account', {
      remedy: 'store one with "nightshift secret set ID --type azure", and name it'
    })
  const { account, endpoint, sas, key: accountKey } = azureLogin(login)
  if (!/^[\w$][\w-]*$/.test(location.container))
    throw new NightshiftError('NS_E_CONFIG', `${JSON.stringify(location.container)} is not a valid container name`, {
      remedy: 'give the container alone as bucketName, and the directory in it as name'
    })
  const url = checkCustomEndpoint(endpoint, connections) ?? `https://${account}.blob.core.windows.net`
  const agent = /^http:/i.test(url) ? connections.httpAgent : connections.httpsAgent
  // the SDK uses both, although its types omit them
  const options: object = { agent, additionalPolicies: [THROTTLE] }
  const container = new BlobServiceClient(
    sas === undefined ? url : `${url}?${sas}`,
    sas === undefined ? new StorageSharedKeyCredential(account, accountKey) : undefined,
    options
  ).getContainerClient(location.container)

  return bucketStore(location, {
    async find(key, abortSignal) {
      try {
        const { contentLength = 0, etag, metadata } = await container.getBlobClient(key).getProperties({ abortSignal })
        return isDirectory(metadata) ? undefined : { key, size: contentLength, version: etag }
      } catch (error) {
        if ((error as RestError).statusCode === 404) return undefined
        throw error
      }
    },
    async *list(prefix, abortSignal) {
      for await (const { segment } of container
        .listBlobsFlat({ prefix, abortSignal, includeMetadata: true, responseFormat: LIST_FORMAT })
        .byPage(PAGE))
        yield segment.blobItems
          .filter(({ metadata }) => !isDirectory(metadata))
          .map(({ name, properties }) => ({
            key: name,
            size: properties.contentLength ?? 0,
            version: properties.etag,
            ...(properties.accessTier === 'Archive' && { isArchived: true })
          }))
    },
    async read({ key, version }, start, abortSignal) {
      const conditions = version === undefined ? {} : { ifMatch: version }
      const response = await container.getBlobClient(key).download(start, undefined, { abortSignal, conditions })
      const data = response.readableStreamBody as Readable
      return { data, version: response.etag, discard: () => data.destroy() }
    },
    async write(key, data, size, signal) {
      const partSize = Math.max(PART_BYTES, Math.ceil(size / MAX_PARTS))
      // `AbortSignal.any` would leak: Node retains such signals while they have a listener, and the SDK leaves one
      const controller = new AbortController()
      const [abortSignal, stop] = [controller.signal, (): void => controller.abort()]
      signal.addEventListener('abort', stop)
      // The SDK never aborts part requests, so they would stay in memory after a cancellation or an early error
      // response.
      const blob = container.getBlockBlobClient(key)
      const stage = blob.stageBlock.bind(blob)
      blob.stageBlock = async (id, body, length, given) => await stage(id, body, length, { ...given, abortSignal })
      try {
        await blob.uploadStream(data, partSize, PART_CONCURRENCY, { abortSignal })
      } finally {
        signal.removeEventListener('abort', stop)
        stop()
      }
    },
    async tryWrite(key, abortSignal) {
      // a block that is never committed expires
      await container.getBlockBlobClient(key).stageBlock('AAAA', Buffer.from('\n'), 1, { abortSignal })
      return false
    },
    async copy({ key, version }, to, abortSignal) {
      const blob = container.getBlobClient(to)
      const sourceConditions = version === undefined ? {} : { ifMatch: version }
      const options = { abortSignal, sourceConditions, intervalInMs: COPY_POLL_MS }
      const { copyStatus } = await (
        await blob.beginCopyFromURL(container.getBlobClient(key).url, options)
      ).pollUntilDone()
      if (copyStatus !== 'success') throw new Error(`a copy has ended as ${copyStatus}`)
      return (await blob.getProperties({ abortSignal })).etag
    },
    async remove(key, abortSignal) {
      await container.getBlobClient(key).deleteIfExists({ abortSignal })
    },
    refusalOf: error =>
      (error as RestError).code === 'BlobArchived' ? ARCHIVED : REASONS[(error as RestError).statusCode ?? 0]
  })
}

/** With a hierarchical namespace a directory is an empty blob with this mark, and no slash at the end of its name. */
function isDirectory(metadata: Readonly<Record<string, string>> = {}): boolean {
  return Object.entries(metadata).some(([name, value]) => `${name}=${value}`.toLowerCase() === 'hdi_isfolder=true')
}

const PERMISSIONS_REMEDY =
  'check the names and the key of the storage account, or the expiry and the permissions of the SAS'
const REASONS: Readonly<Record<number, BucketRefusal>> = {
  401: accessDenied(PERMISSIONS_REMEDY),
  403: accessDenied(PERMISSIONS_REMEDY),
  404: ['there is no such container or file', PERMISSIONS_REMEDY, ObjectChanged],
  412: CHANGED
}
