import { join } from 'node:path'
import helmet from '@fastify/helmet'
import rateLimit from '@fastify/rate-limit'
import swagger from '@fastify/swagger'
import files from '@fastify/static'
import type { TSchema } from '@sinclair/typebox'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../model/errors.ts'
import { OWNER, accessRevokedError } from '../service/users.ts'
import type { User, Session } from '../service/records.ts'
import type { NodeService } from '../node/node-service.ts'
import type { Logger } from '../util/logger.ts'
import { PACKAGE_ROOT } from '../util/program-files.ts'
import { apiDocsRoutes, baseDocsRoutes, OPENAPI_DOCUMENT } from './openapi.ts'
import { coordinatorMetrics, sendMetrics } from './metrics.ts'
import type { PageTickets } from './page-tickets.ts'
import { isSignedUrlRoute, rateLimits, refusalCounter, userOf } from './rate-limits.ts'
import { accountRoutes } from './routes/accounts.ts'
import { blockRoutes } from './routes/blocks.ts'
import { commandRoutes } from './routes/commands.ts'
import { type Routes, taggedRoutes } from './routes/common-schemas.ts'
import { contentRoutes } from './routes/content.ts'
import { dataRoutes } from './routes/data.ts'
import { imageRoutes } from './routes/images.ts'
import { invitationRoutes } from './routes/invitations.ts'
import { jobDetailRoutes } from './routes/job-details.ts'
import { jobRoutes } from './routes/jobs.ts'
import { joinTokenRoutes } from './routes/join-tokens.ts'
import { poolRoutes, scalingRoute } from './routes/pools.ts'
import { profileRoutes } from './routes/profiles.ts'
import { ledgerRoutes } from './routes/ledger.ts'
import { signedFileUrls, type Signed } from './routes/signed-urls.ts'
import { liveRoutes } from './routes/live.ts'
import { logRoutes } from './routes/logs.ts'
import { machineRoutes } from './routes/machines.ts'
import { mapRoute } from './routes/map.ts'
import { dashboardRoutes } from './routes/dashboard.ts'
import { sampleRoutes } from './routes/sample.ts'
import { type DashboardAccess, dashboardSessionRoutes, sessionOf } from './routes/sessions.ts'
import { versionRoute } from './routes/version.ts'
import { balanceRoute, walletRoutes } from './routes/wallet.ts'
import { webhookRoutes } from './routes/webhooks.ts'
import {
  createServer,
  credentialOf,
  isSameToken,
  needsNoToken,
  type RemoteAccess,
  requireLocalHostHeader
} from './server.ts'
import { trustedProxies } from './trusted-proxies.ts'
import { tolerantInput, unknownFields } from './tolerant-input.ts'
import { queueRequests } from './user-queues.ts'
import { pageSettingsRoutes } from './routes/page.ts'
import { openJobRoutes } from './routes/open-jobs.ts'
import { assetRoutes } from './routes/assets.ts'

declare module 'fastify' {
  interface FastifyRequest {
    /** the authenticated user; unset on public routes */
    user: User
    /** warning about unknown body fields */
    ignored: string
    /** the API key behind the request, its token or its session */
    keyId: string | undefined
    tokenId: string | undefined
  }
  interface FastifyContextConfig {
    /** requires no token: the route is protected otherwise, or exposes nothing sensitive */
    isPublic?: boolean
    isForAdmins?: boolean
    /** also accepts keys with the scope `metrics` */
    isForMonitoring?: boolean
    /** the body is streamed, not buffered */
    isStream?: boolean
  }
}

type Group = readonly [tag: string, ...((server: Routes, service: NodeService) => void)[]]
const COMPUTING: readonly Group[] = [
  // ByteNite clients also read the balance here.
  ['wallet', (server, service) => balanceRoute(server, service, '/wallet/balance')],
  ['jobs', jobRoutes, jobDetailRoutes, openJobRoutes],
  ['data', dataRoutes],
  ['jobs', logRoutes],
  ['data', contentRoutes],
  ['machines', machineRoutes],
  ['jobs', webhookRoutes, liveRoutes, sampleRoutes]
]
/** ByteNite's base paths. `customer` is the former name of `computing`. */
const ROUTES: Readonly<Record<string, readonly Group[]>> = {
  computing: [
    ...COMPUTING,
    ['machines', poolRoutes, scalingRoute],
    ['jobs', commandRoutes, profileRoutes],
    ['machines', joinTokenRoutes, versionRoute]
  ],
  customer: COMPUTING,
  auth: [['account', accountRoutes, invitationRoutes, pageSettingsRoutes]],
  dev: [['blocks', blockRoutes, imageRoutes, assetRoutes]],
  wallet: [['wallet', walletRoutes, ledgerRoutes]]
}

interface ApiOptions {
  readonly log: Logger
  readonly localToken: string
  readonly remote?: RemoteAccess
  readonly tickets?: PageTickets
  /** serves only what the client of a command job calls, because each route takes a millisecond to register */
  readonly isForCommands?: boolean | undefined
}

/** Builds the coordinator's HTTP API, not yet listening. */
export function createCoordinatorApi(service: NodeService, options: ApiOptions): FastifyInstance {
  const { log, localToken, remote: given } = options
  const remote = given ?? {}
  const server = createServer('coordinator', log, remote)
  if (remote.tls === undefined && remote.proxy !== undefined) requireProxy(server, remote.proxy)
  server.decorateRequest('user')
  server.decorateRequest('ignored', '')
  server.decorateRequest('keyId')
  server.decorateRequest('tokenId')
  server.register(helmet, { contentSecurityPolicy: false, strictTransportSecurity: remote.tls !== undefined })
  server.register(rateLimit, rateLimits(service, localToken))
  if (options.isForCommands !== true) addPages(server)
  const page = { ...dashboardAccess(service), tickets: options.tickets }
  const authorize = async (request: FastifyRequest): Promise<void> => {
    if (needsNoToken(request)) {
      // A signed URL authenticates like a token.
      if (given === undefined && !isSignedUrlRoute(request)) await requireLocalHostHeader(request)
      return
    }
    const session = sessionOf(request, page)
    if (session !== undefined && given === undefined) await requireLocalHostHeader(request)
    const { user, keyId, tokenId } =
      session === undefined
        ? await principalOfCredential(request, service, localToken)
        : principalOfSession(session, service)
    request.user = user
    request.keyId = keyId
    request.tokenId = tokenId
    if (request.routeOptions.config.isForAdmins === true && request.user.role !== 'admin')
      throw new NightshiftError('NS_E_FORBIDDEN', `${request.method} ${request.url} is for administrators`)
    if (usesResources(request)) service.invitations.requireContribution(user)
  }
  const countRefusal = refusalCounter(server)
  server.addHook('onRequest', async request => {
    await authorize(request).catch(async (error: unknown) => {
      if (userOf(request) === undefined) await countRefusal(request)
      throw error
    })
  })
  // Check again: a client can stall its body until after its key is revoked (TOCTOU).
  server.addHook('preHandler', authorize)
  // Fail fast; a write would hang until disk space is freed.
  server.addHook('preHandler', async ({ method }) => {
    if (method !== 'GET' && method !== 'HEAD') await service.requireSpace()
  })
  queueRequests(server)
  abortRevokedRequests(server, service, page)
  server.addHook('preValidation', async request => {
    const { body } = request.routeOptions.schema ?? {}
    // ByteNite clients treat a missing body and an empty one alike.
    if (body === undefined) return
    request.body = tolerantInput(body as TSchema, request.body ?? {})
    request.ignored = unknownFields(body as TSchema, request.body)
  })
  if (options.isForCommands !== true) addRoutes(server, service, page, given === undefined ? localToken : undefined)
  else
    for (const add of [jobRoutes, commandRoutes, versionRoute])
      server.register(async scope => add(taggedRoutes('jobs', scope), service), { prefix: '/v1/computing' })
  return server
}

function addPages(server: FastifyInstance): void {
  server.register(swagger, { openapi: OPENAPI_DOCUMENT })
  server.register(files, { root: join(PACKAGE_ROOT, 'dist/static/docs'), prefix: '/docs/' })
  dashboardRoutes(server, 'coordinator')
}

/** @param ownToken the local token, where the server listens on loopback */
function addRoutes(server: FastifyInstance, service: NodeService, page: DashboardAccess, ownToken?: string): void {
  server.register(async routes => {
    for (const [base, groups] of Object.entries(ROUTES)) {
      for (const [tag, ...parts] of groups)
        for (const add of parts)
          routes.register(async scope => add(taggedRoutes(tag, scope), service), { prefix: `/v1/${base}` })
      baseDocsRoutes(routes, base)
    }
    routes.register(async scope => dashboardSessionRoutes(taggedRoutes('account', scope), page), { prefix: '/v1/auth' })
    for (const prefix of ['/v1/computing', '/v1/customer'])
      routes.register(async scope => mapRoute(taggedRoutes('jobs', scope), ownToken), { prefix })
    monitoringRoutes(routes, service)
    apiDocsRoutes(routes)
  })
}

/** Whether a request may store or run something. Signing in and out, and adding funds, do not count. */
function usesResources({ method, routeOptions: { url = '' } }: FastifyRequest): boolean {
  const isFree = /^\/v1\/(auth\/(signout|page_link|session.*)|wallet\/(redeem_coupon|transactions\/filter))$/.test(url)
  return method !== 'GET' && method !== 'HEAD' && !isFree
}

/** Serves a liveness probe, and metrics at Prometheus's default path. */
function monitoringRoutes(server: FastifyInstance, service: NodeService): void {
  server.get('/healthz', { config: { isPublic: true, rateLimit: false }, schema: { hide: true } }, async () => 'ok')
  const options = { config: { isForAdmins: true, isForMonitoring: true }, schema: { hide: true } }
  server.get('/metrics', options, async (_, reply) => await sendMetrics(reply, coordinatorMetrics(service)))
}

function dashboardAccess({ sessions, people, coordinator }: NodeService): DashboardAccess {
  return {
    sessions,
    nodeId: coordinator.status().peerId,
    isStillAuthorized: ({ userId, keyId }) => people.isStillAuthorized(people.user(userId), keyId),
    whoAsks: ({ user, keyId }) => ({ userId: user.id, ...(keyId === undefined ? {} : { keyId }) }),
    userOfKey: apiKey => {
      const { user, keyId } = people.userOfKey({ apiKey })
      return { userId: user.id, keyId }
    }
  }
}

/** Interval at which open requests are reauthorized. */
const REAUTHORIZE_MS = 2000

/**
 * Aborts open requests, including those to signed URLs, once their user loses access. Even an idle request holds a
 * slot in the user's queues, so a stolen key could block them long after its revocation.
 */
function abortRevokedRequests(server: FastifyInstance, service: NodeService, page: DashboardAccess): void {
  const { people } = service
  const links = signedFileUrls(service)
  const watch = (request: FastifyRequest, reply: FastifyReply, { user, keyId, tokenId }: Principal): void => {
    const { raw } = reply
    // The client may have disconnected already.
    if (raw.destroyed) return
    const session = sessionOf(request, page)
    const timer = setInterval(() => {
      if (people.isStillAuthorized(user, keyId) && !people.isSignedOut(tokenId) && sessionOf(request, page) === session)
        return
      // An upload would continue for as long as its sender ignores the error response.
      if (raw.headersSent || request.routeOptions.config.isStream === true) raw.destroy()
      else void reply.header('connection', 'close').send(accessRevokedError())
    }, REAUTHORIZE_MS)
    raw.once('close', () => clearInterval(timer))
  }
  server.addHook('onRequest', async (request, reply) => {
    if (!needsNoToken(request)) watch(request, reply, request)
  })
  server.addHook('preHandler', async (request, reply) => {
    if (isSignedUrlRoute(request)) watch(request, reply, links.check(request, request.query as Signed))
  })
}

interface Principal {
  readonly user: User
  readonly keyId?: string | undefined
  readonly tokenId?: string | undefined
}

/** A session is valid only as long as the key that created it. */
function principalOfSession({ userId, keyId }: Session, { people }: NodeService): Principal {
  const user = keyId === undefined ? people.user(userId) : people.userOfKey({ keyId }).user
  if (user.disabled !== true) return { user, keyId }
  throw new NightshiftError('NS_E_UNAUTHORIZED', `${user.id} is disabled`, {
    remedy: 'ask an administrator of the coordinator'
  })
}

/** Accepts plaintext requests only from the TLS-terminating proxy. */
function requireProxy(server: FastifyInstance, proxy: string): void {
  const isProxy = trustedProxies(proxy)
  server.addHook('onRequest', async ({ socket }) => {
    if (!isProxy(socket.remoteAddress ?? ''))
      throw new NightshiftError('NS_E_FORBIDDEN', 'requests to this address must come through its proxy', {
        remedy: 'ask the operator of the coordinator for its public address'
      })
  })
}

async function principalOfCredential(
  request: FastifyRequest,
  { people }: NodeService,
  localToken: string
): Promise<Principal> {
  const credential = credentialOf(request)
  if (isSameToken(credential, localToken)) return { user: people.user(OWNER) }
  const keyId = people.metricsKeyId(credential)
  if (keyId === undefined) return await people.authenticate(credential)
  if (request.routeOptions.config.isForMonitoring === true) return people.userOfKey({ keyId })
  throw new NightshiftError('NS_E_FORBIDDEN', 'this key can only read metrics', {
    remedy: 'use a key that was created without --scope'
  })
}
