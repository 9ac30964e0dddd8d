import { type IncomingMessage, type OutgoingHttpHeaders, request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { pipeline } from 'node:stream/promises'
import { createParser, type EventSourceMessage } from 'eventsource-parser'
import { asNightshiftError, type ErrorCode, errorMessage, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { coordinatorLabel } from '../../model/invitation.ts'
import type { JobView } from '../../model/job-view.ts'
import type { BlobRef } from '../../model/services.ts'
import { linesIn } from '../../fs/text-lines.ts'
import { STREAM_HEARTBEAT_MS } from '../../api/streaming-response.ts'
import { type Endpoint, hasStopped } from '../../api/endpoint.ts'
import { openPeerSocket } from './peer-sockets.ts'
import { RESPONSE_BUDGET_BYTES, ResponseBudget } from './response-budget.ts'
import { startCommandOf } from './chosen-coordinator.ts'
import { isObject, tryParseJson } from '../../util/json.ts'

interface Message {
  readonly headers?: OutgoingHttpHeaders
  readonly body?: string | AsyncIterable<Uint8Array>
  readonly signal?: AbortSignal | undefined
  /** idle timeout; default: none, because some responses are slow */
  readonly silenceMs?: number
}

/** Streaming responses carry a heartbeat every `STREAM_HEARTBEAT_MS`, so a connection idle for this long is dead. */
const IDLE_TIMEOUT_MS = 4 * STREAM_HEARTBEAT_MS

/** Only fills the Host header of requests over libp2p. The name is reserved, and never resolves. */
const PEER_ORIGIN = 'http://coordinator.invalid'

const CERTIFICATE_ERRORS = /CERT|SELF_SIGNED|UNABLE_TO_(GET|VERIFY)/

/** Client for a node's HTTP API. Error responses are thrown as `NightshiftError`. */
export class ApiClient {
  readonly #endpoint: Endpoint
  readonly #role: 'coordinator' | 'worker' | 'node'

  readonly #signal: AbortSignal | undefined

  /** @param signal aborts every request that has no signal of its own */
  constructor(endpoint: Endpoint, role: 'coordinator' | 'worker' | 'node' = 'coordinator', signal?: AbortSignal) {
    this.#endpoint = endpoint
    this.#role = role
    this.#signal = signal
  }

  get url(): string {
    return this.#endpoint.url
  }

  /** Set if the coordinator is reached over libp2p. */
  get contact(): Endpoint['contact'] {
    return this.#endpoint.contact
  }

  /** How messages name the node: by its URL, or by name and id if it is reached over libp2p. */
  get label(): string {
    const { contact, url } = this.#endpoint
    return contact === undefined ? url : coordinatorLabel(contact.peer, contact.name)
  }

  get pageUrl(): string {
    return this.#endpoint.pageUrl ?? this.url
  }

  /** The data directory, if this is the user's local coordinator. */
  get dataDir(): string | undefined {
    return this.#endpoint.dataDir
  }

  /** Whether the node was reached through `login` or an address, so that its machines are untrusted. */
  get isElsewhere(): boolean {
    const { dataDir, pid } = this.#endpoint
    return dataDir === undefined && pid === undefined
  }

  /** Returns a client whose requests abort with `signal`. */
  within(signal: AbortSignal): ApiClient {
    return new ApiClient(this.#endpoint, this.#role, signal)
  }

  /** Creates a memory budget for responses. It is unlimited for the user's local nodes. */
  room(maxBytes = RESPONSE_BUDGET_BYTES): ResponseBudget {
    return new ResponseBudget(this.isElsewhere ? maxBytes : Infinity)
  }

  /** @param budget a larger budget, or one shared by responses that are retained together */
  async get<T>(path: string, budget = this.room()): Promise<T> {
    return await readJson<T>(await this.#request('GET', path), budget)
  }

  async delete(path: string): Promise<void> {
    ;(await this.#request('DELETE', path)).resume()
  }

  async post<T>(path: string, body?: unknown, budget = this.room()): Promise<T> {
    return await readJson<T>(await this.#request('POST', path, body === undefined ? {} : jsonOf(body)), budget)
  }

  async patch<T>(path: string, body: unknown): Promise<T> {
    return await readJson<T>(await this.#request('PATCH', path, jsonOf(body)), this.room())
  }

  async put<T>(path: string, body?: unknown): Promise<T> {
    return await readJson<T>(await this.#request('PUT', path, body === undefined ? {} : jsonOf(body)), this.room())
  }

  async hasContent(sha256: string): Promise<boolean> {
    const response = await this.#send('HEAD', `/v1/computing/content/${sha256}`)
    response.resume()
    return response.statusCode === 200
  }

  async upload(data: AsyncIterable<Uint8Array>, signal?: AbortSignal): Promise<BlobRef> {
    return await this.putStream<BlobRef>('/v1/computing/content', data, signal)
  }

  /** Streams a request body of any length. */
  async putStream<T>(path: string, data: AsyncIterable<Uint8Array>, signal?: AbortSignal): Promise<T> {
    const headers = { 'content-type': 'application/octet-stream' }
    return await readJson<T>(await this.#request('PUT', path, { body: data, headers, signal }), this.room())
  }

  /** Streams content from byte offset `start`. Fails with NS_E_BLOB_CORRUPT once it exceeds `file.size`. */
  async download(
    file: Pick<FileRef, 'sha256'> & { readonly size?: number | undefined },
    start: number,
    signal?: AbortSignal
  ): Promise<AsyncIterable<Uint8Array>> {
    const response = await this.#request('GET', `/v1/computing/content/${file.sha256}`, {
      headers: start > 0 ? { range: `bytes=${start}-` } : {},
      signal
    })
    return capDownload(bodyOf(response, signal), start, file.size ?? Infinity)
  }

  async stream(path: string, signal?: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    return bodyOf(await this.#request('GET', path, { signal }), signal)
  }

  /** Yields the job after every change, ending with its final state. */
  async *events(jobId: string, signal?: AbortSignal): AsyncGenerator<JobView> {
    const response = await this.#request('GET', `/v1/computing/jobs/${jobId}/events`, {
      signal,
      silenceMs: IDLE_TIMEOUT_MS
    })
    const views: JobView[] = []
    const parser = createParser({
      onEvent: (event: EventSourceMessage) => views.push(parseResponse<JobView>(event.data))
    })
    const budget = this.room()
    for await (const text of textOf(response, budget, signal)) {
      parser.feed(text)
      if (views.length > 0) budget.clear()
      yield* views.splice(0)
    }
  }

  /** Streams an NDJSON response. */
  async *lines<T>(path: string, signal?: AbortSignal): AsyncGenerator<T> {
    const response = await this.#request('GET', path, { signal, silenceMs: IDLE_TIMEOUT_MS })
    for await (const line of linesOf(response, this.room(), signal)) yield parseResponse<T>(line)
  }

  async *textLines(path: string, signal?: AbortSignal): AsyncGenerator<string> {
    yield* linesOf(await this.#request('GET', path, { signal }), this.room(), signal)
  }

  /** Like `lines`, for a POST request. */
  async *postLines<T>(path: string, body: unknown, signal?: AbortSignal): AsyncGenerator<T> {
    const response = await this.#request('POST', path, { ...jsonOf(body), signal, silenceMs: IDLE_TIMEOUT_MS })
    for await (const line of linesOf(response, this.room(), signal)) yield parseResponse<T>(line)
  }

  async #request(method: string, path: string, message: Message = {}): Promise<IncomingMessage> {
    const response = await this.#send(method, path, message)
    const status = response.statusCode ?? 0
    if (status >= 200 && status < 300) return response
    const body = await readJson<{ error?: Record<string, unknown> | null }>(response, this.room()).catch(
      () => undefined
    )
    const { code, message: text, remedy } = body?.error ?? {}
    if (typeof code === 'string' && typeof text === 'string')
      throw new NightshiftError(code as ErrorCode, text, typeof remedy === 'string' ? { remedy } : {})
    // During shutdown the HTTP server responds 503 before any route runs.
    if (status === 503) throw this.#unreachable('it is stopping')
    if (status === 502 || status === 504) throw this.#unreachable(`its proxy reports ${status}`)
    if (status === 413)
      throw new NightshiftError('NS_E_TOO_LARGE', `a proxy before ${this.url} refuses the size of a request`, {
        remedy: 'have its operator lift that limit; in nginx, with "client_max_body_size 0"'
      })
    throw unexpectedResponse(`${status} to ${method} ${path}`)
  }

  /** Runs before each request. */
  protected async prepare(): Promise<void> {}

  async #send(method: string, path: string, message: Message = {}): Promise<IncomingMessage> {
    await this.prepare()
    const signal = message.signal ?? this.#signal
    // Another process may have taken the port, and must not receive the token, secrets or files.
    if (hasStopped(this.#endpoint)) throw this.#unreachable('it has stopped')
    try {
      return await sendRequest(this.#endpoint, method, path, { ...message, signal })
    } catch (error) {
      signal?.throwIfAborted()
      if (error instanceof NightshiftError) throw error
      if (CERTIFICATE_ERRORS.test((error as NodeJS.ErrnoException).code ?? ''))
        throw new NightshiftError(
          'NS_E_PROTOCOL',
          `cannot verify the certificate of ${this.url}: ${errorMessage(error)}`,
          {
            remedy: 'if it is self-signed, copy it here and log in with --ca FILE; otherwise check the address',
            cause: error
          }
        )
      throw this.#unreachable(errorMessage(error), error)
    }
  }

  #unreachable(why: string, cause?: unknown): NightshiftError {
    const { contact } = this.#endpoint
    if (contact !== undefined)
      return new NightshiftError(
        'NS_E_NO_COORDINATOR',
        `${this.label} does not answer at ${contact.addresses.join(' or ')}: ${why}`,
        {
          remedy:
            cause instanceof NightshiftError && cause.code === 'NS_E_UNREACHABLE'
              ? cause.remedy
              : 'try again later; if its address has changed, ask for a new invitation or login code',
          cause
        }
      )
    const resumed = this.#role === 'coordinator' ? 'its jobs will resume' : 'it will resume its work'
    const { dataDir } = this.#endpoint
    const how = this.#role === 'coordinator' && dataDir !== undefined ? ` with "${startCommandOf(dataDir)}"` : ''
    return new NightshiftError(
      this.#role === 'worker' ? 'NS_E_NO_WORKER' : 'NS_E_NO_COORDINATOR',
      `the ${this.#role} at ${this.#endpoint.url} does not answer: ${why}`,
      { remedy: `start it again${how}; ${resumed}`, cause }
    )
  }
}

function jsonOf(body: unknown): Message {
  return { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
}

/** Sends a request and resolves once the response headers arrive. `fetch` would time out after 300 s. */
async function sendRequest(
  { url, token, ca, contact }: Endpoint,
  method: string,
  path: string,
  { headers, body, signal, silenceMs }: Message
): Promise<IncomingMessage> {
  const socket = contact === undefined ? undefined : await openPeerSocket(contact, signal)
  const origin = socket === undefined ? url : PEER_ORIGIN
  return await new Promise((resolve, reject) => {
    const request = (origin.startsWith('https:') ? httpsRequest : httpRequest)(origin + path, {
      method,
      ...(socket === undefined ? {} : { createConnection: () => socket }),
      ...(ca === undefined ? {} : { ca }),
      headers: { ...headers, authorization: `Bearer ${token}` },
      ...(signal === undefined ? {} : { signal })
    })
    request.once('response', resolve)
    // Without this listener an upgrade would yield neither a response nor an error.
    request.once('upgrade', (_, socket) => {
      socket.destroy()
      reject(unexpectedResponse(`101 to ${method} ${path}`))
    })
    // Errors after the headers surface in the body reader.
    request.on('error', reject)
    if (silenceMs !== undefined)
      request.setTimeout(silenceMs, () => request.destroy(new Error(`no data received for ${silenceMs / 1000} s`)))
    if (body === undefined || typeof body === 'string') request.end(body)
    else pipeline(tagReadErrors(body), request).catch(reject)
  })
}

/** Tags read errors of the request body, so that they are not mistaken for connection errors. */
async function* tagReadErrors(data: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  try {
    yield* data
  } catch (error) {
    throw asNightshiftError(error, 'NS_E_INPUT_UNREADABLE')
  }
}

async function readJson<T>(response: IncomingMessage, budget: ResponseBudget): Promise<T> {
  let text = ''
  for await (const part of textOf(response, budget)) text += part
  return parseResponse<T>(text)
}

/** Parses a response. A coordinator always responds with a JSON object. */
function parseResponse<T>(text: string): T {
  const value = tryParseJson(text)
  if (isObject(value)) return value as T
  throw unexpectedResponse(JSON.stringify(text.slice(0, 80)))
}

function unexpectedResponse(what: string): NightshiftError {
  return new NightshiftError('NS_E_PROTOCOL', `unexpected response from the coordinator: ${what}`, {
    remedy: 'check that the coordinator runs the same version, and that nothing else listens on its port'
  })
}

async function* linesOf(
  response: IncomingMessage,
  budget: ResponseBudget,
  signal?: AbortSignal
): AsyncGenerator<string> {
  for await (const line of linesIn(textOf(response, budget, signal))) {
    budget.clear()
    if (line !== '') yield line
  }
}

async function* textOf(
  response: IncomingMessage,
  budget: ResponseBudget,
  signal?: AbortSignal
): AsyncGenerator<string> {
  const decoder = new TextDecoder()
  for await (const part of bodyOf(response, signal)) {
    const text = decoder.decode(part, { stream: true })
    budget.take(text)
    yield text
  }
}

/** A hash can only be checked at the end, when an endless response has already filled the disk or memory. */
async function* capDownload(body: AsyncIterable<Uint8Array>, start: number, size: number): AsyncGenerator<Uint8Array> {
  let offset = start
  for await (const part of body) {
    offset += part.length
    if (offset > size)
      throw new NightshiftError('NS_E_BLOB_CORRUPT', `a download exceeds its declared size of ${size} bytes`, {
        remedy: 'fetch it again; if that fails too, run "nightshift doctor" on the coordinator'
      })
    yield part
  }
}

async function* bodyOf(response: IncomingMessage, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
  try {
    yield* response as AsyncIterable<Uint8Array>
  } catch (error) {
    signal?.throwIfAborted()
    throw new NightshiftError(
      'NS_E_NO_COORDINATOR',
      `the coordinator's response was interrupted: ${errorMessage(error)}`,
      { remedy: 'start it again if it has ended; its jobs will resume', cause: error }
    )
  }
}
