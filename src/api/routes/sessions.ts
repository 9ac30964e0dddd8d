import { Type } from '@sinclair/typebox'
import { parseCookie, stringifySetCookie } from 'cookie'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import type { Sessions } from '../../service/sessions.ts'
import type { Session } from '../../service/records.ts'
import type { PageTickets } from '../page-tickets.ts'
import { about, DONE, GenericResponse, type Routes, Time, timeOf } from './common-schemas.ts'

/** Carries the session's second secret, which only the dashboard's origin can read or send (CSRF protection). */
const PROOF_HEADER = 'x-nightshift-page'

export interface DashboardAccess {
  readonly sessions: Sessions
  /** only on the loopback listener, where the node itself holds the page's port */
  readonly tickets?: PageTickets | undefined
  /** part of the cookie name, so that two nodes on one machine keep separate sessions */
  readonly nodeId: string
  /** the user who requests a sign-in link */
  readonly whoAsks: (request: FastifyRequest) => { readonly userId: string; readonly keyId?: string }
  /** false once the session's user has lost access */
  readonly isStillAuthorized: (session: Session) => boolean
  /** @throws NS_E_UNAUTHORIZED */
  readonly userOfKey?: (apiKey: string) => { readonly userId: string; readonly keyId: string }
}

const cookieName = ({ nodeId }: DashboardAccess): string => `nightshift-${nodeId.slice(-12)}`

/**
 * Returns the request's session, if any.
 * @throws NS_E_FORBIDDEN for a cross-origin request
 */
export function sessionOf(request: FastifyRequest, access: DashboardAccess): Session | undefined {
  const proof = request.headers[PROOF_HEADER]
  // Our cookie needs no decoding, and thousands of malformed ones would each cost an exception.
  const cookie = parseCookie(request.headers.cookie ?? '', { decode: text => text })[cookieName(access)]
  if (typeof proof !== 'string') return undefined
  const resumed = access.tickets === undefined ? undefined : access.sessions.find(proof, proof)
  if (resumed === undefined && cookie === undefined) return undefined
  requireSameOrigin(request)
  return resumed ?? access.sessions.find(cookie ?? '', proof)
}

/** Rejects cross-origin browser requests. */
function requireSameOrigin(request: FastifyRequest): void {
  const { origin, 'sec-fetch-site': site } = request.headers
  const own = `${request.protocol}://${request.host}`
  if ((origin === undefined || origin === own) && (site === undefined || site === 'same-origin' || site === 'none'))
    return
  throw new NightshiftError('NS_E_FORBIDDEN', `the request comes from the page of ${origin ?? 'another site'}`, {
    remedy: `open ${own} itself`
  })
}

const SignIn = Type.Union([
  Type.Object({ link: Type.String({ minLength: 1, maxLength: 256 }) }),
  Type.Object({ apiKey: Type.String({ minLength: 1, maxLength: 256 }) })
])
const Signed = Type.Object({
  proof: Type.String({ description: `to be sent as ${PROOF_HEADER} with each request, beside the cookie` }),
  expiresAt: Time
})
const LinkReply = Type.Object({ url: Type.String({ description: 'signs one browser in, once' }), expiresAt: Time })

/** Dashboard sign-in, with a one-time link or an API key. */
export function dashboardSessionRoutes(server: Routes, access: DashboardAccess): void {
  server.post(
    '/page_link',
    about('Create a one-time sign-in link for the dashboard', { response: LinkReply }),
    async request => {
      const { code, endsAt } = access.sessions.link(access.whoAsks(request))
      // URL fragments are not sent to servers, so the code stays out of logs.
      return { url: `${request.protocol}://${request.host}/#link=${code}`, expiresAt: timeOf(endsAt) }
    }
  )
  server.post(
    '/session',
    about('Sign a browser in, with a link or an API key', {
      security: [],
      body: SignIn,
      response: Signed,
      config: { isPublic: true, rateLimit: { max: 60 } }
    }),
    async (request, reply) => {
      requireSameOrigin(request)
      const { cookie, proof, endsAt } = await signIn(request, access)
      setCookie(reply, access, cookie, endsAt)
      return await reply.send({ proof, expiresAt: timeOf(endsAt) })
    }
  )
  server.delete('/session', about('Sign this browser out', { response: GenericResponse }), async (request, reply) => {
    const session = sessionOf(request, access)
    if (session !== undefined) {
      await access.tickets?.revoke(session)
      await access.sessions.end(session)
    }
    // After a resumed session, the cookie may be that of a newer sign-in on another port.
    if (session === undefined || session.id !== session.proof) setCookie(reply, access, '', 0)
    return await reply.send(DONE)
  })
  resumptionRoutes(server, access)
}

/** See `PageTickets`. */
function resumptionRoutes(server: Routes, access: DashboardAccess): void {
  const { tickets, sessions } = access
  server.post('/session/ticket', { schema: { hide: true } }, async request => {
    const session = sessionOf(request, access)
    const port = request.socket.localPort
    if (session === undefined || port === undefined) return {}
    return { ticket: await tickets?.issue(session, port) }
  })
  const open = { schema: { hide: true }, config: { isPublic: true, rateLimit: { max: 60 } } }
  server.post('/session/nonce', open, async (request, reply) => {
    requireSameOrigin(request)
    // Whatever held the port meanwhile may have filled this origin's cache.
    void reply.header('clear-site-data', '"cache"')
    return { nonce: tickets?.resume(request.socket.localPort ?? 0, sessions) }
  })
}

async function signIn(request: FastifyRequest, access: DashboardAccess) {
  const given = request.body as { readonly link?: unknown; readonly apiKey: string }
  const { sessions, userOfKey } = access
  const isSecure = request.protocol === 'https'
  // If `apiKey` is present, the schema does not validate `link`.
  if (typeof given.link === 'string') {
    // Not by cookie: a page on any port of this host, or in the same domain, can overwrite it.
    const present = sessions.withProof(String(request.headers[PROOF_HEADER]))
    const isPresent = present !== undefined && access.isStillAuthorized(present)
    return await sessions.openLink(given.link, isSecure, isPresent ? present.userId : undefined)
  }
  if (userOfKey === undefined)
    throw new NightshiftError('NS_E_UNAUTHORIZED', 'a worker has no API keys', {
      remedy: 'open its dashboard with "nightshift open --worker"'
    })
  return await sessions.begin(userOfKey(given.apiKey), isSecure)
}

function setCookie(reply: FastifyReply, access: DashboardAccess, value: string, endsAt: number): void {
  const secure = reply.request.protocol === 'https'
  const attributes = { httpOnly: true, sameSite: 'strict', path: '/v1/', secure, expires: new Date(endsAt) } as const
  reply.header('set-cookie', stringifySetCookie({ name: cookieName(access), value, ...attributes }))
}
