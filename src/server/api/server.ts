import { randomBytes, timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, createServer as createPort, isIP } from 'node:net'
import { hostname } from 'node:os'
import { Ajv, type ErrorObject, type ValidateFunction } from 'ajv'
import addFormats from 'ajv-formats'
import fastify from 'fastify'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Logger } from '../../util/logger.ts'
import { describeErrors } from '../../util/schema-errors.ts'
import { ConnectionLimit } from './connection-limit.ts'
import { writeEndpoint } from './endpoint.ts'
import { encryptInTurns } from './read-turns.ts'
import { isTyped, sendPage } from './routes/page.ts'
import { type PageAccess, sessionOf } from './routes/sessions.ts'
import {
  answerInOrder,
  CountedAnswer,
  endSilent,
  endSilentBody,
  endWithHead,
  requireFewHeaders,
  requireHost
} from './request-limits.ts'
import { JoiningRequest, readBodies } from './request-body.ts'
import { answerBrokenRequest, errorBody, fromHttp, sendError } from './errors.ts'

/** Largest JSON body, bytes. Routes that take lists of files, or content, have limits of their own. */
const BODY_BYTES = LIMITS.bodyBytes
/** For requests whose answer is a stream: hundreds of one user may be open, each with its body in memory, bytes. */
export const SHORT_BODY_BYTES = 16 * 1024
/** Largest body of a request without a valid token, bytes. */
const STRANGERS_BODY_BYTES = LIMITS.anonymousBodyBytes
const HEADERS_MS = 10_000
const HTTP_OPTIONS = {
  headersTimeout: HEADERS_MS,
  connectionsCheckingInterval: HEADERS_MS / 2,
  // see `requireHost`: Node's own refusal says nothing
  requireHostHeader: false,
  IncomingMessage: JoiningRequest,
  ServerResponse: CountedAnswer
}

/**
 * How the keys of a connection are agreed on. Many builds of Node would take large groups of Diffie-Hellman too, for
 * which a stranger's greeting of a kilobyte stops the process for up to a third of a second.
 */
const CURVES = [
  ...(process.versions.openssl.localeCompare('3.5', 'en', { numeric: true }) < 0 ? [] : ['X25519MLKEM768']),
  'X25519:P-256:P-384'
].join(':')

export interface RunningServer {
  readonly url: string
  readonly close: () => Promise<void>
}

/** How requests of other machines come in. */
export interface RemoteAccess {
  /** certificate and key */
  readonly tls?: { readonly cert: string; readonly key: string }
  /** address of the proxy that they come through: what it says of them is believed */
  readonly proxy?: string
}

type Role = 'coordinator' | 'worker' | 'metrics page'

/** A token for commands on this machine: only users who can read the node's data folder get it. */
export const newLocalToken = (): string => randomBytes(32).toString('base64url')

/** Starts a server for this machine alone, and writes where it is and its local token into the data folder. */
export async function listen(
  server: FastifyInstance,
  { port, dataDir }: { readonly port: number; readonly dataDir: string },
  token: string
): Promise<RunningServer> {
  const url = await server.listen({ host: '127.0.0.1', port })
  const page = port === 0 ? undefined : await openPagePort(server)
  const removeEndpoint = await writeEndpoint(dataDir, { url, token, pageUrl: page?.url })
  return {
    url,
    close: async () => {
      await removeEndpoint()
      page?.close()
      await server.close()
    }
  }
}

/**
 * Lets browsers in at a port of this start. An open tab asks whatever listens at the port of a stopped node.
 * Another user could keep that connection, or leave a page in the cache, and be shown the next link to that port.
 */
async function openPagePort({ server }: FastifyInstance): Promise<{ readonly url: string; close: () => void }> {
  const port = createPort({ allowHalfOpen: true, noDelay: true }, socket => server.emit('connection', socket))
  await once(port.unref().listen(0, '127.0.0.1'), 'listening')
  return { url: `http://127.0.0.1:${(port.address() as AddressInfo).port}`, close: () => void port.close() }
}

/** Listens, and returns the URL. For "localhost" the framework would open a second server, without our limits. */
export const listenAtHost = async (server: FastifyInstance, host: string, port: number): Promise<string> =>
  await server.listen({ host: host === 'localhost' ? '127.0.0.1' : host, port })

/** A server without routes that does not listen yet. It gives every error the same shape. */
export function createServer(role: Role, log: Logger, { tls, proxy }: RemoteAccess = {}): FastifyInstance {
  const server = fastify({
    bodyLimit: STRANGERS_BODY_BYTES,
    forceCloseConnections: true,
    http: HTTP_OPTIONS,
    // the schemas of the routes bound their ids, which have up to 256 characters of two code units each
    routerOptions: { maxParamLength: 512 },
    // HTTP allows a whole address here. The router would parse its host, and a made-up one takes a tenth of a second.
    rewriteUrl: ({ url = '' }) => url.replace(/^https?:\/\/[^/?#]*\/?/i, '/'),
    ...(tls === undefined ? {} : { https: { ...tls, ...HTTP_OPTIONS, ecdhCurve: CURVES } }),
    ...(proxy === undefined ? {} : { trustProxy: proxy }),
    schemaErrorFormatter: (errors, part) =>
      new NightshiftError(
        'NS_E_USAGE',
        `the ${PARTS[part] ?? part} of the request is not valid: ${describeErrors(errors as ErrorObject[])}`,
        { remedy: 'correct what is named, and send the request again' }
      ),
    frameworkErrors: (error, _request, reply) => void sendError(fromHttp(error), reply),
    clientErrorHandler: answerBrokenRequest
  }) as unknown as FastifyInstance
  server.setValidatorCompiler(validatorCompiler(role))
  // answers are built in the shape of their schemas; a serializer would only drop what a schema forgets
  server.setSerializerCompiler(() => data => JSON.stringify(data))
  encryptInTurns(server.server)
  const connections = new ConnectionLimit(server.server)
  server.server.on('timeout', endSilent)
  server.addHook('preClose', async () => connections.endStrangers())
  server.addHook('onRequest', answerInOrder)
  server.addHook('onRequest', async ({ raw }) => connections.know(raw.socket, undefined))
  server.addHook('onRequest', endSilentBody)
  // a proxy with a cache would show the answer for one user to all
  server.addHook('onRequest', async ({ url }, reply) => {
    if (!isOpenFile(url)) void reply.header('cache-control', 'no-store')
  })
  server.addHook('onRequest', requireFewHeaders)
  server.addHook('onRequest', requireHost)
  // a copy: a hash that stays in memory would keep all of the address that it was cut out of
  server.addHook('onRequest', async request => void (request.params = structuredClone(request.params)))
  server.addHook('onSend', endWithHead)
  // a request that comes this far has passed the hooks that ask for a token
  server.addHook('preParsing', async request => {
    if (needsNoToken(request)) return
    const { user } = request as { readonly user?: FastifyRequest['user'] }
    connections.know(request.raw.socket, user?.id ?? '')
  })
  server.setErrorHandler(async (error, _request, reply) => {
    const known = fromHttp(error)
    if (known.code === 'NS_E_INTERNAL') log.error({ err: error }, 'a request failed')
    await sendError(known, reply)
  })
  readBodies(server)
  const routes: Route[] = []
  server.addHook('onRoute', route => {
    if (route.config?.isPublic !== true) route.bodyLimit ??= BODY_BYTES
    // The routes of compat/ are not suggested.
    if (route.prefix === '/v1') return
    for (const method of [route.method].flat()) if (method !== 'HEAD') routes.push({ method, url: route.url })
  })
  server.setNotFoundHandler(async (request, reply) => {
    if (role !== 'metrics page' && isTyped(request)) return await sendPage(reply.status(404), role)
    const { method, url } = request
    const error = new NightshiftError('NS_E_USAGE', `a ${role} has no ${method} ${url}`, {
      remedy: routeRemedy(role, url, routes)
    })
    return await reply.status(404).send(errorBody(error, 404))
  })
  return server
}

/** Compiles the schema of a route at its first request: to compile all of them would double the time of a start. */
function validatorCompiler(role: Role): (route: { schema: unknown }) => ValidateFunction {
  const ajv = new Ajv({
    // published clients send numbers as text, and fields that other versions knew
    removeAdditional: false,
    useDefaults: true,
    coerceTypes: role === 'coordinator',
    // every error at once, with the values, for `describeErrors`
    allErrors: true,
    verbose: true,
    strict: false,
    // the schemas are our own, and compiling the meta-schema would delay the first request
    validateSchema: false,
    addUsedSchema: false
  })
  addFormats.default(ajv)
  return ({ schema }) => {
    let check: ValidateFunction | undefined
    const validate = (...input: Parameters<ValidateFunction>): true | { readonly error: unknown } => {
      check ??= ajv.compile(schema as object)
      if (check(...input)) return true
      const error = check.errors
      // they have the body in them, and each route would keep its last ones
      check.errors = null
      return { error }
    }
    // fastify then also says where the value stands, so that it can be replaced
    validate.schemaEnv = true
    return validate as unknown as ValidateFunction
  }
}

/** Files that are the same for all users: those of the page, and of the description of the API. */
export const isOpenFile = (url: string): boolean => url.startsWith('/docs') || url.startsWith('/assets/')

export const needsNoToken = ({ url, is404, routeOptions }: FastifyRequest): boolean =>
  routeOptions.config.isPublic === true || is404 || isOpenFile(url)

const PARTS: Readonly<Record<string, string>> = { querystring: 'query', params: 'path' }

interface Route {
  readonly method: string
  readonly url: string
}

/** What to ask instead of a path that does not exist: the routes below the same noun, or all nouns. */
function routeRemedy(role: Role, url: string, routes: readonly Route[]): string {
  const nounOf = (path: string): string => path.split(/[/?]/, 3).join('/')
  const wanted = nounOf(url)
  const alike = routes.filter(route => nounOf(route.url) === wanted)
  const there =
    alike.length > 0
      ? alike.map(route => `${route.method} ${route.url}`).join(', ')
      : [...new Set(routes.map(route => nounOf(route.url)))].join(', ')
  return role === 'worker'
    ? `name the data folder of a coordinator with --data if you meant one; a worker has ${there}`
    : `there is ${there}`
}

/** The credential of a request: the header has it plain, or after "Bearer". */
export function credentialOf({ headers }: FastifyRequest): string {
  return (headers.authorization ?? '').replace(/^Bearer\s+/i, '').trim()
}

export function isSameToken(given: string, expected: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(expected)]
  return a.length === b.length && timingSafeEqual(a, b)
}

/**
 * Refuses a request without a token that does not name this machine. A web page can let its own name point here, and
 * its browser would then show it what it asks for.
 */
export async function requireOwnName({ headers }: FastifyRequest): Promise<void> {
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

/** Asks every request for the local token, or for the session of a browser that its owner has signed in. */
export function requireLocalToken(server: FastifyInstance, token: string, page: PageAccess): void {
  server.addHook('onRequest', async request => {
    if (isSameToken(credentialOf(request), token)) return
    const { isPublic } = request.routeOptions.config
    const isOpen = isPublic === true || request.url.startsWith('/assets/') || (request.is404 && isTyped(request))
    const session = isOpen ? undefined : sessionOf(request, page)
    if (isOpen || session !== undefined) {
      await requireOwnName(request)
      return
    }
    throw new NightshiftError('NS_E_UNAUTHORIZED', 'the request carries no valid token', {
      remedy: "use the token in api.json of the node's data folder"
    })
  })
}

/** Takes long lists of files and long parameters in this scope, where a route has no limit of its own. */
export function takeLongBodies(scope: FastifyInstance): void {
  scope.addHook('onRoute', route => {
    if (route.bodyLimit === BODY_BYTES) route.bodyLimit = LIMITS.largeBodyBytes
  })
}

/** Leaves the bodies of requests in this scope as streams, whatever type they say they have. */
export function keepBodies(scope: FastifyInstance): void {
  scope.addHook('onRoute', route => {
    route.config = { ...route.config, isStream: true }
  })
  scope.removeAllContentTypeParsers()
  scope.addContentTypeParser('*', (_request, _payload, done) => done(null))
}

/** Aborts when the client breaks off before its whole request is here. */
export function cutOff(request: FastifyRequest): AbortSignal {
  const aborted = new AbortController()
  request.raw.once('aborted', () => aborted.abort(new NightshiftError('NS_E_ABORTED', 'the upload was cut off')))
  return aborted.signal
}

/** Aborts when the connection of the answer closes, or has closed. */
export function readerGone({ raw }: FastifyReply): AbortSignal {
  const gone = new AbortController()
  const end = (): void => gone.abort(new NightshiftError('NS_E_ABORTED', 'the reader has gone'))
  raw.once('close', end)
  if (raw.destroyed) end()
  return gone.signal
}
