import { networkInterfaces } from 'node:os'
import type { MultiaddrResolver } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { dnsaddrResolver } from 'libp2p'
import { LIMITS } from '../../model/limits.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { endpointOf, hostNetwork, isRelayed, dialTargetOf, scopeOf } from '../addresses.ts'
import { hostAt, HostRates } from './host-rates.ts'

/** addresses of the local network */
const REMEMBERED = 1024
/** Addresses of one peer. For each the system is asked for those of this machine. */
const LOOKED_AT = 32
/** Dials of one host. A single answer of the DHT can name thousands of its ports. */
const DIALS = LIMITS.dialRate
/** Through a relay: half of what that answers. The rest is for this node's place there, and what its owner named. */
const RELAYED_DIALS = LIMITS.relayedDialRate

/**
 * Decides which addresses may be dialled. Strangers publish addresses, in the DHT and in lists of peers, and must not
 * make this node dial its own machine or network. There it dials only what its owner named or its own network
 * announced. It dials no names from strangers either: a name can stand for any address.
 */
export class DialPolicy {
  /** whether an address is of use to dial at the moment; those that the owner named always are */
  isOfUse: (address: Multiaddr) => boolean = () => true
  readonly #local: boolean
  readonly #interfaces: typeof networkInterfaces
  readonly #owners = new Set<string>()
  /** names whose DNS records list addresses; those are at the name or below it */
  readonly #domains: string[] = []
  /** the addresses that stand for such lists: the owner's, and those that their records name */
  readonly #lists = new Set<string>()
  readonly #announced = new BoundedMap<string, true>(REMEMBERED)
  readonly #dials = new HostRates(DIALS)
  readonly #relayedDials = new HostRates(RELAYED_DIALS)

  /**
   * @param local many nodes on one machine: everything may be dialled
   * @param interfaces those of this machine
   */
  constructor(local: boolean, interfaces = networkInterfaces) {
    this.#local = local
    this.#interfaces = interfaces
  }

  /** Allows an address that the owner named. */
  allow(address: Multiaddr): void {
    const [first] = address.getComponents()
    if (first?.name === 'dnsaddr') this.#domains.push((first.value ?? '').toLowerCase())
    else this.#owners.add(keyOf(address) ?? '')
    this.#lists.add(String(address))
  }

  /** Looks up lists of addresses. libp2p does so before it asks what may be dialled, with a socket for each name. */
  readonly resolver: MultiaddrResolver = {
    canResolve: address => dnsaddrResolver.canResolve(address) && this.#lists.has(String(address)),
    resolve: async (address, options) => {
      const listed = await dnsaddrResolver.resolve(address, options)
      for (const next of listed) this.#lists.add(String(next))
      return listed
    }
  }

  /** Allows an IP address that the local network announced. It has no say about ports of this machine. */
  allowAnnounced(address: Multiaddr): void {
    const endpoint = endpointOf(address)
    // an address of zeros leads to this machine too
    if (endpoint === undefined || scopeOf(endpoint.ip) === 'loopback' || /^[0.:]+$/.test(endpoint.ip)) return
    this.#announced.set(keyOf(address) ?? '', true)
  }

  mayDial(address: Multiaddr): boolean {
    if (this.#local) return true
    const endpoint = endpointOf(address)
    if (endpoint !== undefined && scopeOf(endpoint.ip) === 'public' && !this.#isNear(endpoint.ip)) return true
    const key = keyOf(address)
    if (key === undefined) return false
    return this.#owners.has(key) || this.#announced.has(key) || (endpoint === undefined && this.#isListed(address))
  }

  /**
   * Counts a dial that the owner did not ask for; false when its host has had too many. Also at an address of the
   * owner: strangers can name it. False for a name: its host could answer with many keys, and each count as a host.
   */
  takeDial(address: Multiaddr, now: number): boolean {
    if (this.#local) return true
    if (!this.isOfUse(address)) return false
    if (isRelayed(address)) return this.#relayedDials.of(hostAt(address), now).tryTake(now)
    return endpointOf(address) !== undefined && this.#dials.of(hostAt(address), now).tryTake(now)
  }

  /** Picks at most eight of a stranger's addresses: IP addresses that may be dialled, directly or through a relay. */
  worthTrying(addresses: readonly Multiaddr[]): Multiaddr[] {
    return addresses
      .slice(0, LOOKED_AT)
      .filter(address => endpointOf(address) !== undefined && isPlain(address) && this.mayDial(address))
      .slice(0, 8)
  }

  /**
   * True for a public address of this machine, and on IPv6 for all of its network: a firewall may keep strangers from
   * them, but not this node.
   */
  #isNear(ip: string): boolean {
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
  return (
    names === '' ||
    names === 'p2p' ||
    (isRelayed(address) && (names === 'p2p/p2p-circuit' || names === 'p2p/p2p-circuit/p2p'))
  )
}

/** The host, by address or name, and the TCP port; undefined without them, as for a Unix socket. */
function keyOf(address: Multiaddr): string | undefined {
  if (endpointOf(address) !== undefined) return dialTargetOf(address)
  const [first, second] = address.getComponents()
  return first !== undefined && NAMES.includes(first.name) && second?.name === 'tcp'
    ? `${(first.value ?? '').toLowerCase()} ${second.value ?? ''}`
    : undefined
}

const NAMES = ['dns', 'dns4', 'dns6']
