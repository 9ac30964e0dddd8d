import { createHash, type Hash } from 'node:crypto'
import { fetch, type Response } from 'undici'
import { NightshiftError } from '../../model/errors.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { remoteLocationName, type ResolvedLocation } from './locations.ts'
import type { Connections } from '../../network/network-guard.ts'
import type { RemoteStore } from './store-types.ts'
import { skipBytes } from '../../util/skip-bytes.ts'
import { orUndefined } from '../../util/fallible.ts'

type HttpLocation = Extract<ResolvedLocation, { readonly kind: 'http' }>

/** A read-only store for a single HTTP URL. */
export function openHttp(location: HttpLocation, { dispatcherUntil }: Connections): RemoteStore {
  const { url, login } = location
  const basic = Buffer.from(`${login?.accessKey ?? ''}:${login?.secretKey ?? ''}`).toString('base64')
  const refused = (why: string): NightshiftError =>
    new NightshiftError('NS_E_INPUT_UNREADABLE', `${remoteLocationName(location)}: ${why}`, {
      remedy: 'check the address and the secret, then run the job again'
    })

  async function get(headers: Readonly<Record<string, string>>, signal: AbortSignal): Promise<Response> {
    const response = await fetch(url, {
      // otherwise each redirect and abandoned probe would hold a connection for seconds
      dispatcher: dispatcherUntil(signal),
      signal,
      headers: {
        // a compressed response has no ranges or known length
        'accept-encoding': 'identity',
        ...(login === undefined ? {} : { authorization: `Basic ${basic}` }),
        ...headers
      }
    }).catch((error: unknown) => {
      // fetch wraps network errors and SSRF guard rejections
      throw (error as Error).cause ?? error
    })
    const { status } = response
    // the body of any other 2xx response is not the file
    if ([200, 201, 203].includes(status) || (status === 206 && ('range' in headers || isWhole(response))))
      return response
    await response.body?.cancel()
    // transient, so retryable
    if (status >= 500 || status === 429 || status === 408)
      throw Object.assign(new Error(`its server answered ${status}`), { response })
    throw refused(REASONS[status] ?? `its server answered ${status}`)
  }

  /** of the response whose bytes have been delivered */
  let version: string | undefined
  /** of those bytes, if there is no version */
  let delivered = createHash('sha256')
  const changed = (): NightshiftError =>
    new NightshiftError(
      'NS_E_INPUT_UNREADABLE',
      `${remoteLocationName(location)}: the file has changed while its download was interrupted`,
      { remedy: 'run the job again when nothing writes there' }
    )

  async function* read(start: number, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    if (start > 0 && version !== undefined) {
      yield* readRest(start, version, signal)
      return
    }
    const response = await get({}, signal)
    if (start === 0) {
      version = versionOf(response)
      delivered = createHash('sha256')
    }
    // Without a version, only the bytes themselves can show that the file still starts as it did.
    const data = start === 0 ? bodyOf(response) : skipKnownBytes(bodyOf(response), start, delivered.copy(), changed)
    for await (const bytes of data) {
      if (version === undefined) delivered.update(bytes)
      yield bytes
    }
  }

  async function* readRest(start: number, wanted: string, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const response = await get({ range: `bytes=${start}-`, 'if-range': wanted }, signal)
    // a server may ignore If-Range, the range, or both
    const first = response.status === 206 ? (firstByteOf(response) ?? start) : 0
    if (versionOf(response) !== wanted || first > start) {
      await response.body?.cancel()
      throw changed()
    }
    yield* skipBytes(bodyOf(response), start - first)
  }

  return {
    async list(signal) {
      // not HEAD: signed URLs allow only GET
      const first = await get({}, signal)
      const body = first.body?.getReader()
      // 201 also confirms that something was created elsewhere
      if (first.status === 201 && (await body?.read())?.done !== false) throw refused('its server answered 201')
      await body?.cancel()
      const length = isCompressed(first) ? null : first.headers.get('content-length')
      return [{ path: fileName(first), ...(length === null ? {} : { size: Number(length) }), open: read }]
    },
    async write() {
      throw notWritable()
    }
  }
}

export const notWritable = (): NightshiftError =>
  new NightshiftError('NS_E_CONFIG', 'results cannot be written to an HTTP address', {
    remedy: 'use a bucket as the destination'
  })

const REASONS: Readonly<Record<number, string>> = {
  202: 'its server answered 202 instead of sending the file, which is not ready or needs a browser',
  401: 'it asks for the user name and password of a secret of type "http", or refuses them',
  403: 'access is denied',
  404: 'there is no such file',
  410: 'the file is gone',
  416: 'the file was changed while it was read'
}

function isWhole({ headers }: Response): boolean {
  const [, last, size] = /^bytes 0-(\d+)\/(\d+)$/.exec(headers.get('content-range') ?? '') ?? []
  return Number(last) + 1 === Number(size)
}

/** Some servers compress although they are asked not to. */
const isCompressed = ({ headers }: Response): boolean => (headers.get('content-encoding') ?? 'identity') !== 'identity'

/** A strong ETag. Neither a weak one nor Last-Modified guarantees identical bytes. */
function versionOf(response: Response): string | undefined {
  const tag = response.headers.get('etag')
  return tag === null || tag.startsWith('W/') || isCompressed(response) ? undefined : tag
}

function firstByteOf({ headers }: Response): number | undefined {
  const first = /^bytes (\d+)-/.exec(headers.get('content-range') ?? '')?.[1]
  return first === undefined ? undefined : Number(first)
}

const bodyOf = (response: Response): AsyncIterable<Uint8Array> => (response.body ?? []) as AsyncIterable<Uint8Array>

/** Skips the first `count` bytes, and throws `changed` unless they are those that `known` has hashed. */
async function* skipKnownBytes(
  data: AsyncIterable<Uint8Array>,
  count: number,
  known: Hash,
  changed: () => Error
): AsyncGenerator<Uint8Array> {
  const skipped = createHash('sha256')
  let left = count
  for await (const piece of data) {
    const head = piece.subarray(0, left)
    if (head.length > 0) {
      skipped.update(head)
      left -= head.length
      if (left === 0 && !skipped.digest().equals(known.digest())) throw changed()
    }
    if (head.length < piece.length) yield piece.subarray(head.length)
  }
  if (left > 0) throw changed()
}

/** The name from Content-Disposition if it is valid, else the last segment of the final URL. */
function fileName(response: Response): string {
  const disposition = response.headers.get('content-disposition') ?? ''
  const encoded = /filename\*=UTF-8''([^;]+)/i.exec(disposition)?.[1]
  const plain = /filename="?([^";]+)"?/i.exec(disposition)?.[1]
  for (const name of [encoded, plain, new URL(response.url).pathname.split('/').at(-1)]) {
    const path = name && orUndefined(() => checkRelativePath(decodeURIComponent(name).replaceAll('/', '_')))
    if (path) return path
  }
  return 'data.bin'
}
