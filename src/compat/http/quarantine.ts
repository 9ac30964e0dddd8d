import type { FastifyInstance } from 'fastify'
import { errorBody } from '../../api/errors.ts'
import { createServer, credentialOf, isSameToken } from '../../api/server.ts'
import { NightshiftError } from '../../model/errors.ts'
import { reason } from '../../model/reasons.ts'
import type { Logger } from '../../util/logger.ts'
import { VERSION } from '../../util/program-files.ts'

/** A coordinator with corrupt data, which serves only its status. */
export interface Quarantine {
  readonly why: NightshiftError
  /** the response to every other request */
  readonly refusal: NightshiftError
  /** resolves after a repair: close the coordinator and start it again */
  readonly ended: Promise<void>
  readonly end: () => void
}

export function quarantineFor(why: NightshiftError): Quarantine {
  const refusal = new NightshiftError('NS_E_QUARANTINED', `the coordinator is quarantined: ${why.message}`)
  let end: () => void = () => undefined
  const ended = new Promise<void>(resolve => (end = resolve))
  return { why, refusal, ended, end }
}

export function createQuarantineApi(
  { why, refusal, end }: Quarantine,
  peerId: string,
  log: Logger,
  token: string
): FastifyInstance {
  const server = createServer('coordinator', log)
  const startedAt = Date.now()
  server.addHook('onRequest', async (request, reply) => {
    if (!isSameToken(credentialOf(request), token))
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'the request carries no valid token')
    if (request.is404) await reply.status(503).send(errorBody(refusal, 503))
  })
  server.get('/v1/status', async () => ({
    peerId,
    version: VERSION,
    uptimeMs: Date.now() - startedAt,
    state: 'quarantined',
    addresses: [],
    platforms: [],
    workers: 0,
    condition: { ...reason('QUARANTINED', why.message), remedy: why.remedy }
  }))
  server.post('/v1/quarantine/end', async (_, reply) => {
    reply.raw.once('finish', end)
    return await reply.status(202).send({})
  })
  return server
}
