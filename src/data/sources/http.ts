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

  /** validator of the initial response, for If-Range */
  let version: string | undefined

  async function* read(start: number, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const range = { range: `bytes=${start}-`, ...(version === undefined ? {} : { 'if-range': version }) }
    const response = await get(start === 0 ? {} : range, signal)
    if (start === 0) version = versionOf(response)
    // a full response means no range support, or changed content
    const skip = response.status === 206 ? 0 : start
    if (skip > 0 && (version === undefined || version !== versionOf(response))) {
      await response.body?.cancel()
      throw refused('the connection was lost, and the file has changed, or its server cannot say whether it did')
    }
    yield* skipBytes((response.body ?? []) as AsyncIterable<Uint8Array>, skip)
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

/** A strong ETag, else Last-Modified. A weak ETag does not guarantee identical bytes. */
function versionOf(response: Response): string | undefined {
  const tag = response.headers.get('etag') ?? 'W/'
  if (isCompressed(response)) return undefined
  return tag.startsWith('W/') ? (response.headers.get('last-modified') ?? undefined) : tag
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
