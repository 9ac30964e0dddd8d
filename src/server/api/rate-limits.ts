import type { RateLimitPluginOptions } from '@fastify/rate-limit'
import type { TObject } from '@sinclair/typebox'
import type { FastifyRequest } from 'fastify'
import { LIMITS } from '../../model/limits.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import { fileLinks, type Signed } from './routes/links.ts'
import { credentialOf, isOpenFile, isSameToken } from './server.ts'

/** Requests a minute of one user, and at one address without a token. The machine's own commands have no limit. */
const REQUESTS_A_MINUTE = LIMITS.requestsPerMinute
/** A proxy may pass on any text as an address. */
const ADDRESS_CHARS = 64

/**
 * How often each may ask. Many have one address: all users and web pages of a machine, or all behind a proxy. So what
 * has a valid key or link counts apart from the rest, which would use up its requests.
 */
export function rateLimits(service: Service, localToken: string): RateLimitPluginOptions {
  const links = fileLinks(service)
  /** For a route that needs no token. The request was not checked yet. */
  const whoseIs = (request: FastifyRequest): string => {
    const { link, apiKey } = (request.body ?? {}) as { readonly link?: unknown; readonly apiKey?: unknown }
    try {
      if (typeof link === 'string') return service.sessions.userOfLink(link) ?? ''
      if (typeof apiKey === 'string') return service.people.userOfKey({ apiKey }).user.id
      if (!asksForSignature(request)) return ''
      const signed = request.query as Signed
      links.check(request, signed)
      return signed.by
    } catch {
      // its route says why it is refused
      return ''
    }
  }
  return {
    global: true,
    hook: 'preValidation',
    max: request => (userOf(request) === undefined ? LIMITS.anonymousRequestsPerMinute : REQUESTS_A_MINUTE),
    timeWindow: '1 minute',
    // No id has a blank. A copy, as what was cut out of a header keeps all of it in memory.
    keyGenerator: request => userOf(request)?.id ?? structuredClone(`${whoseIs(request)} at ${addressOf(request)}`),
    allowList: request => isOpenFile(request.url) || isSameToken(credentialOf(request), localToken)
  }
}

const userOf = ({ user }: Partial<FastifyRequest>): User | undefined => user
/** There is none where the connection has closed. */
const addressOf = ({ ip = '' }: Partial<FastifyRequest>): string => ip.slice(0, ADDRESS_CHARS)

export const asksForSignature = ({ routeOptions: { schema } }: FastifyRequest): boolean =>
  (schema?.querystring as TObject | undefined)?.required?.includes('signature') === true
