import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { errorMessage } from '../../model/errors.ts'
import type { AddressReach, Reachability } from '../../model/machine.ts'
import type { Clock, Random } from '../../model/services.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import type { Logger } from '../../util/logger.ts'
import { multiaddrText, endpointOf, hostOrPeer, isRelayed, parsedAddress, scopeOf } from '../addresses.ts'
import { askPeer } from '../questions.ts'
import { DIAL_BACK, type DialBackResult, MAX_CLAIMS, OUTCOMES } from './dial-back.ts'
import type { OwnAddresses } from '../libp2p/own-addresses.ts'

const LOOK_MS = 2_000
/** An answer counts this long; then the peer is asked again. */
const FRESH_MS = 10 * 60_000
/** A peer that was busy or gave no answer is asked again after this time, less up to a half at random. */
const RETRY_MS = 30_000
/** peers whose answers count */
const WITNESSES = 3
const MAX_REMEMBERED = 1024

interface Testimony {
  /** the peer that gave it */
  readonly by: string
  readonly at: number
  readonly results: readonly DialBackResult[]
}

interface ReachabilityInit {
  readonly clock: Clock
  readonly random: Pick<Random, 'fraction'>
  readonly log: Logger
  /** loopback counts as reachable */
  readonly local: boolean
  readonly connections: () => readonly Connection[]
  /** whether the owner named an address of a peer */
  readonly isTold: (peer: string) => boolean
  readonly own: OwnAddresses
  /** called when the answer to "can I be dialled" changes, or `isMissed` does */
  readonly onChange: (dialable: boolean | 'unknown') => void
}

/** Asks three peers, and those that its owner named, to dial this node back: every ten minutes and at a new address. */
export class ReachabilityCheck {
  readonly #init: ReachabilityInit
  readonly #stop = new AbortController()
  /** the answers of peers, by their host: keys cost nothing */
  readonly #testimonies = new BoundedMap<string, Testimony>(WITNESSES)
  /** where else hosts have reached this node; it outlasts their answers, as those of the local network know no such */
  readonly #seenBy = new BoundedMap<string, readonly string[]>(WITNESSES)
  /** when a peer may be asked again */
  readonly #notBefore = new BoundedMap<string, number>(MAX_REMEMBERED)
  /** the addresses that peers are asked about */
  #claims: readonly string[] | undefined
  #last: boolean | 'unknown' = 'unknown'
  #wasMissed = false
  #asking = false
  #timer: NodeJS.Timeout | undefined

  constructor(init: ReachabilityInit) {
    this.#init = init
  }

  start(): void {
    this.#timer = setInterval(() => this.look(), LOOK_MS).unref()
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    clearInterval(this.#timer)
  }

  /** Asks a peer if an answer is missing. */
  look(): void {
    if (this.#stop.signal.aborted || this.#asking) return
    const { clock, connections, isTold } = this.#init
    const own = this.#ownAddresses()
    if (own.join() !== this.#claims?.join()) {
      this.#claims = own
      this.#testimonies.clear()
      this.#notBefore.clear()
      this.#tell()
    }
    // the same array as long as the addresses are the same: an answer about other addresses is dropped
    const claims = this.#claims ?? own
    const now = clock.now()
    const fresh = [...this.#testimonies].flatMap(([host, { at }]) => (now - at < FRESH_MS ? host : []))
    if (claims.length === 0) return
    const due = connections().filter(
      connection =>
        !isRelayed(connection.remoteAddr) &&
        !fresh.includes(hostOrPeer(connection)) &&
        (this.#notBefore.get(connection.remotePeer.toString()) ?? 0) <= now
    )
    // else three strangers could be the only witnesses, and keep this node from all relays
    const next =
      due.find(({ remotePeer }) => isTold(remotePeer.toString())) ?? (fresh.length < WITNESSES ? due[0] : undefined)
    if (next !== undefined) void this.#ask(next, claims)
  }

  /** True while a peer finds no way to this node. Others may say that they did, and lie to keep it from relays. */
  get isMissed(): boolean {
    return [...this.#testimonies.values()].some(({ results }) => {
      const tried = results.filter(({ outcome }) => outcome !== 'NOT_YOURS')
      return tried.length > 0 && tried.every(({ outcome }) => outcome !== 'DIALED')
    })
  }

  view(): Omit<Reachability, 'relay'> {
    const addresses = this.#addresses()
    const times = [...this.#testimonies.values()].map(({ at }) => at)
    return {
      dialable: this.#dialable(addresses),
      ...(times.length === 0 ? {} : { checkedAt: Math.max(...times) }),
      addresses
    }
  }

  #ownAddresses(): string[] {
    const endpoints = this.#init.own.listening().flatMap(address => endpointOf(address) ?? [])
    const counted = endpoints.filter(({ ip }) => this.#init.local || scopeOf(ip) !== 'loopback')
    return [...new Set(counted.map(multiaddrText))].sort().slice(0, MAX_CLAIMS)
  }

  async #ask(connection: Connection, claims: readonly string[]): Promise<void> {
    const { clock, random, log } = this.#init
    const peer = connection.remotePeer.toString()
    this.#asking = true
    let wait = RETRY_MS * (1 - random.fraction() / 2)
    try {
      const { results } = await askPeer(connection, DIAL_BACK, { addresses: [...claims] }, this.#stop.signal)
      if (claims === this.#claims) {
        const plausible = plausibleResults(results, claims, this.#init.local)
        this.#testimonies.set(hostOrPeer(connection), { by: peer, at: clock.now(), results: plausible })
        const seen = plausible.flatMap(it => (it.outcome === 'DIALED' && isFar(it.address, claims) ? it.address : []))
        if (seen.length > 0) this.#seenBy.set(hostOrPeer(connection), seen)
        wait = FRESH_MS
        this.#tell()
      }
    } catch (error) {
      log.debug({ peer, why: errorMessage(error) }, 'a peer could not be asked to dial back')
    } finally {
      this.#asking = false
    }
    this.#notBefore.set(peer, clock.now() + wait)
  }

  #addresses(): AddressReach[] {
    const found = new Map<string, AddressReach>()
    for (const { by, results } of this.#testimonies.values()) {
      for (const { address, outcome } of results) {
        const before = found.get(address)?.dialable
        const dialable = outcome === 'DIALED' ? true : outcome === 'NOT_YOURS' ? 'unknown' : false
        // a success says more than a failure, and a failure more than a peer that did not try
        if (before === undefined || dialable === true || (before === 'unknown' && dialable === false))
          found.set(address, { address, dialable, by, reason: OUTCOMES[outcome] })
      }
    }
    return [...found.values()]
  }

  #dialable(addresses: readonly AddressReach[]): boolean | 'unknown' {
    if (addresses.some(({ dialable }) => dialable === true)) return true
    // a node that listens nowhere cannot be dialled, whatever peers say
    return addresses.some(({ dialable }) => dialable === false) || this.#claims?.length === 0 ? false : 'unknown'
  }

  #tell(): void {
    const addresses = this.#addresses()
    const dialable = this.#dialable(addresses)
    const those = (are: boolean): string[] => addresses.flatMap(known => (known.dialable === are ? known.address : []))
    const failed = those(false)
    for (const [host, seen] of [...this.#seenBy]) if (seen.every(it => failed.includes(it))) this.#seenBy.delete(host)
    const seen = [...this.#seenBy.values()].flat().filter(address => !failed.includes(address))
    this.#init.own.confirm([...new Set([...those(true), ...seen])])
    this.#init.own.withdraw(failed)
    const { isMissed } = this
    if (dialable === this.#last && isMissed === this.#wasMissed) return
    const isNews = dialable !== this.#last
    this.#last = dialable
    this.#wasMissed = isMissed
    if (isNews && dialable !== 'unknown')
      this.#init.log.info(
        { addresses },
        dialable ? 'this node can be dialled' : 'this node cannot be dialled: it works by the connections it opens'
      )
    this.#init.onChange(dialable)
  }
}

/** True for a public address that is none of those of this node, such as that of its router. */
function isFar(address: string, claims: readonly string[]): boolean {
  return !claims.includes(address) && scopeOf(endpointOf(multiaddr(address))?.ip ?? '') === 'public'
}

/**
 * Leaves out results that a peer cannot know. It can know those of our addresses, and of our ports at one more IP
 * address where it sees us, that of a router that forwards them.
 * @param local loopback counts
 */
export function plausibleResults(
  results: readonly DialBackResult[],
  claims: readonly string[],
  local: boolean
): readonly DialBackResult[] {
  const ports = claims.map(claim => endpointOf(multiaddr(claim))?.port)
  let seenAt: string | undefined
  return results.filter(({ address }) => {
    if (claims.includes(address)) return true
    const parsed = parsedAddress(address)
    const found = parsed === undefined ? undefined : endpointOf(parsed)
    if (
      found === undefined ||
      multiaddrText(found) !== address ||
      !ports.includes(found.port) ||
      (!local && scopeOf(found.ip) === 'loopback')
    )
      return false
    seenAt ??= found.ip
    return found.ip === seenAt
  })
}
