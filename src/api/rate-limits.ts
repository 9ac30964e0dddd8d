import type { RateLimitPluginOptions } from '@fastify/rate-limit'
import type { TObject } from '@sinclair/typebox'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { LIMITS } from '../model/limits.ts'
import type { User } from '../service/records.ts'
import type { Service } from '../service/service.ts'
import { signedFileUrls, type Signed } from './routes/signed-urls.ts'
import { credentialOf, isPublicAsset, isSameToken } from './server.ts'
import { NightshiftError } from '../model/errors.ts'

/** A proxy may forward arbitrary text as the client address. */
const ADDRESS_CHARS = 64

/**
 * Rate limit options. Many clients can share an address (one machine, or one proxy), so requests with a valid key or
 * signed URL get their own bucket, which anonymous traffic cannot exhaust.
 */
export function rateLimits(service: Service, localToken: string): RateLimitPluginOptions {
  const links = signedFileUrls(service)
  /** Identifies the user of a public route. The request has not been validated yet. */
  const identifyUser = (request: FastifyRequest): string => {
    const { link, apiKey } = (request.body ?? {}) as { readonly link?: unknown; readonly apiKey?: unknown }
    try {
      if (typeof link === 'string') return service.sessions.userOfLink(link) ?? ''
      if (typeof apiKey === 'string') return service.people.userOfKey({ apiKey }).user.id
      if (!isSignedUrlRoute(request)) return ''
      const signed = request.query as Signed
      links.check(request, signed)
      return signed.by
    } catch {
      // The route reports the error.
      return ''
    }
  }
  return {
    global: true,
    hook: 'preValidation',
    max: request => (userOf(request) === undefined ? LIMITS.anonymousRequestsPerMinute : LIMITS.requestsPerMinute),
    timeWindow: '1 minute',
    // User ids contain no spaces, so keys cannot collide. Cloned, as a sliced string retains the whole header.
    keyGenerator: request =>
      userOf(request)?.id ?? structuredClone(`${identifyUser(request)} at ${addressOf(request)}`),
    allowList: request => isPublicAsset(request.url) || isSameToken(credentialOf(request), localToken)
  }
}

/** A refused credential ends its request before the plugin's hook, so such requests are counted here. */
export function refusalCounter(server: FastifyInstance): (request: FastifyRequest) => Promise<void> {
  let count: ReturnType<FastifyInstance['createRateLimit']> | undefined
  return async request => {
    count ??= server.createRateLimit({ max: LIMITS.anonymousRequestsPerMinute, keyGenerator: addressOf })
    const counted = await count(request)
    if (!counted.isAllowed && counted.isExceeded)
      throw new NightshiftError('NS_E_TOO_OFTEN', 'too many requests without a valid key', {
        remedy: `send a valid key, or wait ${counted.ttlInSeconds} s`
      })
  }
}

export const userOf = ({ user }: Partial<FastifyRequest>): User | undefined => user
/** `ip` is undefined once the connection has closed. */
const addressOf = ({ ip = '' }: Partial<FastifyRequest>): string => ip.slice(0, ADDRESS_CHARS)

export const isSignedUrlRoute = ({ routeOptions: { schema } }: FastifyRequest): boolean =>
  (schema?.querystring as TObject | undefined)?.required?.includes('signature') === true
