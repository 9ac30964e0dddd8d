import type { IncomingMessage, ServerResponse } from 'node:http'
import { isIP, type Socket } from 'node:net'
import { LIMITS } from '../../model/limits.ts'
import { hostNetwork, plainIp, widenIpv6Prefix } from '../../network/addresses.ts'
import { HostRates } from '../../network/limits/host-rates.ts'
import { Limiter } from '../../util/limits/limiter.ts'
import { connectionKey } from '../connection-limit.ts'
import type { ProxyTest } from '../trusted-proxies.ts'

/**
 * The client's IP address: the last in X-Forwarded-For that is no declared proxy. Each proxy appends to that header.
 * @returns `hasMoreHops` if entries precede it: the client's own claims, or the work of a proxy that is not declared
 */
export function clientOf(
  { socket, headers }: IncomingMessage,
  isProxy: ProxyTest
): { readonly ip: string; readonly hasMoreHops: boolean } {
  let ip = plainIp(socket.remoteAddress ?? '')
  if (!isProxy(ip)) return { ip, hasMoreHops: false }
  const hops = String(headers['x-forwarded-for']).split(',')
  while (isProxy(ip)) {
    const entry = hops.pop()?.trim() ?? ''
    // Azure's gateway appends the port
    const [, ipv6, ipv4] = /^(?:\[(.+)\]|([\d.]+))(?::\d+)?$/.exec(entry) ?? []
    const hop = ipv6 ?? ipv4 ?? entry
    if (isIP(hop) === 0 || hop.includes('%')) break
    ip = plainIp(hop)
  }
  return { ip, hasMoreHops: hops.length > 0 }
}

/** Holds each host's HTTP clients to the numbers and rates of its peers. An IPv6 /48 counts as a few hosts. */
export class ClientLimits {
  readonly #allowanceOf: (host: string) => number
  readonly #connectionRates = new HostRates(LIMITS.inboundConnectionRate)
  readonly #requestRates = new HostRates(LIMITS.pageRequestRate)
  readonly #byteRates = new HostRates(LIMITS.pageByteRate)
  /** apart from the page's, which a volunteer needs while the bundle downloads */
  readonly #downloadRates = new HostRates(LIMITS.pageByteRate)
  readonly #messageRates = new HostRates(LIMITS.webSocketMessageRate)
  readonly #connections = new HostCounts<Socket>()
  readonly #responses = new HostCounts<ServerResponse>()
  readonly #open = new Map<string, { readonly socket: Socket; readonly host: string }>()
  /** keys of the connections between two requests, longest idle first */
  readonly #idle = new Set<string>()

  constructor(allowanceOf: (host: string) => number) {
    this.#allowanceOf = allowanceOf
  }

  /** Browsers keep several connections each, so a host at its limit loses an idle one. */
  admitConnection(socket: Socket, host: string): boolean {
    const [now, allowance] = [performance.now(), this.#allowanceOf(host)]
    if (!this.#connectionRates.of(host, now).tryTake(now, 1 / allowance)) return false
    if (this.#connections.isFull(host, allowance)) this.#closeIdle(host)
    if (this.#connections.isFull(host, allowance)) return false
    const key = connectionKey(socket)
    this.#connections.add(socket, host)
    this.#open.set(key, { socket, host })
    socket.once('close', () => this.#open.get(key)?.socket === socket && this.release(key))
    return true
  }

  /** Stops counting a connection: it has closed, or counts as a peer's from now on. */
  release(key: string): void {
    const socket = this.#open.get(key)?.socket
    if (socket !== undefined) this.#connections.delete(socket)
    this.#open.delete(key)
    this.#idle.delete(key)
  }

  /** Counts requests as well as connections, because a proxy's connections carry those of all hosts. */
  admitRequest(response: ServerResponse, host: string): boolean {
    const [now, allowance] = [performance.now(), this.#allowanceOf(host)]
    const key = connectionKey(response.req.socket)
    this.#idle.delete(key)
    response.once('close', () => {
      this.#responses.delete(response)
      if (this.#open.has(key)) this.#idle.add(key)
    })
    const isInDebt = this.#byteRatesOf(response.req).of(host, now).take(0, now) > 0
    if (this.#responses.isFull(host, allowance) || isInDebt) return false
    this.#responses.add(response, host)
    return this.#requestRates.of(host, now).tryTake(now, 1 / allowance)
  }

  chargeBytes(request: IncomingMessage, host: string, bytes: number): void {
    const now = performance.now()
    this.#byteRatesOf(request)
      .of(host, now)
      .take(bytes / this.#allowanceOf(host), now)
  }

  #byteRatesOf({ url = '' }: IncomingMessage): HostRates {
    return url.startsWith('/download') ? this.#downloadRates : this.#byteRates
  }

  /** Returns the milliseconds to wait, or 0 within the rate. */
  chargeMessage(host: string): number {
    const now = performance.now()
    return this.#messageRates.of(host, now).take(1, now)
  }

  #closeIdle(host: string): void {
    for (const key of this.#idle) {
      const open = this.#open.get(key)
      if (open?.host !== host) continue
      this.release(key)
      return void open.socket.destroy()
    }
  }
}

export function hostOfIp(ip: string): string {
  return hostNetwork(plainIp(ip))
}

class HostCounts<T extends object> {
  readonly #hosts = new Limiter<T>()
  readonly #subnets = new Limiter<T>()

  isFull(host: string, allowance: number): boolean {
    const max = LIMITS.connectionsPerHost
    return (
      this.#hosts.used(host) >= max * allowance ||
      this.#subnets.used(widenIpv6Prefix(host)) >= max * Math.max(allowance, LIMITS.hostsPerSubnet)
    )
  }

  add(holder: T, host: string): void {
    this.#hosts.hold(holder, host)
    this.#subnets.hold(holder, widenIpv6Prefix(host))
  }

  delete(holder: T): void {
    this.#hosts.release(holder)
    this.#subnets.release(holder)
  }
}
