import type { Multiaddr } from '@multiformats/multiaddr'
import { delay } from '#timers'
import { type RateLimit, RateLimiter, TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import { endpointOf, hostNetwork, isRelayed, memoizeByAddress, widenIpv6Prefix } from '../addresses.ts'

/** Inbound connections per peer id, and per untrusted host. */
export const CONNECTIONS_PER_PEER = LIMITS.connectionsPerPeer
export const UNTRUSTED_PER_HOST = LIMITS.connectionsPerHost
/** An IPv6 /48 gets the limits of this many hosts. */
export const HOSTS_PER_SUBNET = LIMITS.hostsPerSubnet

/** A host's rate is divided into this many per-connection shares. With more connections, each share shrinks. */
const SHARES_PER_HOST = CONNECTIONS_PER_PEER * UNTRUSTED_PER_HOST

interface Host {
  readonly all: TokenBucket
  /** buckets of closed connections, oldest first; shared within a /48 */
  readonly parts: TokenBucket[]
  readonly subnet?: Host | undefined
  open: number
}

/** One connection's share of its host's rate limit. */
export interface Share {
  /** Charges an amount. Returns the milliseconds to wait, or 0 within the rate. */
  readonly take: (amount: number, now: number) => number
  /** Call once when the connection closes. */
  readonly end: () => void
}

/**
 * Rate limits per host and per IPv6 /48. libp2p limits per address, of which an IPv6 host has practically no limit.
 */
export class HostRates {
  readonly #rate: RateLimit
  readonly #isLocal: boolean
  readonly #hosts: RateLimiter
  readonly #subnets: RateLimiter
  /** forgotten together with the bucket */
  readonly #connections = new WeakMap<TokenBucket, Host>()

  /** @param options.local nodes share one address, so treat each as its own host */
  constructor(rate: RateLimit, { local = false }: { readonly local?: boolean } = {}) {
    this.#rate = rate
    this.#isLocal = local
    this.#hosts = new RateLimiter(rate)
    this.#subnets = new RateLimiter({
      perSecond: rate.perSecond * HOSTS_PER_SUBNET,
      burst: rate.burst * HOSTS_PER_SUBNET
    })
  }

  of(host: string, now: number): TokenBucket {
    return this.#host(host, now).all
  }

  /**
   * A connection waits only while both its host and its own share are over the rate, which protects it from noisy
   * neighbours. It inherits the bucket of a closed connection, so reconnecting gains nothing. A connection without an
   * address, as in a private network, counts alone.
   */
  shareAt(address: Multiaddr | undefined): Share {
    const now = performance.now()
    const host = this.#host(address === undefined ? undefined : hostAt(address), now)
    const { all, parts, subnet } = host
    const part = parts.shift() ?? this.#newBucket(now, 1 / SHARES_PER_HOST)
    const count = (change: number): void => {
      host.open += change
      if (subnet !== undefined) subnet.open += change
    }
    // Including known and outbound peers, a host can have 200 connections.
    const crowding = (): number =>
      Math.max(SHARES_PER_HOST, host.open, (subnet?.open ?? 0) / HOSTS_PER_SUBNET) / SHARES_PER_HOST
    count(1)
    return {
      take: (amount, at) => Math.min(all.take(amount, at), part.take(amount * crowding(), at)),
      end: () => {
        count(-1)
        parts.push(part)
      }
    }
  }

  #host(name: string | undefined, now: number): Host {
    if (name === undefined || this.#isLocal) return { all: this.#newBucket(now), parts: [], open: 0 }
    const subnetName = widenIpv6Prefix(name)
    const subnet = subnetName === name ? undefined : this.#host(subnetName, now)
    const all = (name.endsWith('/48') ? this.#subnets : this.#hosts).of(name, now, subnet?.all)
    const host = this.#connections.get(all) ?? { all, parts: subnet?.parts ?? [], subnet, open: 0 }
    this.#connections.set(all, host)
    return host
  }

  /** @param share multiplier of the per-host rate */
  #newBucket(now: number, share = 1): TokenBucket {
    return new TokenBucket(this.#rate.perSecond * share, this.#rate.burst * share, now)
  }
}

/** Rate-limits a peer by delaying reads, and yields to the event loop in between. */
export class Throttle {
  readonly #take: Share['take']
  readonly #timeSlicer: TimeSlicer

  constructor(take: Share['take'], timeSlicer = new TimeSlicer()) {
    this.#take = take
    this.#timeSlicer = timeSlicer
  }

  /** Charges an amount and resolves when reading may continue. */
  async after(amount: number, signal: AbortSignal): Promise<void> {
    const wait = this.#take(amount, performance.now())
    if (wait >= 1) await delay(wait, signal)
    else await this.#timeSlicer.yieldIfDue()
  }
}

/** The rate limit key of an address. All peers behind one relay count as one host. */
export const hostAt = memoizeByAddress((address): string => {
  const endpoint = endpointOf(address)
  const host =
    endpoint === undefined ? (address.getComponents()[0]?.value ?? '').toLowerCase() : hostNetwork(endpoint.ip)
  return isRelayed(address) ? `relay ${host}` : host
})
