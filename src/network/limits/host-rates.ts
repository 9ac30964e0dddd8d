import { setTimeout as delay } from 'node:timers/promises'
import type { Multiaddr } from '@multiformats/multiaddr'
import { type RateLimit, TokenBucket } from '../../limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { Breaks } from '../../util/breaks.ts'
import { endpointOf, hostNetwork, isRelayed, remembering, siteOf } from '../addresses.ts'

/** Connections that others may open: one key, and the strangers of one host. */
export const PER_KEY = LIMITS.connectionsPerPeer
export const STRANGERS_PER_HOST = LIMITS.connectionsPerHost
/** All hosts of a site on IPv6 together may have as much as so many of them. */
export const HOSTS_PER_SITE = LIMITS.hostsPerSubnet

const REMEMBERED_HOSTS = 4096
/** Connections of a host that each have a whole part of its rate. More of them share what these would have. */
const PARTS = PER_KEY * STRANGERS_PER_HOST

interface Host {
  readonly all: TokenBucket
  /** parts of connections that have ended, the longest ago first; hosts of one site share them */
  readonly parts: TokenBucket[]
  readonly site?: Host | undefined
  /** connections that have a share now */
  open: number
}

/** What one connection may take of the rate of its host. */
export interface Share {
  /** Takes an amount. Returns the milliseconds to wait then, 0 within the rate. */
  readonly take: (amount: number, now: number) => number
  /** To be called once, when the connection has ended. */
  readonly end: () => void
}

/**
 * A rate for each host, and one for each site on IPv6. libp2p counts by address instead, and a host there has more of
 * them than it can use.
 */
export class HostRates {
  readonly #rate: RateLimit
  readonly #isLocal: boolean
  readonly #hosts = new BoundedMap<string, Host>(REMEMBERED_HOSTS)

  /** @param options.local many nodes have one address: each counts as a host */
  constructor(rate: RateLimit, { local = false }: { readonly local?: boolean } = {}) {
    this.#rate = rate
    this.#isLocal = local
  }

  of(host: string, now: number): TokenBucket {
    return this.#host(host, now).all
  }

  /**
   * The share that one connection has in the rate of its host. It waits only while its host is over that rate and the
   * connection itself over its part: so no peer suffers from others at the same address. A new connection goes on with
   * the part of one that has ended, or a host would get a fresh part with each. A connection without an address, as in
   * a private network, counts by itself.
   */
  shareAt(address: Multiaddr | undefined): Share {
    const now = performance.now()
    const host = this.#host(address === undefined ? undefined : hostAt(address), now)
    const { all, parts, site } = host
    const part = parts.shift() ?? this.#fresh(now, 1 / PARTS)
    const count = (change: number): void => {
      host.open += change
      if (site !== undefined) site.open += change
    }
    // with those that are known here, or were dialled, a host can have two hundred
    const crowding = (): number => Math.max(PARTS, host.open, (site?.open ?? 0) / HOSTS_PER_SITE) / PARTS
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
    if (name === undefined || this.#isLocal) return { all: this.#fresh(now), parts: [], open: 0 }
    const siteName = siteOf(name)
    const site = siteName === name ? undefined : this.#host(siteName, now)
    const share = name.endsWith('/48') ? HOSTS_PER_SITE : 1
    const host = this.#hosts.get(name) ?? {
      all: this.#fresh(now, share, site?.all),
      parts: site?.parts ?? [],
      site,
      open: 0
    }
    this.#hosts.set(name, host)
    return host
  }

  /** @param share of the rate of one host */
  #fresh(now: number, share = 1, around?: TokenBucket): TokenBucket {
    return new TokenBucket(this.#rate.perSecond * share, this.#rate.atOnce * share, now, around)
  }
}

/** Keeps a peer to a rate by reading on later, and lets other work in between. */
export class Throttle {
  readonly #take: Share['take']
  readonly #breaks: Breaks

  constructor(take: Share['take'], breaks = new Breaks()) {
    this.#take = take
    this.#breaks = breaks
  }

  /** Resolves when more may be read after so much. */
  async after(amount: number, signal: AbortSignal): Promise<void> {
    const wait = this.#take(amount, performance.now())
    if (wait >= 1) await delay(wait, undefined, { signal })
    else await this.#breaks.take()
  }
}

/** The host at an address. Of those that come through a relay nothing is known: they count as one host. */
export const hostAt = remembering((address): string => {
  const endpoint = endpointOf(address)
  const host =
    endpoint === undefined ? (address.getComponents()[0]?.value ?? '').toLowerCase() : hostNetwork(endpoint.ip)
  return isRelayed(address) ? `relay ${host}` : host
})
