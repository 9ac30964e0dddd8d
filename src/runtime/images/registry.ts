import { createHash } from 'node:crypto'
import type { LookupAddress } from 'node:dns'
import { setTimeout as sleep } from 'node:timers/promises'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { IDLE_MS, isInternalNetworkAddress, isPublicNeighbour } from '../../network/network-guard.ts'
import { acquireParsePermit } from '../../util/time-slicing.ts'
import { collectBytes } from '../../util/byte-queue.ts'
import { boundedDispatcher } from '../../util/http/http-client.ts'
import { requireSpareFiles } from '../../util/open-files.ts'
import { resolveUntrustedName } from '../../util/http/name-lookup.ts'
import { proxyFor, tunnelByEnvironment, withoutBrackets } from '../../util/http/proxy.ts'
import { retryAfterMs } from '../../util/http/retry-after.ts'
import { throttledConnector } from '../../util/http/tls-throttle.ts'
import { type ManifestDocument, manifestFor, MAX_DOCUMENT_BYTES, parseDocument } from './manifests.ts'
import { formatReference, type ImageReference } from './references.ts'
import { DOWNLOAD_CAP } from '../../util/limits/bandwidth.ts'
import { tryParseJson } from '../../util/json.ts'
import type { ByteRange } from '../../model/block.ts'
import type { RangeReader } from '../../model/task.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { skipBytes } from '../../util/skip-bytes.ts'

export class RateLimited extends NightshiftError {}

/** Registry credentials. Never logged or stored with a job. */
export interface Credentials {
  readonly username: string
  readonly token: string
}

interface ResolvedManifest extends ManifestDocument {
  /** of the document that the name leads to: the index, if there is one */
  readonly digest: string
  readonly hasIndex: boolean
}

interface RegistryRequest {
  readonly method: string
  readonly authorization: string | undefined
  readonly range?: string | undefined
}

const ACCEPT = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json'
].join(', ')

const RESPONSE_TIMEOUT_MS = 20_000
const MAX_REDIRECTS = 5
/** A submission waits for its image, so a longer `Retry-After` fails at once. */
const MAX_RETRY_AFTER_MS = 60_000
const MAX_RETRIES = 3

/** OCI distribution client for one registry. Authenticates on challenge. Plain HTTP is allowed only on loopback. */
export class RegistryClient {
  readonly #base: string
  readonly #host: string
  readonly #credentials: Credentials | undefined
  readonly #authorization = new Map<string, string>()
  readonly #addresses = new Map<string, Promise<LookupAddress[]>>()
  readonly #dispatcher = boundedDispatcher({
    keepAliveMaxTimeout: IDLE_MS,
    connect: throttledConnector({
      autoSelectFamily: true,
      tunnel: tunnelByEnvironment(),
      lookup: (host, _options, done) => {
        this.#addressesOf(host).then(
          found => done(null, found),
          (error: NodeJS.ErrnoException) => done(error, '')
        )
      }
    })
  })

  constructor(registry: string, credentials?: Credentials) {
    this.#host = registry
    const host = registry === 'docker.io' ? 'registry-1.docker.io' : registry
    this.#base = `${isLoopback(host) ? 'http' : 'https'}://${host}/v2/`
    this.#credentials = credentials
  }

  async isPrivateHost(): Promise<boolean> {
    if (this.#host !== 'docker.io' && (await this.#isKnownOnlyToProxy(new URL(this.#base)))) return true
    // A DNS failure is reported by the request itself.
    return (await this.#ownAddresses().catch(() => [])).some(isPrivateResult)
  }

  /** A name that only the proxy can resolve cannot be checked, so it may be private. */
  async #isKnownOnlyToProxy(url: URL): Promise<boolean> {
    return proxyFor(url) !== undefined && (await this.#addressesOf(url.hostname).catch(() => [])).length === 0
  }

  /**
   * Fetches a manifest by tag or digest, verifying the latter.
   * @throws NS_E_IMAGE, NS_E_UNREACHABLE
   */
  async manifest({ repository }: ImageReference, tagOrDigest: string, signal: AbortSignal): Promise<Uint8Array> {
    const response = await this.#get(repository, `${repository}/manifests/${tagOrDigest}`, signal)
    const bytes = await readToParse(bodyOf(response, signal), signal)
    const digest = `sha256:${createHash('sha256').update(bytes).digest('hex')}`
    if (tagOrDigest.startsWith('sha256:') && tagOrDigest !== digest)
      throw new NightshiftError(
        'NS_E_IMAGE',
        `the registry ${this.#host} answered ${tagOrDigest} with a manifest of digest ${digest}, ` +
          `so it is broken or hostile`
      )
    return bytes
  }

  /**
   * Asks for the digest that a name has now. Docker Hub does not count a HEAD request as a pull.
   * @returns `refused` if the registry wants a login, or another one; undefined if it does not say
   */
  async currentDigest({ repository, digest, tag }: ImageReference, signal: AbortSignal): Promise<string | undefined> {
    const path = `${repository}/manifests/${digest ?? tag ?? 'latest'}`
    try {
      const response = await this.#get(repository, path, signal, 'HEAD')
      return response.headers.get('docker-content-digest') ?? undefined
    } catch (error) {
      if (!(error instanceof NightshiftError)) throw error
      // Some registries hide a private image behind a 404.
      return error.code === 'NS_E_IMAGE' ? 'refused' : undefined
    }
  }

  /** The manifest of an image for an architecture, or for another one when the image lacks it. */
  async imageManifest(reference: ImageReference, architecture: string, signal: AbortSignal): Promise<ResolvedManifest> {
    const full = formatReference(reference)
    let tagOrDigest = reference.digest ?? reference.tag ?? 'latest'
    let digest: string | undefined
    for (let depth = 0; depth < 3; depth++) {
      const bytes = await this.manifest(reference, tagOrDigest, signal)
      digest ??= `sha256:${createHash('sha256').update(bytes).digest('hex')}`
      const read = parseDocument(bytes, full)
      if (read.kind === 'manifest') return { ...read.manifest, digest, hasIndex: depth > 0 }
      const chosen =
        manifestFor(read.index, architecture) ?? manifestFor(read.index, 'amd64') ?? manifestFor(read.index, 'arm64')
      if (chosen === undefined)
        throw new NightshiftError('NS_E_IMAGE', `the image ${full} has no variant for Linux on ${architecture}`)
      tagOrDigest = chosen
    }
    throw new NightshiftError('NS_E_IMAGE', `the index of the image ${full} is nested too deep`)
  }

  /** Fetches a blob, and goes on where it was after a lost connection. The caller must check its bytes. */
  async blob(reference: ImageReference, digest: string, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    const open = async (start: number): Promise<AsyncIterable<Uint8Array>> =>
      await this.#blobFrom(reference, digest, signal, start === 0 ? undefined : { start })
    return resuming(await open(0), open, signal)
  }

  /** Reads ranges of a blob, with one try each. The caller must check the bytes. */
  rangeReader(reference: ImageReference, digest: string): RangeReader {
    const open = this.#blobFrom.bind(this, reference, digest)
    return async function* (start, end, { signal, progress }) {
      yield* await open(signal, { start, end }, progress)
    }
  }

  async #blobFrom(
    { repository }: ImageReference,
    digest: string,
    signal: AbortSignal,
    part?: ByteRange,
    onProgress?: () => void
  ): Promise<AsyncIterable<Uint8Array>> {
    const { start = 0, end } = part ?? {}
    const range = part && `bytes=${start}-${end === undefined ? '' : end - 1}`
    const response = await this.#get(repository, `${repository}/blobs/${digest}`, signal, 'GET', range)
    // a registry may ignore the range
    return skipBytes(bodyOf(response, signal, onProgress), response.status === 206 ? 0 : start)
  }

  async #get(repository: string, path: string, signal: AbortSignal, method = 'GET', range?: string): Promise<Response> {
    const url = this.#base + path
    let response = await this.#fetch(url, { method, range, authorization: this.#authorization.get(repository) }, signal)
    if (response.status === 401) {
      const challenge = response.headers.get('www-authenticate') ?? ''
      await response.body?.cancel()
      const authorization = await this.#authorize(challenge, repository, signal)
      this.#authorization.set(repository, authorization)
      response = await this.#fetch(url, { method, range, authorization }, signal)
    }
    if (response.ok) return response
    await response.body?.cancel()
    throw this.#refusal(response.status, path)
  }

  #refusal(status: number, path: string): NightshiftError {
    if (status === 401 || status === 403) {
      return new NightshiftError(
        'NS_E_IMAGE',
        `the registry ${this.#host} refuses ${path}: ` +
          (this.#credentials === undefined ? 'authentication is required' : 'the login is not accepted'),
        {
          remedy:
            `as the coordinator's owner, run "docker login ${this.#host}" on its machine; or ` +
            'set "private_image": true, "username" and "token" in the block\'s platform_config'
        }
      )
    }
    if (status === 429)
      return new RateLimited('NS_E_UNREACHABLE', `the registry ${this.#host} limits the rate of pulls (429)`, {
        remedy:
          'try again later; a login often raises the limit: ' +
          `as the coordinator's owner, run "docker login ${this.#host}" on its machine`
      })
    if (status === 404)
      return new NightshiftError('NS_E_IMAGE', `the registry ${this.#host} has no ${path}`, {
        remedy: 'check the name and the tag'
      })
    return new NightshiftError(
      'NS_E_UNREACHABLE',
      `the registry ${this.#host} answered ${path} with status ${status}`,
      { remedy: 'try again later' }
    )
  }

  async #authorize(challenge: string, repository: string, signal: AbortSignal): Promise<string> {
    const basic =
      this.#credentials === undefined
        ? undefined
        : `Basic ${Buffer.from(`${this.#credentials.username}:${this.#credentials.token}`).toString('base64')}`
    const scheme = challenge.split(' ')[0]?.toLowerCase()
    if (scheme === 'basic') {
      if (basic === undefined) throw this.#refusal(401, repository)
      return basic
    }
    const fields = Object.fromEntries(
      [...challenge.matchAll(/\b([a-z_]+)="([^"]*)"/gi)].map(([, name = '', value = '']) => [name.toLowerCase(), value])
    )
    const realm = fields['realm'] ?? ''
    if (scheme !== 'bearer' || !URL.canParse(realm)) throw this.#refusal(401, repository)
    const url = new URL(realm)
    if (fields['service'] !== undefined) url.searchParams.set('service', fields['service'])
    url.searchParams.set('scope', `repository:${repository}:pull`)
    const response = await this.#fetch(url.href, { method: 'GET', authorization: basic }, signal)
    if (!response.ok) {
      await response.body?.cancel()
      throw this.#refusal(response.status === 404 ? 401 : response.status, repository)
    }
    const answer = await readToParse(bodyOf(response, signal), signal, 1024 * 1024)
    const bearer = tokenOf(Buffer.from(answer).toString('utf8'))
    if (bearer === undefined)
      throw new NightshiftError('NS_E_UNREACHABLE', `the login service of ${this.#host} sent no token`)
    return `Bearer ${bearer}`
  }

  async #fetch(url: string, request: RegistryRequest, signal: AbortSignal): Promise<Response> {
    for (let retries = 0; ; retries++) {
      const response = await this.#fetchOnce(url, request, signal)
      const waitMs = response.status === 429 || response.status === 503 ? retryAfterMs(response.headers) : 0
      if (waitMs === 0 || waitMs > MAX_RETRY_AFTER_MS || retries === MAX_RETRIES) return response
      await response.body?.cancel()
      await sleep(waitMs, undefined, { signal })
    }
  }

  async #fetchOnce(url: string, request: RegistryRequest, signal: AbortSignal): Promise<Response> {
    const slow = new AbortController()
    const timer = setTimeout(() => slow.abort(), RESPONSE_TIMEOUT_MS)
    try {
      return await this.#follow(url, request, AbortSignal.any([signal, slow.signal]))
    } catch (error) {
      signal.throwIfAborted()
      if (error instanceof NightshiftError) throw error
      const cause = (error as { cause?: unknown }).cause
      if (cause instanceof NightshiftError) throw cause
      throw new NightshiftError(
        'NS_E_UNREACHABLE',
        `the registry ${this.#host} cannot be reached: ` +
          (slow.signal.aborted ? `no answer within ${RESPONSE_TIMEOUT_MS / 1000} s` : errorMessage(cause ?? error)),
        { remedy: 'check the name and the connection, or add the image with "nightshift image import"' }
      )
    } finally {
      clearTimeout(timer)
    }
  }

  /** Follows redirects manually, checking each target to prevent SSRF. */
  async #follow(start: string, request: RegistryRequest, signal: AbortSignal): Promise<Response> {
    const { method, authorization, range } = request
    let url = new URL(start)
    for (let left = MAX_REDIRECTS; left > 0; left--) {
      if (url.origin !== new URL(this.#base).origin) await this.#checkAddress(url)
      requireSpareFiles()
      const isFirstHost = url.origin === new URL(start).origin
      const response = await fetch(url, {
        headers: { accept: ACCEPT, ...(range && { range }), ...(authorization && isFirstHost && { authorization }) },
        method,
        redirect: 'manual',
        // Missing from the DOM fetch types.
        ...({ dispatcher: this.#dispatcher } as object),
        signal
      })
      if (response.status === 401 && !isFirstHost) {
        // A redirect target's challenge could send the credentials anywhere.
        await response.body?.cancel()
        throw this.#refusal(401, new URL(start).pathname)
      }
      const location = response.headers.get('location')
      if (response.status < 300 || response.status >= 400 || location === null) return response
      await response.body?.cancel()
      url = this.#target(location, url)
    }
    throw new NightshiftError('NS_E_UNREACHABLE', `the registry ${this.#host} redirects too many times`)
  }

  /** Allows only http(s): `blob:https://host/` would pass the same-origin check. */
  #target(location: string, from: URL): URL {
    const url = URL.canParse(location, from) ? new URL(location, from) : undefined
    if (url?.protocol === 'https:' || url?.protocol === 'http:') return url
    throw new NightshiftError('NS_E_IMAGE', `the registry ${this.#host} redirects to a non-HTTP URL`)
  }

  /**
   * SSRF check for a URL supplied by the registry. TLS is required unless both are on loopback, and only a private
   * registry may refer to private addresses. A neighbour with a public address may be untrusted, so among those it may
   * refer only to other such neighbours.
   */
  async #checkAddress(url: URL): Promise<void> {
    if (isLoopback(this.#host) && isLoopback(url.host)) return
    const isUnchecked = url.protocol === 'https:' && (await this.#isKnownOnlyToProxy(url))
    if (isUnchecked && (await this.#isKnownOnlyToProxy(new URL(this.#base)))) return
    const privateAddresses = (await this.#addressesOf(url.hostname)).filter(isPrivateResult)
    const own = privateAddresses.length === 0 ? [] : await this.#ownAddresses()
    const isAllowed = own.every(isPrivateResult) && (!own.some(isNeighbour) || privateAddresses.every(isNeighbour))
    if (url.protocol === 'https:' && isAllowed) return
    throw new NightshiftError(
      'NS_E_IMAGE',
      `the registry ${this.#host} leads to ${url.origin}, which is not a public address with TLS`,
      { remedy: 'get the image from another registry, or add it with "nightshift image import"' }
    )
  }

  async #ownAddresses(): Promise<LookupAddress[]> {
    return await this.#addressesOf(new URL(this.#base).hostname)
  }

  /** Resolves each name once, to prevent DNS rebinding between the check and the connection. */
  async #addressesOf(host: string): Promise<LookupAddress[]> {
    const found = this.#addresses.getOrInsertComputed(host, () => resolveUntrustedName(withoutBrackets(host)))
    return await found
  }
}

const isPrivateResult = ({ address }: LookupAddress): boolean => isInternalNetworkAddress(address)
const isNeighbour = ({ address }: LookupAddress): boolean => isPublicNeighbour(address)

/** Extracts the bearer token. Undefined if it is not a valid header value. */
function tokenOf(response: string): string | undefined {
  const { token, access_token: accessToken } = (tryParseJson(response) ?? {}) as Record<string, unknown>
  const bearer = token ?? accessToken
  return typeof bearer === 'string' && /^[\x21-\x7e]{1,65536}$/.test(bearer) ? bearer : undefined
}

export function isLoopback(host: string): boolean {
  const name = host.replace(/:\d+$/, '')
  return name === 'localhost' || name === '[::1]' || /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(name)
}

let received = 0

/** Total bytes received from registries. Tracked because an untrusted peer can trigger gigabytes of downloads. */
export function registryTraffic(): number {
  return received
}

/** Tries in a row that may bring no byte. */
const MAX_BLOB_TRIES = 5
const BLOB_BACKOFF: Backoff = { firstMs: 250, maxMs: 8000 }
/** Bounds the requests to a registry that drops each connection after a few bytes. */
const MAX_RESUMPTIONS = 200

async function* resuming(
  first: AsyncIterable<Uint8Array>,
  open: (start: number) => Promise<AsyncIterable<Uint8Array>>,
  signal: AbortSignal
): AsyncGenerator<Uint8Array> {
  let [offset, failures] = [0, 0]
  for (let requests = 0; ; requests++) {
    try {
      for await (const bytes of requests === 0 ? first : await open(offset)) {
        offset += bytes.length
        failures = 0
        yield bytes
      }
      return
    } catch (error) {
      const isLost = error instanceof NightshiftError && error.code === 'NS_E_UNREACHABLE'
      if (!isLost || offset === 0 || ++failures >= MAX_BLOB_TRIES || requests >= MAX_RESUMPTIONS) throw error
      await sleep(backoff(BLOB_BACKOFF, failures, Math.random()), undefined, { signal })
    }
  }
}

async function* bodyOf({ body }: Response, signal: AbortSignal, onProgress?: () => void): AsyncGenerator<Uint8Array> {
  if (body === null) throw new NightshiftError('NS_E_UNREACHABLE', 'the registry sent an empty response')
  try {
    for await (const bytes of body as unknown as AsyncIterable<Uint8Array>) {
      received += bytes.byteLength
      if (DOWNLOAD_CAP.isSet) await DOWNLOAD_CAP.take(bytes.byteLength, signal, onProgress)
      yield bytes
      // If aborted after the last bytes, `fetch` can hang.
      signal.throwIfAborted()
    }
  } catch (error) {
    signal.throwIfAborted()
    throw asNightshiftError(error, 'NS_E_UNREACHABLE')
  }
}

/**
 * Buffers a small document.
 * @throws NS_E_IMAGE as soon as it exceeds the limit
 */
export async function readAll(data: AsyncIterable<Uint8Array>, maxBytes = MAX_DOCUMENT_BYTES): Promise<Uint8Array> {
  const tooLong = (): NightshiftError =>
    new NightshiftError('NS_E_IMAGE', `a registry sent more than ${maxBytes} bytes of metadata`)
  return await collectBytes(data, maxBytes, tooLong)
}

/**
 * Like `readAll`, then waits for a parsing slot: a few KB of gzip can expand to JSON that blocks for nearly a second.
 */
export async function readToParse(
  data: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
  maxBytes = MAX_DOCUMENT_BYTES
): Promise<Uint8Array> {
  const bytes = await readAll(data, maxBytes)
  await acquireParsePermit(bytes.length, signal)
  return bytes
}
