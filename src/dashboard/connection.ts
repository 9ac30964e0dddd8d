import { createParser } from 'eventsource-parser'

const about = document.querySelector<HTMLMetaElement>('meta[name="nightshift"]')
/** Which node serves this page. */
export const role = about?.content ?? 'coordinator'
/** Where programs reach the node. The page's own port may be another user's after the next start. */
export const apiUrl = (): string => about?.dataset['api'] || location.origin
/** Without it the browser refuses styles that are made here. */
export const styleNonce = about?.nonce ?? ''

/**
 * The second secret of the session, beside its cookie. Only this address can read it here: a cookie goes to every port
 * of a machine.
 */
const PROOF = 'nightshift-proof'

/** What a node answered in place of a result, or why it did not answer. */
export class Refusal extends Error {
  constructor(
    message: string,
    readonly code: string,
    readonly remedy?: string
  ) {
    super(message)
  }
}

export const isSignedOut = (error: unknown): boolean => error instanceof Refusal && error.code === 'NS_E_UNAUTHORIZED'
export const isAway = (error: unknown): boolean => error instanceof Refusal && error.code === 'NS_E_NO_COORDINATOR'
export const isForbidden = (error: unknown): boolean => error instanceof Refusal && error.code === 'NS_E_FORBIDDEN'

/** What was asked for is not there, or not any more. */
export const isUnknown = (error: unknown): boolean =>
  error instanceof Refusal && ['NS_E_JOB_UNKNOWN', 'NS_E_USAGE'].includes(error.code)

export const isWithoutChunks = (error: unknown): boolean => error instanceof Refusal && error.code === 'NS_E_NO_CHUNKS'

async function send(method: string, path: string, init: RequestInit = {}): Promise<Response> {
  const headers = new Headers(init.headers)
  headers.set('x-nightshift-page', localStorage.getItem(PROOF) ?? '')
  const answer = await fetch(path, { ...init, method, headers }).catch((error: unknown) => {
    if (init.signal?.aborted === true) throw error
    throw new Refusal(
      `the ${role} does not answer`,
      'NS_E_NO_COORDINATOR',
      'once it is back, this page goes on, or "nightshift open" opens a new one'
    )
  })
  if (answer.ok) return answer
  const { error, message } = (await answer.json().catch(() => ({}))) as {
    error?: { code: string; message: string; remedy?: string }
    message?: string
  }
  throw new Refusal(
    error?.message ?? message ?? `the ${role} answered with ${answer.status}`,
    error?.code ?? 'NS_E_INTERNAL',
    error?.remedy
  )
}

function jsonBody(body: unknown): RequestInit {
  return body === undefined ? {} : { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
}

/** Asks the node. Every refusal becomes a `Refusal` with its code and remedy. */
export async function ask<T>(method: string, path: string, body?: unknown, signal?: AbortSignal): Promise<T> {
  const answer = await send(method, path, { ...(signal === undefined ? {} : { signal }), ...jsonBody(body) })
  const text = await answer.text()
  return (text === '' ? undefined : JSON.parse(text)) as T
}

/** Text that comes line by line, each a JSON value. Empty lines only say that the connection lives. */
export async function* lines<T>(path: string, signal: AbortSignal, body?: object): AsyncGenerator<T> {
  let rest = ''
  const answer = await send(body === undefined ? 'GET' : 'POST', path, { signal, ...jsonBody(body) })
  for await (const text of textOf(answer)) {
    const parts = (rest + text).split('\n')
    rest = parts.pop() ?? ''
    for (const part of parts) if (part !== '') yield JSON.parse(part) as T
  }
}

export interface LiveEvent {
  readonly event: string
  readonly data: unknown
}

/** Server-sent events. The browser's own reader of them cannot send the header that a session needs. */
export async function* events(path: string, signal: AbortSignal, onOpen: () => void): AsyncGenerator<LiveEvent> {
  const found: LiveEvent[] = []
  const parser = createParser({
    onEvent: ({ event = '', data }) => found.push({ event, data: JSON.parse(data) as unknown })
  })
  const answer = await send('GET', path, { signal })
  onOpen()
  for await (const text of textOf(answer)) {
    parser.feed(text)
    yield* found.splice(0)
  }
}

async function* textOf(answer: Response): AsyncGenerator<string> {
  const reader = answer.body?.pipeThrough(new TextDecoderStream()).getReader()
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

/** Sends a file to the coordinator, which keeps it by its hash. Only this old way of asking tells how far it is. */
export async function sendFile(file: File, onSent: (bytes: number) => void, signal: AbortSignal): Promise<SentFile> {
  return await new Promise((resolve, reject) => {
    const request = new XMLHttpRequest()
    request.open('PUT', '/v1/computing/content')
    request.setRequestHeader('content-type', 'application/octet-stream')
    request.setRequestHeader('x-nightshift-page', localStorage.getItem(PROOF) ?? '')
    request.upload.onprogress = ({ loaded }) => onSent(loaded)
    request.onload = () => {
      const answer = JSON.parse(request.responseText) as SentFile & { error?: { code: string; message: string } }
      if (request.status === 200) resolve({ path: file.name, sha256: answer.sha256, size: answer.size })
      else reject(new Refusal(answer.error?.message ?? 'the file was not taken', answer.error?.code ?? 'NS_E_INTERNAL'))
    }
    request.onerror = () =>
      reject(new Refusal(`${file.name} could not be sent`, 'NS_E_NO_COORDINATOR', 'choose it again'))
    signal.addEventListener('abort', () => {
      request.abort()
      reject(new Refusal('the upload was stopped', 'NS_E_ABORTED'))
    })
    request.send(file)
  })
}

/** Saves an answer of the node as a file. */
export async function saveAnswer(path: string, name: string): Promise<void> {
  saveBlob(await (await send('GET', path)).blob(), name)
}

export function saveBlob(blob: Blob, name: string): void {
  const url = URL.createObjectURL(blob)
  Object.assign(document.createElement('a'), { href: url, download: name }).click()
  URL.revokeObjectURL(url)
}

export async function signIn(credential: { readonly link: string } | { readonly apiKey: string }): Promise<void> {
  const { proof } = await ask<{ proof: string }>('POST', '/v1/auth/session', credential)
  localStorage.setItem(PROOF, proof)
}

export async function signOut(): Promise<void> {
  await ask('DELETE', '/v1/auth/session')
  localStorage.removeItem(PROOF)
}

const LINK = /^#link=([\w-]+)$/
export const isLink = (hash: string): boolean => LINK.test(hash)

/**
 * A link that was opened signs this browser in. It is taken out of the address before anybody copies that. One of
 * another user asks first: who made it would see all that is sent from here.
 */
export async function openLinkOfAddress(): Promise<void> {
  const link = LINK.exec(location.hash)?.[1]
  if (link === undefined) return
  history.replaceState(null, '', location.pathname)
  await signIn({ link }).catch(async (error: unknown) => {
    if (!(error instanceof Refusal) || error.code !== 'NS_E_USAGE') throw error
    if (!confirm(`${error.message}. Change to that user?`)) return
    // without its cookie the session cannot be ended
    await signOut().catch(() => localStorage.removeItem(PROOF))
    await signIn({ link })
  })
}
