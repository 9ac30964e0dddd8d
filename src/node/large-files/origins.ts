import { fetch, type Response } from 'undici'
import type { RangeReader } from '../../model/task.ts'
import { type Connections, openConnections } from '../../network/network-guard.ts'
import { FALLBACK_MS } from '../../network/signed-transfers.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { DOWNLOAD_CAP } from '../../util/limits/bandwidth.ts'
import { skipBytes } from '../../util/skip-bytes.ts'

const MAX_REDIRECTS = 5
const MAX_REMEMBERED = 1024

interface OriginOptions {
  /** whether the owner's rules allow it now */
  readonly isAllowed: () => boolean
  /** public addresses of this machine's router */
  readonly routers: () => readonly string[]
}

/** Reads assets where anyone can: over HTTPS, from public addresses only, and without credentials. */
export class PublicOrigins {
  /** counts towards the owner's traffic quota */
  trafficBytes = 0
  readonly #options: OriginOptions
  /** until when a coordinator's origins are not tried again */
  readonly #fallbacks = new BoundedMap<string, number>(MAX_REMEMBERED)
  #connections: Connections | undefined

  constructor(options: OriginOptions) {
    this.#options = options
  }

  reader(coordinator: string, url: string | undefined): RangeReader | undefined {
    const isAvoided = (this.#fallbacks.get(coordinator) ?? 0) > performance.now()
    if (url === undefined || isAvoided || !this.#options.isAllowed()) return undefined
    return (start, end, watch) => this.#read(url, start, end, watch)
  }

  /** A coordinator must not make its workers flood a server that does not have the files. */
  avoid(coordinator: string): void {
    this.#fallbacks.set(coordinator, performance.now() + FALLBACK_MS)
  }

  async close(): Promise<void> {
    await this.#connections?.close()
  }

  async *#read(
    url: string,
    ...[start, end, { signal, progress }]: Parameters<RangeReader>
  ): AsyncGenerator<Uint8Array> {
    const { status, body } = await this.#get(url, `bytes=${start}-${end - 1}`, signal)
    const metered = async function* (this: PublicOrigins): AsyncGenerator<Uint8Array> {
      for await (const part of (body ?? []) as AsyncIterable<Uint8Array>) {
        this.trafficBytes += part.length
        progress()
        if (DOWNLOAD_CAP.isSet) await DOWNLOAD_CAP.take(part.length, signal, progress)
        yield part
      }
    }
    // a server may ignore the range
    yield* skipBytes(metered.call(this), status === 206 ? 0 : start)
  }

  /** Hubs redirect to a CDN. */
  async #get(first: string, range: string, signal: AbortSignal): Promise<Response> {
    const { dispatcherUntil } = (this.#connections ??= openConnections(false, this.#options.routers))
    let url = new URL(first)
    for (let redirects = 0; redirects <= MAX_REDIRECTS; redirects++) {
      if (url.protocol !== 'https:') throw new Error(`${url.origin} has no HTTPS`)
      const headers = { range, 'accept-encoding': 'identity' }
      const response = await fetch(url, { headers, redirect: 'manual', dispatcher: dispatcherUntil(signal), signal })
      if (response.status === 200 || response.status === 206) return response
      await response.body?.cancel()
      const location = response.headers.get('location')
      if (location === null) throw new Error(`${url.origin} has answered ${response.status}`)
      url = new URL(location, url)
    }
    throw new Error(`${url.origin} redirects too often`)
  }
}
