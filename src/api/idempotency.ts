import { createHmac } from 'node:crypto'
import { Type } from '@sinclair/typebox'
import type { FastifyRequest } from 'fastify'
import type { ServiceKey } from '../service/service-key.ts'

export const IdempotencyHeaders = Type.Object({
  'idempotency-key': Type.Optional(
    Type.String({ maxLength: 200, description: 'repeating a request with the same key returns the same secret' })
  )
})

/**
 * The 32 bytes of a secret that a request creates, if it has an idempotency key. A repeat then gets the same secret,
 * also after a restart, although only its hash is stored. Another API key of the same user gets a different one.
 */
export function seedOf(key: ServiceKey, request: FastifyRequest): Uint8Array | undefined {
  const given = request.headers['idempotency-key']
  if (given === undefined || given === '') return undefined
  const { routeOptions, user, keyId, body } = request
  const text = JSON.stringify([routeOptions.url, user.id, keyId, given, body])
  return createHmac('sha256', key.for('idempotency')).update(text).digest()
}
