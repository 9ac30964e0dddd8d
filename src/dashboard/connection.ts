import { hmac } from '@noble/hashes/hmac.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { createParser } from 'eventsource-parser'

const metaTag = document.querySelector<HTMLMetaElement>('meta[name="nightshift"]')
/** Role of the node that serves the dashboard. */
export const role = metaTag?.content ?? 'coordinator'
/** The node's stable API URL. The dashboard's own port is ephemeral, and another OS user may get it next. */
export const apiUrl = (): string => metaTag?.dataset['api'] || location.origin
/** CSP nonce for styles generated at run time. */
export const styleNonce = metaTag?.nonce ?? ''

/**
 * Storage key of the session's second secret. Local storage is scoped to the origin, whereas the cookie is sent to
 * every port of the host.
 */
const PROOF = 'nightshift-proof'
const SESSION = '/v1/auth/session'

/**
 * A resumed session's secret stays in its tab. While the node was down, another OS user may have served a page at this
 * origin, and that page could read local storage.
 */
const proof = (): string => sessionStorage.getItem(PROOF) ?? localStorage.getItem(PROOF) ?? ''

/** Resumes the session after a restart of the node. It is never stored or sent: see `PageTickets`. */
let ticket: string | undefined
let resuming: Promise<void> | undefined

/** Asks for a ticket. Over TLS there is none, as the session itself survives. */
export async function prepareForRestart(): Promise<void> {
  ticket = (await requestApi<{ ticket?: string }>('POST', `${SESSION}/ticket`)).ticket
}

async function resumeSession(): Promise<void> {
  const { nonce } = await requestApi<{ nonce?: string }>('POST', `${SESSION}/nonce`)
  // The dashboard has no service worker, so one is another listener's, and would see the secret.
  const workers = 'serviceWorker' in navigator ? navigator.serviceWorker : undefined
  const isWatched =
    workers !== undefined && ((await workers.getRegistrations()).length > 0 || workers.controller !== null)
  if (nonce === undefined || ticket === undefined || isWatched) return
  const encoder = new TextEncoder()
  sessionStorage.setItem(PROOF, hmac(sha256, encoder.encode(ticket), encoder.encode(nonce)).toHex())
}

/** Also for a page that is left: the next one in this tab shares its session storage. */
export function forgetTicket(): void {
  ticket = undefined
}

function forgetSession(): void {
  forgetTicket()
  for (const storage of [sessionStorage, localStorage]) storage.removeItem(PROOF)
}

/** An error response from the node, or a failure to reach it. */
export class ApiRequestError extends Error {
  readonly code: string
  readonly remedy: string | undefined

  constructor(message: string, code: string, remedy?: string) {
    super(message)
    this.code = code
    this.remedy = remedy
  }
}

export const hasCode = (error: unknown, code: string): error is ApiRequestError =>
  error instanceof ApiRequestError && error.code === code

export const isSignedOut = (error: unknown): boolean => hasCode(error, 'NS_E_UNAUTHORIZED')
export const isNodeUnreachable = (error: unknown): boolean => hasCode(error, 'NS_E_NO_COORDINATOR')
export const isNotFoundError = (error: unknown): boolean =>
  hasCode(error, 'NS_E_JOB_UNKNOWN') || hasCode(error, 'NS_E_USAGE')

/** Sends a request, and once more if the node has restarted and the session can be resumed. */
async function send(method: string, path: string, init: RequestInit = {}): Promise<Response> {
  const used = proof()
  try {
    return await sendOnce(method, path, init)
  } catch (error) {
    const isSigningIn = method === 'POST' && [SESSION, `${SESSION}/nonce`].includes(path)
    if (!isSignedOut(error) || ticket === undefined || isSigningIn) throw error
  }
  if (proof() === used) await (resuming ??= resumeSession().finally(() => (resuming = undefined)))
  return await sendOnce(method, path, init).catch((error: unknown) => {
    if (isSignedOut(error)) forgetTicket()
    throw error
  })
}

async function sendOnce(method: string, path: string, init: RequestInit): Promise<Response> {
  const headers = new Headers(init.headers)
  headers.set('x-nightshift-page', proof())
  const response = await fetch(path, { ...init, method, headers }).catch((error: unknown) => {
    if (init.signal?.aborted === true) throw error
    throw new ApiRequestError(
      `the ${role} is not responding`,
      'NS_E_NO_COORDINATOR',
      'the dashboard reconnects by itself once it runs again'
    )
  })
  if (response.ok) return response
  const { error, message } = (await response.json().catch(() => ({}))) as {
    error?: { code: string; message: string; remedy?: string }
    message?: string
  }
  throw new ApiRequestError(
    error?.message ?? message ?? `the ${role} returned HTTP ${response.status}`,
    error?.code ?? 'NS_E_INTERNAL',
    error?.remedy
  )
}

function jsonBody(body: unknown): RequestInit {
  return body === undefined ? {} : { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
}

/** By request: the idempotency key of a POST that got no response, and may have taken effect all the same. */
const unanswered = new Map<string, string>()

/** Sends a JSON request. Failures throw a `ApiRequestError` with a code and a remedy. */
export async function requestApi<T>(method: string, path: string, body?: unknown, signal?: AbortSignal): Promise<T> {
  const init = jsonBody(body)
  const headers = new Headers(init.headers)
  const request = JSON.stringify([path, body])
  const key = unanswered.get(request) ?? crypto.getRandomValues(new Uint8Array(16)).toHex()
  unanswered.delete(request)
  if (method === 'POST') headers.set('idempotency-key', key)
  const response = await send(method, path, { ...init, signal, headers }).catch((error: unknown) => {
    if (method === 'POST' && isNodeUnreachable(error)) unanswered.set(request, key)
    throw error
  })
  const text = await response.text()
  return (text === '' ? undefined : JSON.parse(text)) as T
}

/** Reads an NDJSON stream, skipping heartbeats (empty lines). */
export async function* lines<T>(path: string, signal: AbortSignal, body?: object): AsyncGenerator<T> {
  let rest = ''
  const response = await send(body === undefined ? 'GET' : 'POST', path, { signal, ...jsonBody(body) })
  for await (const text of textOf(response)) {
    const parts = (rest + text).split('\n')
    rest = parts.pop() ?? ''
    for (const part of parts) if (part !== '') yield JSON.parse(part) as T
  }
}

export interface LiveEvent {
  readonly event: string
  readonly data: unknown
}

/** Reads server-sent events. EventSource cannot send the session header. */
export async function* events(path: string, signal: AbortSignal, onOpen: () => void): AsyncGenerator<LiveEvent> {
  const found: LiveEvent[] = []
  const parser = createParser({
    onEvent: ({ event = '', data }) => found.push({ event, data: JSON.parse(data) as unknown })
  })
  const response = await send('GET', path, { signal })
  onOpen()
  for await (const text of textOf(response)) {
    parser.feed(text)
    yield* found.splice(0)
  }
}

async function* textOf(response: Response): AsyncGenerator<string> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
  if (reader === undefined) return
  try {
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return
      yield value
    }
  } finally {
    await reader.cancel().catch(() => undefined)
  }
}

export interface SentFile {
  readonly path: string
  readonly sha256: string
  readonly size: number
}

/** Uploads a file to the content store. Uses XMLHttpRequest because fetch reports no upload progress. */
export async function sendFile(file: File, onSent: (bytes: number) => void, signal: AbortSignal): Promise<SentFile> {
  return await new Promise((resolve, reject) => {
    const request = new XMLHttpRequest()
    request.open('PUT', '/v1/computing/content')
    request.setRequestHeader('content-type', 'application/octet-stream')
    request.setRequestHeader('x-nightshift-page', proof())
    request.upload.onprogress = ({ loaded }) => onSent(loaded)
    request.onload = () => {
      const response = JSON.parse(request.responseText) as SentFile & { error?: { code: string; message: string } }
      const { message = 'the upload was rejected', code = 'NS_E_INTERNAL' } = response.error ?? {}
      if (request.status === 200) resolve({ path: file.name, sha256: response.sha256, size: response.size })
      else reject(new ApiRequestError(message, code))
    }
    request.onerror = () =>
      reject(new ApiRequestError(`${file.name} could not be sent`, 'NS_E_NO_COORDINATOR', 'choose it again'))
    signal.addEventListener('abort', () => {
      request.abort()
      reject(new ApiRequestError('the upload was stopped', 'NS_E_ABORTED'))
    })
    request.send(file)
  })
}

export async function putBytes(path: string, body: Blob, signal: AbortSignal): Promise<void> {
  await send('PUT', path, { body, signal, headers: { 'content-type': 'application/octet-stream' } })
}

export async function downloadResponse(path: string, name: string): Promise<void> {
  saveBlob(await (await send('GET', path)).blob(), name)
}

export function saveBlob(blob: Blob, name: string): void {
  const url = URL.createObjectURL(blob)
  Object.assign(document.createElement('a'), { href: url, download: name }).click()
  URL.revokeObjectURL(url)
}

export async function signIn(credential: { readonly link: string } | { readonly apiKey: string }): Promise<void> {
  const session = await requestApi<{ proof: string }>('POST', SESSION, credential)
  forgetSession()
  localStorage.setItem(PROOF, session.proof)
}

export async function signOut(): Promise<void> {
  await requestApi('DELETE', SESSION)
  forgetSession()
}

const LINK = /^#link=([\w-]+)$/
export const isLink = (hash: string): boolean => LINK.test(hash)

/**
 * Redeems the sign-in link in the URL, and removes it so that it cannot be copied. Switching users needs confirmation,
 * since the link's creator would see everything submitted from here (login CSRF).
 */
export async function redeemSignInLink(): Promise<void> {
  const link = LINK.exec(location.hash)?.[1]
  if (link === undefined) return
  history.replaceState(null, '', location.pathname)
  await signIn({ link }).catch(async (error: unknown) => {
    if (!hasCode(error, 'NS_E_USAGE')) throw error
    if (!confirm(`${error.message}. Change to that user?`)) return
    // Signing out fails if the cookie is gone.
    await signOut().catch(forgetSession)
    await signIn({ link })
  })
}

/** @param failure the message of the error */
export async function dataUrlOf(blob: Blob, failure: string): Promise<string> {
  return await new Promise((resolve, reject) => {
    const reader = new FileReader()
    reader.onload = () => resolve(reader.result as string)
    reader.onerror = () => reject(new Error(failure))
    reader.readAsDataURL(blob)
  })
}
