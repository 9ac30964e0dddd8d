import { type ClientRequest, type ClientRequestArgs, Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import { BlockList, isIP, isIPv6, type LookupFunction, Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { TLSSocket } from 'node:tls'
import type { Dispatcher } from 'undici'
import { NightshiftError } from '../model/errors.ts'
import { resetAtClose } from '../util/http/close-by-reset.ts'
import { boundedDispatcher, refusePadding } from '../util/http/http-client.ts'
import { resolveUntrustedName } from '../util/http/name-lookup.ts'
import { requireSpareFiles } from '../util/open-files.ts'
import { forwardPlainHttp, type Target, type Tunnel, tunnelByEnvironment, withoutBrackets } from '../util/http/proxy.ts'
import { connectThrottledTls, throttledConnector } from '../util/http/tls-throttle.ts'

const PRIVATE_RANGES = new BlockList()
for (const [address, bits] of [
  ['0.0.0.0', 8],
  ['10.0.0.0', 8],
  ['100.64.0.0', 10],
  ['127.0.0.0', 8],
  // Azure's platform endpoint, which serves VM secrets
  ['168.63.129.16', 32],
  ['169.254.0.0', 16],
  ['172.16.0.0', 12],
  ['192.0.0.0', 24],
  ['192.168.0.0', 16],
  ['198.18.0.0', 15],
  ['224.0.0.0', 3]
] as const)
  PRIVATE_RANGES.addSubnet(address, bits)
for (const [address, bits] of [
  ['::', 96],
  ['::ffff:0:0:0', 96],
  ['64:ff9b::', 96],
  ['64:ff9b:1::', 48],
  ['2001::', 32],
  ['2002::', 16],
  ['fc00::', 7],
  ['fe80::', 10],
  ['fec0::', 10],
  ['ff00::', 8]
] as const)
  PRIVATE_RANGES.addSubnet(address, bits, 'ipv6')

/**
 * True for loopback, private and link-local addresses in any notation. Also true for public addresses on this
 * machine's subnets, since connections from here bypass their firewall.
 */
export function isInternalNetworkAddress(ip: string): boolean {
  const family = isIPv6(ip) ? 'ipv6' : 'ipv4'
  return PRIVATE_RANGES.check(ip, family) || ownNetworks().check(ip, family)
}

/** True for public IPv4 addresses on this machine's subnets. At a hosting provider anyone can rent one. */
export function isPublicNeighbour(ip: string): boolean {
  return ownNetworks('ipv4').check(ip, isIPv6(ip) ? 'ipv6' : 'ipv4')
}

/** Not cached: interfaces can change at any time, and listing them costs no more than a DNS lookup. */
function ownNetworks(only?: 'ipv4'): BlockList {
  const own = new BlockList()
  for (const { address, bits, family } of publicNetworks())
    if (family === (only ?? family)) own.addSubnet(address, bits, family)
  return own
}

/** No real IPv4 subnet is wider. A shorter prefix is a tunnel's route to the internet. */
const MIN_PREFIX_BITS = 8

/** This machine's subnets with public addresses, as at a university. */
export function publicNetworks(): readonly { address: string; bits: number; family: 'ipv4' | 'ipv6' }[] {
  return Object.values(networkInterfaces())
    .flatMap(found => found ?? [])
    .map(({ address, family, cidr, internal }) =>
      family === 'IPv6'
        ? { address, bits: internal ? 128 : 64, family: 'ipv6' as const }
        : { address, bits: Math.max(MIN_PREFIX_BITS, Number(cidr?.split('/')[1] ?? 32)), family: 'ipv4' as const }
    )
    .filter(({ address, family }) => !PRIVATE_RANGES.check(address, family))
}

/** False also if the name does not resolve. */
export async function isPublicHost(hostname: string): Promise<boolean> {
  const found = await resolveUntrustedName(withoutBrackets(hostname)).catch(() => [])
  return found.length > 0 && !found.some(({ address }) => isInternalNetworkAddress(address))
}

/** Throws if users may not connect to the address. */
type CheckAddress = (host: string, ip: string) => void

const rejectPrivate =
  (routers: () => readonly string[]): CheckAddress =>
  (host, ip) => {
    const routerList = new BlockList()
    for (const address of routers()) routerList.addAddress(address)
    if (!isInternalNetworkAddress(ip) && !routerList.check(ip, isIPv6(ip) ? 'ipv6' : 'ipv4')) return
    // omits the IP, so that users cannot enumerate internal DNS
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${host} is an address inside the coordinator's own network`, {
      remedy: 'only its operator may open that: give --allow-inner-sources to "up", "invite" or "coordinator"'
    })
  }

/** A DNS lookup that fails if any resolved address is blocked. */
const guardedLookup =
  (check: CheckAddress): LookupFunction =>
  (host, options, done) => {
    resolveUntrustedName(host, options)
      .catch((error: Error) => {
        throw Object.assign(error, { message: `the name ${host} could not be looked up` })
      })
      .then(found => {
        for (const { address } of found) check(host, address)
        return found
      })
      .then(
        found => (options.all === true ? done(null, found) : done(null, found[0]?.address ?? '', found[0]?.family)),
        (error: NodeJS.ErrnoException) => done(error, '')
      )
  }

/** IP literals bypass the lookup, so they are checked before connecting. */
function checkIpLiteral(host: string, check: CheckAddress): void {
  const ip = withoutBrackets(host)
  if (isIP(ip) !== 0) check(ip, ip)
}

/**
 * Checks a target before proxying. The proxy resolves the name again (DNS rebinding): with TLS the certificate check
 * catches that; without TLS the proxy is given the checked IP instead.
 */
async function checkedHost({ protocol, hostname }: Target, check: CheckAddress): Promise<string> {
  const found = await resolveUntrustedName(withoutBrackets(hostname)).catch(() => {
    throw new Error(
      `the name ${hostname} could not be looked up; ` +
        'if only the proxy resolves names, start the coordinator with --allow-inner-sources'
    )
  })
  for (const { address } of found) check(hostname, address)
  return protocol === 'https:' ? hostname : ((found.find(({ family }) => family === 4) ?? found[0])?.address ?? '')
}

/**
 * Checks a secret's custom endpoint for an SDK whose connections bypass the guard.
 * @throws NS_E_CONFIG if custom endpoints are not allowed
 */
export function checkCustomEndpoint(
  endpoint: string | undefined,
  { allowsEndpoints }: Connections
): string | undefined {
  if (endpoint === undefined || allowsEndpoints) return endpoint
  throw new NightshiftError('NS_E_CONFIG', 'the secret names an endpoint of its own, which this service may not have', {
    remedy: 'take "endpoint" out of the secret, or use it as the owner of a coordinator with --allow-inner-sources'
  })
}

/** HTTP clients for user-supplied URLs, guarded against SSRF. */
export interface Connections {
  /** whether SDKs that bypass the guard may use custom endpoints */
  readonly allowsEndpoints: boolean
  /** Why this host would be refused. Undefined also if its name does not resolve now. */
  readonly refusalOf: (hostname: string) => Promise<NightshiftError | undefined>
  readonly dispatcher: Dispatcher
  /** A dispatcher without connection reuse, whose pending connects abort with the signal. */
  readonly dispatcherUntil: (signal: AbortSignal) => Dispatcher
  readonly httpAgent: HttpAgent
  readonly httpsAgent: HttpsAgent
  readonly close: () => Promise<void>
}

/** Inactivity timeout within a response. */
export const SOURCE_READ_TIMEOUT_MS = 60_000
/** Keep-alive timeout. Without it a server could hold thousands of connections open. */
export const IDLE_MS = 4_000

/**
 * Creates the HTTP clients for user data.
 * @param allowPrivate whether private addresses are allowed; if not, redirects are checked too
 * @param routers public IPv4 addresses of local routers, which serve their admin pages there to the LAN
 */
export function openConnections(allowPrivate: boolean, routers: () => readonly string[] = () => []): Connections {
  const refuse = allowPrivate ? () => undefined : rejectPrivate(routers)
  const check: CheckAddress = (host, ip) => {
    refuse(host, ip)
    requireSpareFiles()
  }
  const lookup = guardedLookup(check)
  // No socket limit: Node's queue would retain aborted requests and their data. Concurrency is limited elsewhere.
  const options = { keepAlive: true, timeout: IDLE_MS, lookup }
  const tunnel = tunnelByEnvironment(allowPrivate ? undefined : async target => await checkedHost(target, check))
  const dispatcherUntil = (signal?: AbortSignal): Dispatcher =>
    guardedDispatcher(check, tunnel, signal).compose(allowPrivate ? [forwardPlainHttp] : [])
  const dispatcher = dispatcherUntil()
  const httpAgent = new HttpAgent(options)
  const httpsAgent = new HttpsAgent(options)
  const dial = httpAgent.createConnection.bind(httpAgent)
  httpAgent.createConnection = (given: DialOptions, done) => given.proxied ?? resetAtClose(dial(given, done) as Socket)
  throttleHandshakes(httpsAgent, lookup)
  for (const agent of [httpAgent, httpsAgent]) {
    guardResponses(agent)
    closeOnIdleData(agent)
    checkConnections(agent, check, tunnel)
  }
  return {
    allowsEndpoints: allowPrivate,
    refusalOf: async hostname =>
      allowPrivate
        ? undefined
        : await new Promise(resolve => {
            guardedLookup(refuse)(withoutBrackets(hostname), {}, error =>
              resolve(error instanceof NightshiftError ? error : undefined)
            )
          }),
    dispatcher,
    dispatcherUntil,
    httpAgent,
    httpsAgent,
    close: async () => {
      httpAgent.destroy()
      httpsAgent.destroy()
      await dispatcher.destroy()
    }
  }
}

function guardedDispatcher(check: CheckAddress, tunnel: Tunnel, signal?: AbortSignal): Dispatcher {
  const dial = throttledConnector({ lookup: guardedLookup(check), tunnel }, signal)
  // with `Connection: close` a server may omit the length, making truncation undetectable
  const idleMs = signal === undefined ? IDLE_MS : 1
  return boundedDispatcher({
    bodyTimeout: SOURCE_READ_TIMEOUT_MS,
    headersTimeout: SOURCE_READ_TIMEOUT_MS,
    keepAliveTimeout: idleMs,
    keepAliveMaxTimeout: idleMs,
    connect: (target, done) => {
      try {
        checkIpLiteral(target.hostname, check)
        dial(target, done)
      } catch (refused) {
        done(refused as Error, null)
      }
    }
  })
}

type DialOptions = ClientRequestArgs & { readonly proxied?: Socket }

function throttleHandshakes(agent: HttpsAgent, lookup: LookupFunction): void {
  const dial = agent.createConnection.bind(agent) as (options: object) => TLSSocket
  agent.createConnection = ({ proxied, ...options }: DialOptions) =>
    connectThrottledTls(
      { host: options.host ?? '', port: Number(options.port), lookup },
      socket => dial({ ...options, socket }),
      proxied
    )
}

function checkConnections(agent: HttpAgent, check: CheckAddress, tunnel: Tunnel): void {
  const dial = agent.createConnection.bind(agent) as (options: DialOptions, done?: unknown) => Socket
  const protocol = agent instanceof HttpsAgent ? 'https:' : 'http:'
  agent.createConnection = (options, done) => {
    const fail = (error: unknown): void => {
      // Node would leak the empty socket list for this host
      const name = agent.getName(options)
      if (agent.sockets[name]?.length === 0) Reflect.deleteProperty(agent.sockets, name)
      // fails the request like any connection error
      done?.(error as Error, new Socket())
    }
    try {
      checkIpLiteral(options.host ?? '', check)
      const opening = tunnel({ protocol, hostname: options.host ?? '', port: String(options.port) })
      if (opening === undefined) return dial(options, done)
      opening.then(proxied => done?.(null, dial({ ...options, proxied }))).catch(fail)
    } catch (refused) {
      fail(refused)
    }
    return undefined
  }
}

function guardResponses(agent: HttpAgent): void {
  const inner = agent as HttpAgent & { addRequest: (request: ClientRequest, ...rest: unknown[]) => void }
  const add = inner.addRequest.bind(agent)
  inner.addRequest = (request, ...rest) => {
    refusePadding(request)
    // Node would close the request without a response or an error, hanging the job past its timeout
    request.once('upgrade', (_, socket) => {
      socket.destroy()
      request.emit('error', new Error('its server answered with a change to another protocol'))
    })
    add(request, ...rest)
  }
}

/** Closes idle sockets that receive data. Each byte would otherwise reset the idle timeout (slowloris). */
function closeOnIdleData(agent: HttpAgent): void {
  const keep = agent.keepSocketAlive.bind(agent)
  const reuse = agent.reuseSocket.bind(agent)
  function end(this: Socket): void {
    this.destroy()
  }
  agent.keepSocketAlive = socket => keep(socket.on('data', end))
  agent.reuseSocket = (socket, request) => reuse(socket.off('data', end), request)
}
