import { createServer, type RequestListener, type Server } from 'node:http'
import { PROTOCOL_VERSION } from '../../src/model/versions.ts'

/**
 * A server that passes a client's check of the protocol version, and leaves every other request to `answer`. It needs
 * no small uploads, and has each download requested by itself.
 */
export function mockCoordinator(answer: RequestListener): Server {
  return createServer((request, response) => {
    if (request.url === '/v1/computing/version') response.end(JSON.stringify({ protocol: PROTOCOL_VERSION }))
    else if (request.url === '/v1/computing/content/missing') response.end('{"missing":[]}')
    else if (request.url?.startsWith('/v1/computing/content/batch?') === true) response.end('{}')
    else answer(request, response)
  })
}
