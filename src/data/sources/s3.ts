import { Readable } from 'node:stream'
import {
  AbortMultipartUploadCommand,
  CreateMultipartUploadCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
  NoSuchKey,
  NotFound,
  S3Client,
  type S3ServiceException
} from '@aws-sdk/client-s3'
import { Upload } from '@aws-sdk/lib-storage'
import { NightshiftError } from '../../model/errors.ts'
import { turnToParse } from '../../util/breaks.ts'
import { gather } from '../../util/byte-queue.ts'
import { expectManyListeners } from '../../util/deadline.ts'
import { type Bucket, bucketStore, type BucketRefusal } from './bucket.ts'
import type { Place } from './locations.ts'
import { type Connections, SILENCE_MS } from './network-guard.ts'
import type { RemoteStore } from './store-types.ts'

type S3Place = Extract<Place, { readonly kind: 's3' }>
type Command = Parameters<S3Client['send']>[0]

/** Size of the parts of an upload, bytes. S3 takes at most 10,000 of them, so large files need larger ones. */
const PART_BYTES = 8 * 1024 * 1024
const MAX_PARTS = 10_000
/** Parts on their way at a time. */
const PARTS_AT_ONCE = 4
/** They are written in pieces of this size, bytes. */
const PIECE_BYTES = 128 * 1024
const CONNECT_MS = 10_000
/** How long a stopped upload waits to learn its id, and then to have its parts removed, milliseconds. */
const TIDY_MS = 3000
/** Longest answer that is a list, bytes: the library holds it whole. A list of 1000 long names has 2 million. */
const ANSWER_BYTES = 4 * 1024 * 1024
/** The same for one that is no list: the jobs of one user wait for hundreds of those at a time. */
const SHORT_ANSWER_BYTES = 256 * 1024
/**
 * Most tags in it, attributes, characters that stand for others, and ends of lines: the library reads a million a
 * second, and nothing else runs meanwhile. Such a list has 30,000.
 */
const ANSWER_PARTS = 200_000
/** Longest text between two tags: the library takes seconds for one of many millions. A name has up to 6000. */
const ANSWER_TEXT = 64 * 1024
/** Longest name or token in a request, characters. A name has up to 1024, and a token may hold one. */
const ASKED_CHARS = 8192

/** S3, and all services that speak it. Only the job's own keys are used, never those of this machine. */
export function openS3(place: S3Place, connections: Connections): RemoteStore {
  return bucketStore(place, s3Bucket(place.bucket, clientFor(place, connections)))
}

/** The client is never destroyed: that would break the connections of all others. */
function clientFor({ region, endpoint, login }: S3Place, { httpAgent, httpsAgent }: Connections): S3Client {
  // it would tell the owner of this machine that a later version of the library needs a later Node
  process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] = 'true'
  const client = new S3Client({
    region,
    followRegionRedirects: true,
    // no signal would end the request for the session of a directory bucket
    disableS3ExpressSessionAuth: true,
    ...(endpoint === undefined ? {} : { endpoint, forcePathStyle: true }),
    ...(login === undefined
      ? { credentials: { accessKeyId: '', secretAccessKey: '' }, signer: { sign: async request => request } }
      : {
          credentials: {
            accessKeyId: login.accessKey,
            secretAccessKey: login.secretKey,
            sessionToken: login.params['sessionToken']
          }
        }),
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler: { httpAgent, httpsAgent, connectionTimeout: CONNECT_MS, socketTimeout: SILENCE_MS }
  })
  // its own keeps each region for good, with all of the text that it was cut out of
  client.config.region = async () => region.replace(/^fips-|-fips$/, '')
  const send = client.send.bind(client)
  return Object.assign(client, {
    send: async (command: Command, options: { readonly abortSignal: AbortSignal }) => {
      requireShortTexts(command)
      sendInPieces(command)
      boundAnswer(command, options.abortSignal)
      return await send(command, options)
    }
  })
}

/** Tokens and ids go back to the service that chose them. To sign one of megabytes stops the process for seconds. */
function requireShortTexts({ input }: Command): void {
  if (Object.values(input).some(value => typeof value === 'string' && value.length > ASKED_CHARS))
    throw strange('a very long name or token')
}

/** Node counts the time of one long write as silence: on a slow line, no part would ever arrive. */
function sendInPieces(command: Command): void {
  command.middlewareStack.add(
    next => async args => {
      const request = args.request as { readonly body?: unknown }
      const { body } = request
      if (!(body instanceof Uint8Array) || body.length <= PIECE_BYTES) return await next(args)
      const pieces = Array.from({ length: Math.ceil(body.length / PIECE_BYTES) }, (_, i) =>
        body.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES)
      )
      // a copy, as a second try needs all of the body again
      return await next({ ...args, request: { ...request, body: Readable.from(pieces) } })
    },
    { step: 'deserialize', priority: 'low' }
  )
}

function boundAnswer(command: Command, signal: AbortSignal): void {
  let latest: Readable | undefined
  // The library gives up on an answer whose head it cannot read, and leaves the connection open: a service could keep
  // one for each try at each file.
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
        const isRefusal = response.statusCode >= 300
        const most = commandName.startsWith('List') && !isRefusal ? ANSWER_BYTES : SHORT_ANSWER_BYTES
        if (commandName !== 'GetObjectCommand' || isRefusal)
          response.body = Readable.from(shortAnswer(response.body, most, isRefusal, signal), { objectMode: false })
        return result
      },
    { step: 'deserialize', priority: 'low' }
  )
}

async function* shortAnswer(
  body: Readable,
  most: number,
  isRefusal: boolean,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  const answer = await gather(body, most, () => strange('an answer without end'))
  await turnToParse(answer.length, signal)
  const asWritten = answer.toString('latin1')
  const text = asWritten.toLowerCase()
  // at each of them the library copies the whole answer: many would keep it busy for hours
  if (text.indexOf('<!doctype') !== text.lastIndexOf('<!doctype')) throw strange('an answer of several documents')
  if (text.split(/[<=&\r]/, ANSWER_PARTS + 1).length > ANSWER_PARTS) throw strange('an answer of very many parts')
  if (text.split('<').some(({ length }) => length > ANSWER_TEXT)) throw strange('a very long name')
  // S3 refuses with the status 200 too
  if (isRefusal || text.endsWith('</error>')) yield plainRefusal(answer.toString('utf8'))
  else if (ODD_TAG.test(asWritten)) throw strange('an answer that is no XML')
  else yield answer
}

const [NAME, BLANK] = ['[A-Za-z_][\\w:.-]*', '[ \\t\\r\\n]']
const ATTRIBUTE = `${BLANK}+${NAME}${BLANK}*=${BLANK}*(?:"[^"<]*"|'[^'<]*')`
/** The library takes numbers as names, too. V8 makes room for all below each: one list could take 2 GiB of memory. */
const ODD_TAG = new RegExp(`<(?![/?]|!--|!\\[CDATA\\[|!DOCTYPE|${NAME}(?:${ATTRIBUTE})*${BLANK}*/?>)`)

/**
 * A refusal with a usual code and message, and nothing else. The library keeps each code with a "#" for good, with all
 * of the text around it, and gives its errors all other tags as fields.
 */
function plainRefusal(text: string): Buffer {
  const tags = [/<Code>[A-Z][\w.]{0,99}<\/Code>/, /<Message>[^<]{1,2000}<\/Message>/].map(tag => tag.exec(text)?.[0])
  // it would take one of fewer than 16 bytes for a success
  return Buffer.from(`<?xml version="1.0"?><Error>${tags.join('')}</Error>`)
}

const strange = (what: string): NightshiftError =>
  new NightshiftError('NS_E_INPUT_UNREADABLE', `its service sends ${what}`, { remedy: 'check the endpoint' })

/**
 * The client for one upload. The library ends none of its requests itself: each would keep its part in memory for as
 * long as the server likes, after the upload was stopped, or when the server answers before it has read all.
 */
function endingWith(signal: AbortSignal, client: S3Client): S3Client {
  const send = async (command: Command): Promise<unknown> => {
    const over = new AbortController()
    const isForTidying =
      command instanceof CreateMultipartUploadCommand || command instanceof AbortMultipartUploadCommand
    const stop = (): void => {
      if (isForTidying) setTimeout(() => over.abort(), TIDY_MS).unref()
      else over.abort()
    }
    if (signal.aborted) stop()
    else signal.addEventListener('abort', stop)
    try {
      return await client.send(command, { abortSignal: over.signal })
    } finally {
      signal.removeEventListener('abort', stop)
      over.abort()
    }
  }
  expectManyListeners(signal)
  return Object.assign(Object.create(client) as S3Client, { send })
}

function s3Bucket(Bucket: string, client: S3Client): Bucket {
  /** Parts of an upload that a crash broke off would cost storage for good. */
  async function abortEarlierUploads(Key: string, abortSignal: AbortSignal): Promise<void> {
    const { Uploads = [] } = await client.send(new ListMultipartUploadsCommand({ Bucket, Prefix: Key }), {
      abortSignal
    })
    for (const { Key: key, UploadId } of Uploads)
      if (key === Key) await client.send(new AbortMultipartUploadCommand({ Bucket, Key, UploadId }), { abortSignal })
  }

  /** A copy, as a text that was cut out of a page keeps all of it in memory while the next one is waited for. */
  async function pageOf(Prefix: string, ContinuationToken: string | undefined, abortSignal: AbortSignal) {
    // some services send more unless they are told
    const query = new ListObjectsV2Command({ Bucket, Prefix, ContinuationToken, MaxKeys: 1000 })
    const { Contents = [], NextContinuationToken: next } = await client.send(query, { abortSignal })
    // tags within a value make it an object
    const objects = Contents.map(({ Key = '', Size = 0, ETag }) => ({
      key: Key,
      size: Number(Size),
      version: typeof ETag === 'string' ? ETag : undefined
    }))
    if (objects.some(({ size }) => !Number.isSafeInteger(size) || size < 0)) throw strange('a size that no file has')
    return structuredClone({ objects, next })
  }
  return {
    async find(Key, abortSignal) {
      try {
        const found = await client.send(new HeadObjectCommand({ Bucket, Key }), { abortSignal })
        return { key: Key, size: found.ContentLength ?? 0, version: found.ETag }
      } catch (error) {
        if (error instanceof NotFound || error instanceof NoSuchKey) return undefined
        throw error
      }
    },
    async *list(Prefix, abortSignal) {
      let next: string | undefined
      do {
        const page = await pageOf(Prefix, next, abortSignal)
        next = page.next
        yield page.objects
      } while (next !== undefined)
    },
    async read({ key: Key, version: IfMatch }, start, abortSignal) {
      const query = new GetObjectCommand({ Bucket, Key, IfMatch, ...(start > 0 ? { Range: `bytes=${start}-` } : {}) })
      const { Body } = await client.send(query, { abortSignal })
      return Body as Readable
    },
    async write(Key, Body, size, signal) {
      const partSize = Math.max(PART_BYTES, Math.ceil(size / MAX_PARTS))
      // a key may lack the right to list uploads
      if (size > partSize) await abortEarlierUploads(Key, signal).catch(() => undefined)
      signal.throwIfAborted()
      const params = { Bucket, Key, Body }
      await new Upload({ client: endingWith(signal, client), params, partSize, queueSize: PARTS_AT_ONCE }).done()
    },
    refusalOf
  }
}

const RIGHTS = 'check the keys in the secret, and whether they may list, read or write there'
const OTHER_REGION: BucketRefusal = [
  'its service refuses the region',
  'set cloudRegion, or the region in the secret, to that of the bucket'
]
/** The answer to HEAD does not say why. */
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
  NoSuchKey: ['there is no such file any more', 'run the job again when nothing writes there'],
  AccessDenied: ['access is denied', RIGHTS],
  InvalidAccessKeyId: [
    'its service does not know this access key',
    'store the secret again with the right key; a temporary one needs its session token'
  ],
  ExpiredToken: EXPIRED,
  InvalidToken: EXPIRED,
  TokenRefreshRequired: EXPIRED,
  SignatureDoesNotMatch: ['the secret key is wrong', 'store the secret again with the right key'],
  PreconditionFailed: ['the file was changed while it was read', 'run the job again when nothing writes there'],
  PermanentRedirect: OTHER_REGION,
  AuthorizationHeaderMalformed: OTHER_REGION
}

function refusalOf(error: unknown): BucketRefusal | undefined {
  const { name, $metadata } = error as S3ServiceException
  if (REASONS[name] !== undefined) return REASONS[name]
  // the answer to HEAD has no body that would say more
  if ($metadata?.httpStatusCode === 403) return REASONS['AccessDenied']
  return $metadata?.httpStatusCode === 400 && name === 'Unknown' ? UNCLEAR : undefined
}
