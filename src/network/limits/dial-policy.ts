import { networkInterfaces } from 'node:os'
import type { MultiaddrResolver } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { dnsaddrResolver } from 'libp2p'
import { LIMITS } from '../../model/limits.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { endpointOf, hostNetwork, isRelayed, dialTargetOf, scopeOf } from '../addresses.ts'
import { hostAt, HostRates } from './host-rates.ts'

/** LAN addresses remembered. */
const MAX_ANNOUNCED = 1024
/** Addresses checked per peer. Each check lists the network interfaces. */
const MAX_CHECKED_ADDRESSES = 32
/** Dials per host. One DHT response can list thousands of its ports. */
const DIAL_RATE = LIMITS.dialRate
/** Half of a relay's request rate. The rest is for our reservation and configured peers. */
const RELAYED_DIAL_RATE = LIMITS.relayedDialRate

/**
 * Prevents SSRF through addresses from the DHT and peer exchange. Local and private addresses are dialled only if
 * configured, announced on the LAN or named by an own coordinator. Untrusted DNS names are never dialled,
 * since they can resolve to anything.
 */
export class DialPolicy {
  /** whether an address is currently worth dialling; configured dials bypass this */
  isWorthDialing: (address: Multiaddr) => boolean = () => true
  readonly #local: boolean
  readonly #interfaces: typeof networkInterfaces
  readonly #configured = new Set<string>()
  /** configured dnsaddr domains, whose records may point to the domain or its subdomains */
  readonly #domains: string[] = []
  /** resolvable dnsaddr addresses: configured ones and those in their records */
  readonly #dnsaddrs = new Set<string>()
  readonly #announced = new BoundedMap<string, true>(MAX_ANNOUNCED)
  readonly #dials = new HostRates(DIAL_RATE)
  readonly #relayedDials = new HostRates(RELAYED_DIAL_RATE)

  /** @param local a single-machine cluster, where any address may be dialled */
  constructor(local: boolean, interfaces = networkInterfaces) {
    this.#local = local
    this.#interfaces = interfaces
  }

  allow(address: Multiaddr): void {
    const [first] = address.getComponents()
    if (first?.name === 'dnsaddr') this.#domains.push((first.value ?? '').toLowerCase())
    else this.#configured.add(keyOf(address) ?? '')
    this.#dnsaddrs.add(String(address))
  }

  /** Resolves only allowed dnsaddr names. libp2p resolves before consulting the gater, using a socket per name. */
  readonly resolver: MultiaddrResolver = {
    canResolve: address => dnsaddrResolver.canResolve(address) && this.#dnsaddrs.has(String(address)),
    resolve: async (address, options) => {
      const listed = await dnsaddrResolver.resolve(address, options)
      for (const next of listed) this.#dnsaddrs.add(String(next))
      return listed
    }
  }

  /** Allows an IP address announced on the LAN, except loopback. */
  allowAnnounced(address: Multiaddr): void {
    const endpoint = endpointOf(address)
    // The unspecified address also reaches this machine.
    if (endpoint === undefined || scopeOf(endpoint.ip) === 'loopback' || /^[0.:]+$/.test(endpoint.ip)) return
    this.#announced.set(keyOf(address) ?? '', true)
  }

  /** Allows the address at which an own coordinator says that another of its workers listens. */
  allowOwnWorker(address: Multiaddr): void {
    if (endpointOf(address) !== undefined) this.#announced.set(dialTargetOf(address), true)
  }

  mayDial(address: Multiaddr): boolean {
    if (this.#local) return true
    const endpoint = endpointOf(address)
    if (endpoint !== undefined && scopeOf(endpoint.ip) === 'public' && !this.#isOwnNetwork(endpoint.ip)) return true
    const key = keyOf(address)
    if (key === undefined) return false
    return this.#configured.has(key) || this.#announced.has(key) || (endpoint === undefined && this.#isListed(address))
  }

  /**
   * Rate-limits an unconfigured dial, even to a configured address, which anyone can advertise. Rejects DNS names: a
   * host behind one could present many keys that would each count as a host.
   */
  takeDial(address: Multiaddr, now: number): boolean {
    if (this.#local) return true
    if (!this.isWorthDialing(address)) return false
    if (isRelayed(address)) return this.#relayedDials.of(hostAt(address), now).tryTake(now)
    return endpointOf(address) !== undefined && this.#dials.of(hostAt(address), now).tryTake(now)
  }

  /** Picks up to eight dialable IP addresses, direct or relayed, from an untrusted list. */
  selectDialable(addresses: readonly Multiaddr[]): Multiaddr[] {
    return addresses
      .slice(0, MAX_CHECKED_ADDRESSES)
      .filter(address => endpointOf(address) !== undefined && isPlain(address) && this.mayDial(address))
      .slice(0, 8)
  }

  /** Whether a public address is this machine's or in its IPv6 /64. Dialling it could bypass a firewall. */
  #isOwnNetwork(ip: string): boolean {
    const host = hostNetwork(ip)
    return Object.values(this.#interfaces()).some(own => own?.some(({ address }) => hostNetwork(address) === host))
  }

  #isListed(address: Multiaddr): boolean {
    const name = (address.getComponents()[0]?.value ?? '').toLowerCase()
    return this.#domains.some(domain => name === domain || name.endsWith(`.${domain}`))
  }
}

/** True for `/ip…/tcp/…` followed by no more than a peer id and a relay. */
function isPlain(address: Multiaddr): boolean {
  const names = address
    .getComponents()
    .slice(2)
    .map(({ name }) => name)
    .join('/')
  return ['', 'p2p', 'p2p/p2p-circuit', 'p2p/p2p-circuit/p2p'].includes(names)
}

/** The host, by address or name, and the TCP port; undefined without them, as for a Unix socket. */
function keyOf(address: Multiaddr): string | undefined {
  if (endpointOf(address) !== undefined) return dialTargetOf(address)
  const [first, second] = address.getComponents()
  return first !== undefined && DNS_PROTOCOLS.includes(first.name) && second?.name === 'tcp'
    ? `${(first.value ?? '').toLowerCase()} ${second.value ?? ''}`
    : undefined
}

const DNS_PROTOCOLS = ['dns', 'dns4', 'dns6']
