import { request as httpRequest, type IncomingMessage } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { pipeline } from 'node:stream/promises'
import type { SignedRequest } from '../model/direct.ts'
import { type Connections, SOURCE_READ_TIMEOUT_MS } from './network-guard.ts'

/** Sends a signed GET, or a PUT if there is a body. Follows no redirect. The caller must consume the response. */
export async function sendSigned(
  { httpAgent, httpsAgent }: Connections,
  { url, headers }: SignedRequest,
  body: AsyncIterable<Uint8Array> | Iterable<Uint8Array> | undefined,
  signal: AbortSignal
): Promise<IncomingMessage> {
  const [send, agent] = new URL(url).protocol === 'https:' ? [httpsRequest, httpsAgent] : [httpRequest, httpAgent]
  const method = body === undefined ? 'GET' : 'PUT'
  return await new Promise((resolve, reject) => {
    const request = send(url, { method, headers, agent, signal, timeout: SOURCE_READ_TIMEOUT_MS }, response =>
      // its reader gets the error, and an unread response needs none
      resolve(response.on('error', () => undefined))
    )
    request.on('error', reject).on('timeout', () => request.destroy(new Error('its server does not answer')))
    if (body === undefined) request.end()
    else pipeline(body, request).catch(reject)
  })
}
