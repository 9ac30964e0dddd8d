import { hash } from 'node:crypto'
import { Readable } from 'node:stream'
import {
  AbortMultipartUploadCommand,
  CopyObjectCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
  type ListObjectsV2Request,
  NoSuchKey,
  NotFound,
  PutObjectCommand,
  S3Client,
  type S3ServiceException,
  UploadPartCommand
} from '@aws-sdk/client-s3'
import { Upload } from '@aws-sdk/lib-storage'
import { expectManyListeners } from '#timers'
import { NightshiftError } from '../../model/errors.ts'
import { acquireParsePermit } from '../../util/time-slicing.ts'
import { collectBytes } from '../../util/byte-queue.ts'
import { skipBytes } from '../../util/skip-bytes.ts'
import { copySource, s3Signer } from './s3-signer.ts'
import { probeWriters } from './write-probe.ts'
import { accessDenied, ARCHIVED, type Bucket, bucketStore, type BucketRefusal, CHANGED } from './bucket.ts'
import type { ResolvedLocation } from './locations.ts'
import { type Connections, SOURCE_READ_TIMEOUT_MS } from '../../network/network-guard.ts'
import { type RemoteStore, UnsupportedRequest } from './store-types.ts'

type S3Location = Extract<ResolvedLocation, { readonly kind: 's3' }>
type Command = Parameters<S3Client['send']>[0]
type PageStart = Pick<ListObjectsV2Request, 'ContinuationToken' | 'StartAfter'>

/** Minimum upload part size. S3 allows 10,000 parts, so large files need larger ones. */
const PART_BYTES = 8 * 1024 * 1024
const MAX_PARTS = 10_000
const PART_CONCURRENCY = 4
/** Size of each socket write. */
const PIECE_BYTES = 128 * 1024
const CONNECT_MS = 10_000
/** Grace period for an aborted upload to receive its id, and again to delete its parts. */
const CLEANUP_TIMEOUT_MS = 3000
/** The SDK buffers whole responses. A listing of 1000 long keys is 2 MB. */
const MAX_LIST_RESPONSE_BYTES = 4 * 1024 * 1024
/** Limit for other responses, of which one user may have hundreds in flight. */
const MAX_RESPONSE_BYTES = 256 * 1024
/**
 * Limit on tags, attributes, entities and line endings. The SDK parses a million per second, synchronously; a full
 * listing has 30,000.
 */
const MAX_XML_TOKENS = 200_000
/** A text node of many megabytes takes seconds to parse. An escaped key has up to 6000 characters. */
const MAX_XML_TEXT_CHARS = 64 * 1024
/** Limit for a key or token in a request. A key has up to 1024 characters, and a token may embed one. */
const MAX_PARAM_CHARS = 8192

/** S3 and compatible services. Uses only the job's credentials, never this machine's. */
export function openS3(location: S3Location, connections: Connections): RemoteStore {
  const client = clientFor(location, connections)
  const signer = s3Signer(location.bucket, client, location.login === undefined)
  return bucketStore(location, {
    ...s3Bucket(location.bucket, client),
    signer,
    probeWriters: async (prefix, signal) =>
      location.login === undefined
        ? 'none'
        : await probeWriters(signer, connections, { bucket: location.bucket, prefix }, signal)
  })
}

/** The client is never destroyed, since its agents are shared. */
function clientFor({ region, endpoint, login }: S3Location, { httpAgent, httpsAgent }: Connections): S3Client {
  // silences the SDK's Node deprecation warning
  process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] = 'true'
  const { accessKey: accessKeyId = '', secretKey: secretAccessKey = '' } = login ?? {}
  const client = new S3Client({
    region,
    followRegionRedirects: true,
    // the session request of a directory bucket cannot be aborted
    disableS3ExpressSessionAuth: true,
    ...(endpoint === undefined ? {} : { endpoint, forcePathStyle: true }),
    credentials: { accessKeyId, secretAccessKey, sessionToken: login?.params['sessionToken'] },
    ...(login === undefined && { signer: { sign: async request => request } }),
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler: { httpAgent, httpsAgent, connectionTimeout: CONNECT_MS, socketTimeout: SOURCE_READ_TIMEOUT_MS }
  })
  // the default provider caches every region forever, retaining its parent string
  client.config.region = async () => region.replace(/^fips-|-fips$/, '')
  const send = client.send.bind(client)
  return Object.assign(client, {
    send: async (command: Command, options: { readonly abortSignal: AbortSignal }) => {
      checkParamLengths(command)
      addContentMd5(command)
      sendInPieces(command)
      limitResponse(command, options.abortSignal)
      return await send(command, options)
    }
  })
}

/** The server chooses tokens and ids. Signing a multi-megabyte one would block the event loop for seconds. */
function checkParamLengths({ input }: Command): void {
  if (Object.values(input).some(value => typeof value === 'string' && value.length > MAX_PARAM_CHARS))
    throw badResponse('a very long name or token')
}

/** A bucket with Object Lock refuses an upload without a checksum. Many services know no newer one. */
function addContentMd5(command: object): void {
  if (!(command instanceof PutObjectCommand || command instanceof UploadPartCommand)) return
  const { input } = command
  if (input.Body instanceof Uint8Array) input.ContentMD5 = hash('md5', input.Body, 'base64')
}

/** The signer then does not hash the body again, and the server checks it against the job's verified hash. */
function signWithHash(command: Command, sha256: string): void {
  command.middlewareStack.add(
    next => async args => {
      Object.assign((args.request as { readonly headers: object }).headers, { 'x-amz-content-sha256': sha256 })
      return await next(args)
    },
    { step: 'build' }
  )
}

/** Node counts one long write as inactivity, so parts would always time out on a slow connection. */
function sendInPieces(command: Command): void {
  command.middlewareStack.add(
    next => async args => {
      const request = args.request as { readonly body?: unknown }
      const { body } = request
      if (!(body instanceof Uint8Array) || body.length <= PIECE_BYTES) return await next(args)
      const pieces = Array.from({ length: Math.ceil(body.length / PIECE_BYTES) }, (_, i) =>
        body.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES)
      )
      // copied, since a retry needs the whole body
      return await next({ ...args, request: { ...request, body: Readable.from(pieces) } })
    },
    { step: 'deserialize', priority: 'low' }
  )
}

function limitResponse(command: Command, signal: AbortSignal): void {
  let latest: Readable | undefined
  // The SDK leaks the connection if it cannot parse the response headers, once per try and file.
  command.middlewareStack.add(
    next => async args =>
      await next(args).catch((error: unknown) => {
        latest?.destroy()
        throw error
      }),
    { step: 'deserialize', priority: 'high' }
  )
  command.middlewareStack.add(
    (next, { commandName = '' }) =>
      async args => {
        const result = await next(args)
        const response = result.response as { statusCode: number; body: Readable }
        latest = response.body
        const isError = response.statusCode >= 300
        const maxBytes = commandName.startsWith('List') && !isError ? MAX_LIST_RESPONSE_BYTES : MAX_RESPONSE_BYTES
        if (commandName !== 'GetObjectCommand' || isError)
          response.body = Readable.from(validatedBody(response.body, maxBytes, isError, signal), { objectMode: false })
        return result
      },
    { step: 'deserialize', priority: 'low' }
  )
}

async function* validatedBody(
  body: Readable,
  maxBytes: number,
  isError: boolean,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  const xml = await collectBytes(body, maxBytes, () => badResponse('an oversized response'))
  await acquireParsePermit(xml.length, signal)
  const asWritten = xml.toString('latin1')
  const text = asWritten.toLowerCase()
  // the SDK copies the whole response for each DOCTYPE, which could take hours
  if (text.indexOf('<!doctype') !== text.lastIndexOf('<!doctype')) throw badResponse('a response of several documents')
  if (text.split(/[<=&\r]/, MAX_XML_TOKENS + 1).length > MAX_XML_TOKENS) throw badResponse('too many XML tokens')
  if (text.split('<').some(({ length }) => length > MAX_XML_TEXT_CHARS)) throw badResponse('a very long name')
  // S3 also reports errors with status 200
  if (isError || text.endsWith('</error>')) yield sanitizeError(xml.toString('utf8'))
  else if (MALFORMED_TAG.test(asWritten)) throw badResponse('malformed XML')
  else yield xml
}

const [NAME, BLANK] = ['[A-Za-z_][\\w:.-]*', '[ \\t\\r\\n]']
const ATTRIBUTE = `${BLANK}+${NAME}${BLANK}*=${BLANK}*(?:"[^"<]*"|'[^'<]*')`
/** The SDK accepts numeric names, for which V8 allocates dense arrays: up to 2 GiB for one listing. */
const MALFORMED_TAG = new RegExp(`<(?![/?]|!--|!\\[CDATA\\[|!DOCTYPE|${NAME}(?:${ATTRIBUTE})*${BLANK}*/?>)`)

/**
 * Reduces an error response to a well-formed code and message. The SDK caches any code containing "#" forever,
 * retaining the response, and copies other tags onto its errors.
 */
function sanitizeError(text: string): Buffer {
  const tags = [/<Code>[A-Z][\w.]{0,99}<\/Code>/, /<Message>[^<]{1,2000}<\/Message>/].map(tag => tag.exec(text)?.[0])
  // the SDK treats a body under 16 bytes as success
  return Buffer.from(`<?xml version="1.0"?><Error>${tags.join('')}</Error>`)
}

const badResponse = (what: string): NightshiftError =>
  new NightshiftError('NS_E_INPUT_UNREADABLE', `its service sends ${what}`, { remedy: 'check the endpoint' })

/**
 * A client whose requests abort with the upload. The SDK never aborts them, so after a cancellation or an early
 * response the server could pin their parts in memory.
 */
function abortableClient(signal: AbortSignal, client: S3Client, sha256: string | undefined): S3Client {
  const send = async (command: Command): Promise<unknown> => {
    if (command instanceof PutObjectCommand && sha256 !== undefined) signWithHash(command, sha256)
    const controller = new AbortController()
    const isNeededForCleanup =
      command instanceof CreateMultipartUploadCommand || command instanceof AbortMultipartUploadCommand
    const stop = (): void => {
      if (isNeededForCleanup) setTimeout(() => controller.abort(), CLEANUP_TIMEOUT_MS).unref()
      else controller.abort()
    }
    if (signal.aborted) stop()
    else signal.addEventListener('abort', stop)
    try {
      return await client.send(command, { abortSignal: controller.signal })
    } finally {
      signal.removeEventListener('abort', stop)
      controller.abort()
    }
  }
  expectManyListeners(signal)
  return Object.assign(Object.create(client) as S3Client, { send })
}

function s3Bucket(Bucket: string, client: S3Client): Bucket {
  /** Parts orphaned by a crash would be billed indefinitely. */
  async function abortEarlierUploads(Key: string, abortSignal: AbortSignal): Promise<void> {
    const { Uploads = [] } = await client.send(new ListMultipartUploadsCommand({ Bucket, Prefix: Key }), {
      abortSignal
    })
    for (const { Key: key, UploadId } of Uploads)
      if (key === Key) await client.send(new AbortMultipartUploadCommand({ Bucket, Key, UploadId }), { abortSignal })
  }

  /** Returns a clone, since substrings would retain the whole response while the next page loads. */
  async function pageOf(Prefix: string, start: PageStart, abortSignal: AbortSignal) {
    // some services default to larger pages
    const query = new ListObjectsV2Command({ Bucket, Prefix, ...start, MaxKeys: 1000 })
    const { Contents = [], IsTruncated, NextContinuationToken: token = '' } = await client.send(query, { abortSignal })
    // nested tags would parse as an object
    const objects = Contents.map(({ Key = '', Size = 0, ETag, StorageClass }) => ({
      key: Key,
      size: Number(Size),
      version: typeof ETag === 'string' ? ETag : undefined,
      ...((StorageClass === 'GLACIER' || StorageClass === 'DEEP_ARCHIVE') && { isArchived: true })
    }))
    if (objects.some(({ size }) => !Number.isSafeInteger(size) || size < 0)) throw badResponse('an invalid object size')
    // some services repeat their first page if asked to start after a key
    if (objects.some(({ key }) => key === start.StartAfter)) throw badResponse('the same page of its list again')
    if (!(IsTruncated ?? token !== '')) return structuredClone({ objects, next: undefined })
    // some services leave out the token
    const next: PageStart = token === '' ? { StartAfter: objects.at(-1)?.key } : { ContinuationToken: token }
    if (token === '' && objects.length === 0) throw badResponse('an incomplete list, and no way to continue it')
    return structuredClone({ objects, next })
  }
  return {
    async find(Key, abortSignal) {
      try {
        const found = await client.send(new HeadObjectCommand({ Bucket, Key }), { abortSignal })
        const isRetained = found.ObjectLockMode !== undefined || found.ObjectLockLegalHoldStatus === 'ON'
        return { key: Key, size: found.ContentLength ?? 0, version: found.ETag, ...(isRetained && { isRetained }) }
      } catch (error) {
        if (error instanceof NotFound || error instanceof NoSuchKey) return undefined
        throw error
      }
    },
    async *list(Prefix, abortSignal) {
      for (let start: PageStart | undefined = {}; start !== undefined;) {
        const page = await pageOf(Prefix, start, abortSignal)
        start = page.next
        yield page.objects
      }
    },
    async read({ key: Key, version: IfMatch }, start, abortSignal) {
      const query = new GetObjectCommand({ Bucket, Key, IfMatch, ...(start > 0 ? { Range: `bytes=${start}-` } : {}) })
      const { Body, ContentRange, ETag } = await client.send(query, { abortSignal })
      const body = Body as Readable
      // an S3-compatible server may ignore the range
      const data = skipBytes(body, ContentRange === undefined ? start : 0)
      return { data, version: ETag, discard: () => body.destroy() }
    },
    async write(Key, Body, size, signal, sha256) {
      const partSize = Math.max(PART_BYTES, Math.ceil(size / MAX_PARTS))
      // the credentials may lack permission to list uploads
      if (size > partSize) await abortEarlierUploads(Key, signal).catch(() => undefined)
      signal.throwIfAborted()
      const options = { params: { Bucket, Key, Body }, partSize, queueSize: PART_CONCURRENCY }
      await new Upload({ client: abortableClient(signal, client, sha256), ...options }).done()
    },
    async tryWrite(Key, abortSignal) {
      const withWrongChecksum = new PutObjectCommand({ Bucket, Key, Body: '\n', ContentMD5: hash('md5', '', 'base64') })
      try {
        await client.send(withWrongChecksum, { abortSignal })
        return true
      } catch (error) {
        const status = (error as S3ServiceException).$metadata?.httpStatusCode
        if (status !== 400 || REASONS[(error as Error).name] !== undefined) throw error
      }
      // MinIO checks the checksum before it looks for the bucket
      await pageOf(Key, {}, abortSignal).catch((error: unknown) => {
        if ((error as Error).name === 'NoSuchBucket') throw error
      })
      return false
    },
    async copy({ key, version: CopySourceIfMatch }, Key, abortSignal) {
      const command = new CopyObjectCommand({
        Bucket,
        Key,
        CopySource: copySource(Bucket, key),
        CopySourceIfMatch,
        // a worker may have added headers of its own to the upload
        MetadataDirective: 'REPLACE',
        ContentType: 'application/octet-stream'
      })
      const { CopyObjectResult: { ETag } = {} } = await client.send(command, { abortSignal })
      if (typeof ETag !== 'string') throw new Error('its server did not confirm a copy')
      return structuredClone(ETag)
    },
    async remove(Key, abortSignal) {
      await client.send(new DeleteObjectCommand({ Bucket, Key }), { abortSignal }).catch((error: unknown) => {
        if ((error as Error).name !== 'NoSuchKey') throw error
      })
    },
    refusalOf
  }
}

const PERMISSIONS_REMEDY = 'check the keys in the secret, and whether they may list, read or write there'
const OTHER_REGION: BucketRefusal = [
  'its service refuses the region',
  'set cloudRegion, or the region in the secret, to that of the bucket'
]
/** A HEAD response carries no reason. */
const UNCLEAR: BucketRefusal = [
  'its service refuses the region, the name of the bucket, or an expired session token',
  'set cloudRegion, or the region in the secret, to that of the bucket, check its name, or store fresh keys'
]
const EXPIRED: BucketRefusal = [
  'the session token has expired or is not valid',
  'store fresh keys with "nightshift secret set ID --profile NAME", then "nightshift job retry"'
]
const REASONS: Readonly<Record<string, BucketRefusal>> = {
  NoSuchBucket: ['there is no such bucket', 'check the name of the bucket and its region'],
  NoSuchKey: CHANGED,
  InvalidObjectState: ARCHIVED,
  NotImplemented: ['its server does not implement a request', 'check the endpoint', UnsupportedRequest],
  AccessDenied: accessDenied(PERMISSIONS_REMEDY),
  InvalidAccessKeyId: [
    'its service does not know this access key',
    'store the secret again with the right key; a temporary one needs its session token'
  ],
  ExpiredToken: EXPIRED,
  InvalidToken: EXPIRED,
  TokenRefreshRequired: EXPIRED,
  SignatureDoesNotMatch: ['the secret key is wrong', 'store the secret again with the right key'],
  PreconditionFailed: CHANGED,
  PermanentRedirect: OTHER_REGION,
  AuthorizationHeaderMalformed: OTHER_REGION
}

function refusalOf(error: unknown): BucketRefusal | undefined {
  const { name, $metadata } = error as S3ServiceException
  if (REASONS[name] !== undefined) return REASONS[name]
  // a HEAD response has no body, so only the status is known
  if ($metadata?.httpStatusCode === 403) return REASONS['AccessDenied']
  if ($metadata?.httpStatusCode === 501) return REASONS['NotImplemented']
  return $metadata?.httpStatusCode === 400 && name === 'Unknown' ? UNCLEAR : undefined
}
