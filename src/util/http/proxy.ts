import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { BlockList, isIP, isIPv6, type Socket } from 'node:net'
import { unescape } from 'node:querystring'
import type { Dispatcher } from 'undici'
import { NightshiftError } from '../../model/errors.ts'

// Support for the proxy environment variables. undici's proxy agent would bypass the SSRF address checks.

export interface Target {
  /** `http:` or `https:` */
  readonly protocol: string
  readonly hostname: string
  /** empty for the default */
  readonly port: string
}

const TUNNEL_TIMEOUT_MS = 20_000
const ALWAYS_DIRECT = ['localhost', '127.0.0.0/8', '::1']

const variable = (name: string): string => (process.env[name] || process.env[name.toUpperCase()] || '').trim()
const portOf = ({ protocol, port }: Target): string => port || (protocol === 'https:' ? '443' : '80')
export const withoutBrackets = (host: string): string => host.replace(/^\[|\]$/g, '')

/**
 * The proxy for a target; undefined for a direct connection.
 * @throws NS_E_CONFIG for a variable that names no HTTP proxy
 */
export function proxyFor(target: Target): URL | undefined {
  const name = `${target.protocol.slice(0, -1)}_proxy`
  // desktops set ALL_PROXY to a SOCKS address, for programs that speak it
  const value = variable(name) || variable('all_proxy').replace(/^socks.*/i, '')
  if (value === '') return undefined
  const exceptions = [
    ...ALWAYS_DIRECT,
    ...variable('no_proxy')
      .toLowerCase()
      .split(/[\s,]+/)
  ]
  if (exceptions.some(entry => matches(entry, target))) return undefined
  const address = value.includes('://') ? value : `http://${value}`
  if (/^https?:/i.test(address) && URL.canParse(address)) return new URL(address)
  throw new NightshiftError('NS_E_CONFIG', `${name.toUpperCase()} does not name an HTTP proxy`, {
    remedy: 'set it to http://HOST:PORT where the node starts; SOCKS is not supported'
  })
}

/** @param entry of NO_PROXY: `*`, a domain with its subdomains, an address or a CIDR range, optionally with a port */
function matches(entry: string, target: Target): boolean {
  if (entry === '*') return true
  const [, pattern = entry, port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(entry) ?? []
  if (pattern === '' || (port !== undefined && port !== portOf(target))) return false
  const host = withoutBrackets(target.hostname).toLowerCase().replace(/\.$/, '')
  if (isIP(host) === 0) return `.${host}`.endsWith(pattern.replace(/^\*?\.?/, '.'))
  const [family, maxBits] = isIPv6(host) ? (['ipv6', 128] as const) : (['ipv4', 32] as const)
  const [, network = '', bits = maxBits] = /^([^/]+)(?:\/(\d+))?$/.exec(withoutBrackets(pattern)) ?? []
  if (isIP(network) !== isIP(host) || Number(bits) > maxBits) return false
  const range = new BlockList()
  range.addSubnet(network, Number(bits), family)
  return range.check(host, family)
}

function loginOf({ username, password }: URL): Record<string, string> {
  if (username + password === '') return {}
  return { 'proxy-authorization': `Basic ${Buffer.from(unescape(`${username}:${password}`)).toString('base64')}` }
}

/** Connects through a proxy; undefined where the target is dialled directly. */
export type Tunnel = (target: Target, signal?: AbortSignal) => Promise<Socket> | undefined

/** @param check rejects a target, or returns the host to request from the proxy */
export function tunnelByEnvironment(check?: (target: Target) => Promise<string>): Tunnel {
  const open = async (proxy: URL, target: Target, signal?: AbortSignal): Promise<Socket> =>
    await openTunnel(proxy, { ...target, hostname: (await check?.(target)) ?? target.hostname }, signal)
  return (target, signal) => {
    const proxy = proxyFor(target)
    // `forwardPlainHttp` connects to the proxy itself
    if (proxy === undefined || authorityOf(proxy) === authorityOf(target)) return undefined
    return open(proxy, target, signal)
  }
}

function authorityOf(target: Target): string {
  return `${isIPv6(target.hostname) ? `[${target.hostname}]` : target.hostname}:${portOf(target)}`
}

/** Opens a connection with CONNECT. Errors never contain the proxy's address or login: members read them. */
async function openTunnel(proxy: URL, target: Target, signal?: AbortSignal): Promise<Socket> {
  const path = authorityOf(target)
  const request = (proxy.protocol === 'https:' ? httpsRequest : httpRequest)(proxy.origin, {
    method: 'CONNECT',
    path,
    headers: { host: path, connection: 'keep-alive', ...loginOf(proxy) },
    // Node would check the proxy's certificate against the Host header
    servername: isIP(withoutBrackets(proxy.hostname)) === 0 ? proxy.hostname : '',
    agent: false,
    signal
  })
  const timer = setTimeout(() => request.destroy(new Error('timeout')), TUNNEL_TIMEOUT_MS)
  return await new Promise<Socket>((resolve, reject) => {
    request.on('error', ({ code, message }: NodeJS.ErrnoException) =>
      reject(new Error(`the proxy cannot be reached: ${code ?? message}`))
    )
    request.once('connect', ({ statusCode = 0 }, socket, head) => {
      socket.on('error', () => undefined).unshift(head)
      if (statusCode >= 200 && statusCode < 300) return resolve(socket)
      socket.destroy()
      reject(refusal(statusCode, path, target))
    })
    request.end()
  }).finally(() => clearTimeout(timer))
}

function refusal(status: number, path: string, { protocol }: Target): Error {
  const message = `the proxy answered ${status} for ${path}`
  if (status >= 500 || status === 429) return new Error(message)
  const remedy =
    status === 407
      ? 'put the login into the proxy variable: http://USER:PASSWORD@HOST:PORT'
      : `${protocol === 'http:' ? 'use https://, ' : ''}have the proxy allow it, or add the host to NO_PROXY`
  return new NightshiftError('NS_E_UNREACHABLE', message, { remedy })
}

/** Sends plain HTTP to the proxy with an absolute URL, since many proxies allow tunnels only to port 443. */
export const forwardPlainHttp: Dispatcher.DispatcherComposeInterceptor = dispatch => (options, handler) => {
  const url = new URL(options.origin ?? '')
  const proxy = url.protocol === 'http:' ? proxyFor(url) : undefined
  if (proxy?.protocol !== 'http:') return dispatch(options, handler)
  const headers = { ...(options.headers as Record<string, string>), host: url.host, ...loginOf(proxy) }
  return dispatch(
    { ...options, origin: proxy.origin, path: url.origin + options.path, headers },
    {
      onRequestStart: (...args) => handler.onRequestStart?.(...args),
      // `fetch` would turn this status into an error without a message
      onResponseStart: (controller, status, ...rest) =>
        status === 407
          ? controller.abort(refusal(status, url.host, url))
          : handler.onResponseStart?.(controller, status, ...rest),
      onResponseData: (...args) => handler.onResponseData?.(...args),
      onResponseEnd: (...args) => handler.onResponseEnd?.(...args),
      onResponseError: (...args) => handler.onResponseError?.(...args)
    }
  )
}
