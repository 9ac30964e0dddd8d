import type { FastifyReply } from 'fastify'

/** Calls `then` once the last byte of a successful response with a body has been handed to the network. */
export function onceSent({ raw, request }: FastifyReply, then: () => void): void {
  raw.once('finish', () => {
    if (request.method !== 'HEAD' && raw.statusCode < 300) then()
  })
}
