import { randomBytes, timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer as createPort, isIP } from 'node:net'
import { hostname } from 'node:os'
import { Ajv, type ErrorObject, type ValidateFunction } from 'ajv'
import addFormats from 'ajv-formats'
import fastify from 'fastify'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Logger } from '../util/logger.ts'
import { describeErrors } from '../util/schema-errors.ts'
import { ConnectionLimit } from './connection-limit.ts'
import { writeEndpoint } from './endpoint.ts'
import type { PageTickets } from './page-tickets.ts'
import { timeSliceTlsReads } from './read-scheduler.ts'
import { isBrowserNavigation, sendDashboard } from './routes/dashboard.ts'
import { type DashboardAccess, sessionOf } from './routes/sessions.ts'
import {
  serializePipelined,
  CountedResponse,
  closeIdleSocket,
  setBodyTimeout,
  discardHeadPayload,
  limitHeaderCount,
  requireHost
} from './request-limits.ts'
import { CoalescingRequest, addBodyParsers } from './request-body.ts'
import { rejectMalformedRequest, errorBody, fromHttp, sendError } from './errors.ts'
import { CertificateFiles, type KeyPair } from './certificate-files.ts'
import type { SecureContextOptions, Server as TlsServer } from 'node:tls'

/** Default JSON body limit. Routes that take file lists or content set their own. */
const BODY_BYTES = LIMITS.bodyBytes
/** Body limit for streaming routes: a user may have hundreds open, each retaining its body. */
export const SHORT_BODY_BYTES = 16 * 1024
const HEADERS_MS = 10_000
const HTTP_OPTIONS = {
  headersTimeout: HEADERS_MS,
  connectionsCheckingInterval: HEADERS_MS / 2,
  // `requireHost` checks this instead, with a useful message.
  requireHostHeader: false,
  IncomingMessage: CoalescingRequest,
  ServerResponse: CountedResponse
}

/**
 * TLS key exchange groups. Many Node builds also accept large finite-field Diffie-Hellman groups, with which a 1 KB
 * ClientHello blocks the process for up to a third of a second.
 */
const CURVES = [
  ...(process.versions.openssl.localeCompare('3.5', 'en', { numeric: true }) < 0 ? [] : ['X25519MLKEM768']),
  'X25519:P-256:P-384'
].join(':')

export interface RunningServer {
  readonly url: string
  readonly close: () => Promise<void>
}

/** Transport settings for remote clients. */
export interface RemoteAccess {
  readonly tls?: { readonly cert: string; readonly key: string }
  /** reverse proxies whose forwarding headers are trusted: addresses and CIDR ranges, separated by commas */
  readonly proxy?: string
}

const secureOptions = ({ cert, key }: KeyPair): SecureContextOptions => ({ cert, key, ecdhCurve: CURVES })

type Role = 'coordinator' | 'worker' | 'metrics page' | 'public page'

/** A token for local clients, available only to OS users who can read the data directory. */
export const newLocalToken = (): string => randomBytes(32).toString('base64url')

/** Listens on loopback, and writes the URL and the local token to the data directory. */
export async function listen(
  server: FastifyInstance,
  { port, dataDir, tickets }: { readonly port: number; readonly dataDir: string; readonly tickets?: PageTickets },
  token: string
): Promise<RunningServer> {
  if (tickets !== undefined) tickets.stablePort = port
  const url = await server.listen({ host: '127.0.0.1', port })
  const earlier = await Promise.all(
    (tickets?.earlierPorts() ?? []).map(async at => await openDashboardPort(server, at).catch(() => undefined))
  )
  const page = port === 0 ? undefined : await openDashboardPort(server, 0)
  const removeEndpoint = await writeEndpoint(dataDir, { url, token, pageUrl: page?.url })
  return {
    url,
    close: async () => {
      await removeEndpoint()
      for (const opened of [page, ...earlier]) opened?.close()
      await server.close()
    }
  }
}

/**
 * Opens a port for the dashboard. Sign-in links always name a fresh one: an open tab keeps polling a stopped node's
 * port, so another OS user could listen there, keep the connection or poison the cache, and capture the next link.
 */
async function openDashboardPort(
  { server }: FastifyInstance,
  at: number
): Promise<{ readonly url: string; close: () => void }> {
  const port = createPort({ allowHalfOpen: true, noDelay: true }, socket => server.emit('connection', socket))
  await once(port.unref().listen(at, '127.0.0.1'), 'listening')
  return { url: `http://127.0.0.1:${(port.address() as AddressInfo).port}`, close: () => void port.close() }
}

/** Listens and returns the URL. For "localhost", Fastify would open a second server without our limits. */
export const listenAtHost = async (server: FastifyInstance, host: string, port: number): Promise<string> =>
  await server.listen({ host: host === 'localhost' ? '127.0.0.1' : host, port })

/** Creates a server with request limits and uniform errors. It has no routes and is not listening. */
export function createServer(role: Role, log: Logger, { tls, proxy }: RemoteAccess = {}): FastifyInstance {
  const server = fastify({
    bodyLimit: LIMITS.anonymousBodyBytes,
    forceCloseConnections: true,
    http: HTTP_OPTIONS,
    // Route schemas limit ids to 256 characters, each up to two UTF-16 code units.
    routerOptions: { maxParamLength: 512 },
    // Strip the host from absolute-form targets: the router takes 100 ms to parse a crafted one.
    rewriteUrl: ({ url = '' }) => url.replace(/^https?:\/\/[^/?#]*\/?/i, '/'),
    ...(tls === undefined ? {} : { https: { ...secureOptions(tls), ...HTTP_OPTIONS } }),
    ...(proxy === undefined ? {} : { trustProxy: proxy }),
    schemaErrorFormatter: (errors, part) =>
      new NightshiftError(
        'NS_E_USAGE',
        `the ${PARTS[part] ?? part} of the request is not valid: ${describeErrors(errors as ErrorObject[])}`,
        { remedy: 'fix these fields and retry' }
      ),
    frameworkErrors: (error, _request, reply) => void sendError(fromHttp(error), reply),
    clientErrorHandler: rejectMalformedRequest
  }) as unknown as FastifyInstance
  server.setValidatorCompiler(validatorCompiler(server, role))
  // Responses already match their schemas; a schema serializer would only drop unlisted fields.
  server.setSerializerCompiler(() => data => JSON.stringify(data))
  if (tls instanceof CertificateFiles)
    tls.onRenewal(() => (server.server as unknown as TlsServer).setSecureContext(secureOptions(tls)))
  timeSliceTlsReads(server.server)
  const connections = new ConnectionLimit(server.server)
  server.server.on('timeout', closeIdleSocket)
  server.addHook('preClose', async () => connections.closeAnonymous())
  server.addHook('onRequest', serializePipelined)
  server.addHook('onRequest', async ({ raw }) => connections.attribute(raw.socket, undefined))
  server.addHook('onRequest', setBodyTimeout)
  // A caching proxy would otherwise serve one user's response to others.
  server.addHook('onRequest', async ({ url }, reply) => {
    if (!isPublicAsset(url)) void reply.header('cache-control', 'no-store')
  })
  server.addHook('onRequest', limitHeaderCount)
  server.addHook('onRequest', requireHost)
  // Cloned, as a retained slice (such as a hash) would keep the whole URL in memory.
  server.addHook('onRequest', async request => void (request.params = structuredClone(request.params)))
  server.addHook('onSend', discardHeadPayload)
  // Authentication hooks have passed by this point.
  server.addHook('preParsing', async request => {
    if (needsNoToken(request)) return
    const { user } = request as { readonly user?: FastifyRequest['user'] }
    connections.attribute(request.raw.socket, user?.id ?? '')
  })
  server.setErrorHandler(async (error, _request, reply) => {
    const known = fromHttp(error)
    if (known.code === 'NS_E_INTERNAL') log.error({ err: error }, 'a request failed')
    await sendError(known, reply)
  })
  addBodyParsers(server)
  const routes: Route[] = []
  server.addHook('onRoute', route => {
    if (route.config?.isPublic !== true) route.bodyLimit ??= BODY_BYTES
    for (const method of [route.method].flat()) if (method !== 'HEAD') routes.push({ method, url: route.url })
  })
  server.setNotFoundHandler(async (request, reply) => {
    if ((role === 'coordinator' || role === 'worker') && isBrowserNavigation(request))
      return await sendDashboard(reply.status(404), role)
    const { method, url } = request
    const error = new NightshiftError('NS_E_USAGE', `a ${role} has no ${method} ${url}`, {
      remedy: routeRemedy(role, url, routes)
    })
    return await reply.status(404).send(errorBody(error, 404))
  })
  return server
}

/** Their schemas are by far the largest, and the first job would wait for them. */
const SUBMIT_ROUTES = ['POST /v1/computing/jobs/check', 'POST /v1/computing/jobs']

/** Compiles each route's schema on first use; compiling all of them would double startup time. */
function validatorCompiler(
  server: FastifyInstance,
  role: Role
): (route: Route & { schema: unknown }) => ValidateFunction {
  const ajv = new Ajv({
    // ByteNite clients send numbers as strings, and fields from other versions.
    removeAdditional: false,
    useDefaults: true,
    coerceTypes: role === 'coordinator',
    // every error at once, with the values, for `describeErrors`
    allErrors: true,
    verbose: true,
    strict: false,
    // the schemas are our own, and compiling the meta-schema would delay the first request
    validateSchema: false,
    addUsedSchema: false,
    // optimizing takes a third of the compile time, which the first request waits for
    code: { optimize: false }
  })
  addFormats.default(ajv)
  return ({ schema, method, url }) => {
    let compiled: ValidateFunction | undefined
    const compile = (): ValidateFunction => (compiled ??= ajv.compile(schema as object))
    if (SUBMIT_ROUTES.includes(`${method} ${url}`))
      server.server.once('listening', () => setTimeout(compile, 100).unref())
    const validate = (...input: Parameters<ValidateFunction>): true | { readonly error: unknown } => {
      const check = compile()
      if (check(...input)) return true
      const error = check.errors
      // Errors reference the body, and each validator would retain its last ones.
      check.errors = null
      return { error }
    }
    // Makes Fastify pass the value's parent, so that coercion can replace the value.
    validate.schemaEnv = true
    return validate as unknown as ValidateFunction
  }
}

export const isPublicAsset = (url: string): boolean => url.startsWith('/docs') || url.startsWith('/assets/')

export const needsNoToken = ({ url, is404, routeOptions }: FastifyRequest): boolean =>
  routeOptions.config.isPublic === true || is404 || isPublicAsset(url)

const PARTS: Readonly<Record<string, string>> = { querystring: 'query', params: 'path' }

interface Route {
  readonly method: string
  readonly url: string
}

/** The remedy for a 404: routes under the same prefix, or else all prefixes. */
function routeRemedy(role: Role, url: string, routes: readonly Route[]): string {
  const prefixOf = (path: string): string => path.split(/[/?]/, 3).join('/')
  const wanted = prefixOf(url)
  const similar = routes.filter(route => prefixOf(route.url) === wanted)
  const there =
    similar.length > 0
      ? similar.map(route => `${route.method} ${route.url}`).join(', ')
      : [...new Set(routes.map(route => prefixOf(route.url)))].join(', ')
  return role === 'worker'
    ? `name the data directory of a coordinator with --data if you meant one; a worker has ${there}`
    : `there is ${there}`
}

/** The Authorization header, without its optional "Bearer" prefix. */
export function credentialOf({ headers }: FastifyRequest): string {
  return (headers.authorization ?? '').replace(/^Bearer\s+/i, '').trim()
}

export function isSameToken(given: string, expected: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(expected)]
  return a.length === b.length && timingSafeEqual(a, b)
}

/** Guards tokenless requests against DNS rebinding: the Host header must name this machine. */
export async function requireLocalHostHeader({ headers }: FastifyRequest): Promise<void> {
  const { host = '' } = headers
  const name = host
    .replace(/:\d+$/, '')
    .replace(/^\[(.*)\]$/, '$1')
    .toLowerCase()
  const own = hostname().toLowerCase()
  if (isIP(name) !== 0 || ['localhost', own, own.split('.')[0], `${own}.local`].includes(name)) return
  throw new NightshiftError('NS_E_FORBIDDEN', `${JSON.stringify(name)} is not the name of this machine`, {
    remedy: 'use its IP address'
  })
}

export function requireLocalToken(server: FastifyInstance, token: string, page: DashboardAccess): void {
  server.addHook('onRequest', async request => {
    if (isSameToken(credentialOf(request), token)) return
    const { isPublic } = request.routeOptions.config
    const isOpen =
      isPublic === true || request.url.startsWith('/assets/') || (request.is404 && isBrowserNavigation(request))
    const session = isOpen ? undefined : sessionOf(request, page)
    if (isOpen || session !== undefined) {
      await requireLocalHostHeader(request)
      return
    }
    throw new NightshiftError('NS_E_UNAUTHORIZED', 'the request carries no valid token', {
      remedy: "use the token in api.json of the node's data directory"
    })
  })
}

/** Raises the default body limit in this scope, for long file lists and parameters. */
export function allowLargeBodies(scope: FastifyInstance): void {
  scope.addHook('onRoute', route => {
    if (route.bodyLimit === BODY_BYTES) route.bodyLimit = LIMITS.largeBodyBytes
  })
}

/** Leaves request bodies in this scope as streams, regardless of content type. */
export function streamRequestBodies(scope: FastifyInstance): void {
  scope.addHook('onRoute', route => {
    route.config = { ...route.config, isStream: true }
  })
  scope.removeAllContentTypeParsers()
  scope.addContentTypeParser('*', (_request, _payload, done) => done(null))
}

/** Aborts if the client disconnects before the request is complete. */
export function uploadAbortSignal(request: FastifyRequest): AbortSignal {
  const aborted = new AbortController()
  request.raw.once('aborted', () => aborted.abort(new NightshiftError('NS_E_ABORTED', 'the upload was aborted')))
  return aborted.signal
}

/** Aborts once the response's connection is closed. */
export function clientDisconnectSignal({ raw }: FastifyReply): AbortSignal {
  const gone = new AbortController()
  const end = (): void => gone.abort(new NightshiftError('NS_E_ABORTED', 'the client disconnected'))
  raw.once('close', end)
  if (raw.destroyed) end()
  return gone.signal
}
