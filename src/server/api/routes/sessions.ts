import { Type } from '@sinclair/typebox'
import { parseCookie, stringifySetCookie } from 'cookie'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../../../model/errors.ts'
import type { Sessions } from '../../service/sessions.ts'
import type { Session } from '../../service/records.ts'
import { DONE, GenericResponse, Time, timeOf, type Routes } from './common-schemas.ts'

/** The header with the secret that only the page itself has; other sites cannot send it either. */
const PROOF_HEADER = 'x-nightshift-page'

/** Who may sign in to the page of a node. */
export interface PageAccess {
  readonly sessions: Sessions
  /** names the node, so that the pages of two nodes of one machine do not end each other's sessions */
  readonly nodeId: string
  /** whom a request speaks for, which asks for a link */
  readonly whoAsks: (request: FastifyRequest) => { readonly userId: string; readonly keyId?: string }
  /** false for the session of one who may not sign in any more */
  readonly isStill: (session: Session) => boolean
  /** @throws NS_E_UNAUTHORIZED */
  readonly userOfKey?: (apiKey: string) => { readonly userId: string; readonly keyId: string }
}

const cookieName = ({ nodeId }: PageAccess): string => `nightshift-${nodeId.slice(-12)}`

/**
 * The session of a request, if it has one.
 * @throws NS_E_FORBIDDEN when another page sent it
 */
export function sessionOf(request: FastifyRequest, access: PageAccess): Session | undefined {
  const proof = request.headers[PROOF_HEADER]
  // ours needs no decoding, and each of thousands of broken ones would cost an error
  const cookie = parseCookie(request.headers.cookie ?? '', { decode: text => text })[cookieName(access)]
  if (typeof proof !== 'string' || cookie === undefined) return undefined
  requireOwnOrigin(request)
  return access.sessions.find(cookie, proof)
}

/** Browsers say which page a request comes from. */
function requireOwnOrigin(request: FastifyRequest): void {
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

/** How browsers sign in to the page: with a link that works once, or with an API key. */
export function pageSessionRoutes(server: Routes, access: PageAccess): void {
  server.post(
    '/page_link',
    { schema: { summary: 'Make a link that opens the page, signed in as you', response: LinkReply } },
    async request => {
      const { code, endsAt } = access.sessions.link(access.whoAsks(request))
      // the part after # is not sent to servers, so no log has it
      return { url: `${request.protocol}://${request.host}/#link=${code}`, expiresAt: timeOf(endsAt) }
    }
  )
  server.post(
    '/session',
    {
      config: { isPublic: true, rateLimit: { max: 60 } },
      schema: { summary: 'Sign a browser in, with a link or an API key', security: [], body: SignIn, response: Signed }
    },
    async (request, reply) => {
      requireOwnOrigin(request)
      const { cookie, proof, endsAt } = await signIn(request, access)
      return await withCookie(request, reply, cookieName(access), cookie, endsAt).send({
        proof,
        expiresAt: timeOf(endsAt)
      })
    }
  )
  server.delete(
    '/session',
    { schema: { summary: 'Sign this browser out', response: GenericResponse } },
    async (request, reply) => {
      const session = sessionOf(request, access)
      if (session !== undefined) await access.sessions.end(session)
      return await withCookie(request, reply, cookieName(access), '', 0).send(DONE)
    }
  )
}

async function signIn(request: FastifyRequest, access: PageAccess) {
  const given = request.body as { readonly link?: unknown; readonly apiKey: string }
  const { sessions, userOfKey } = access
  const isSecure = request.protocol === 'https'
  // beside an API key the schema lets any value pass as a link
  if (typeof given.link === 'string') {
    // not by the cookie: a page at any port of the machine, or of the same domain, can spoil that
    const present = sessions.withProof(String(request.headers[PROOF_HEADER]))
    const isPresent = present !== undefined && access.isStill(present)
    return await sessions.openLink(given.link, isSecure, isPresent ? present.userId : undefined)
  }
  if (userOfKey === undefined)
    throw new NightshiftError('NS_E_UNAUTHORIZED', 'a worker has no API keys', {
      remedy: 'open its page with "nightshift open --worker"'
    })
  return await sessions.begin(userOfKey(given.apiKey), isSecure)
}

function withCookie(
  request: FastifyRequest,
  reply: FastifyReply,
  name: string,
  value: string,
  endsAt: number
): FastifyReply {
  const secure = request.protocol === 'https'
  const expires = new Date(endsAt)
  return reply.header(
    'set-cookie',
    stringifySetCookie({ name, value, httpOnly: true, sameSite: 'strict', path: '/v1/', secure, expires })
  )
}
