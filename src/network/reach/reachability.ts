import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { errorMessage } from '../../model/errors.ts'
import type { AddressReach, Reachability } from '../../model/machine.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { multiaddrText, endpointOf, hostOrPeer, isRelayed, parsedAddress, scopeOf } from '../addresses.ts'
import { sendJsonRequest } from '../json-request.ts'
import { DIAL_BACK, type DialBackResult, MAX_CLAIMS, OUTCOMES } from './dial-back.ts'
import type { OwnAddresses } from '../libp2p/own-addresses.ts'
import type { NetworkContext } from '../context.ts'

const POLL_MS = 2_000
/** How long a report is valid before the peer is asked again. */
const FRESH_MS = 10 * 60_000
/** Retry delay after a failed request or a first failed dial, reduced by up to 50% jitter. */
const RETRY_MS = 30_000
/** Number of reports kept. */
const MAX_REPORTS = 3
const MAX_REMEMBERED = 1024

interface DialBackReport {
  /** the reporting peer */
  readonly by: string
  readonly at: number
  readonly freshUntil: number
  readonly results: readonly DialBackResult[]
}

interface ReachabilityInit extends NetworkContext<'clock' | 'random' | 'log' | 'local' | 'isConfigured'> {
  readonly connections: () => readonly Connection[]
  readonly own: OwnAddresses
  /** called when dialability or `hasFailedDial` changes */
  readonly onChange: (dialable: boolean | 'unknown') => void
}

/** Requests dial-backs from three peers and all configured ones, every ten minutes and on address changes. */
export class ReachabilityCheck {
  readonly #init: ReachabilityInit
  readonly #stop = new AbortController()
  /** reports by host, since keys are free */
  readonly #reports = new BoundedMap<string, DialBackReport>(MAX_REPORTS)
  /** external addresses by reporting host; kept beyond the reports, since LAN peers cannot observe them */
  readonly #seenBy = new BoundedMap<string, readonly string[]>(MAX_REPORTS)
  /** when a peer may be asked again */
  readonly #notBefore = new BoundedMap<string, number>(MAX_REMEMBERED)
  /** the addresses being tested */
  #claims: readonly string[] | undefined
  #last: boolean | 'unknown' = 'unknown'
  #hadFailedDial = false
  #asking = false
  #timer: NodeJS.Timeout | undefined

  constructor(init: ReachabilityInit) {
    this.#init = init
  }

  start(): void {
    this.#timer = setInterval(() => this.poll(), POLL_MS).unref()
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    clearInterval(this.#timer)
  }

  /** Requests a dial-back if a report is missing or stale. */
  poll(): void {
    if (this.#stop.signal.aborted || this.#asking) return
    const { clock, connections, isConfigured } = this.#init
    const own = this.#ownAddresses()
    if (own.join() !== this.#claims?.join()) {
      this.#claims = own
      this.#reports.clear()
      this.#notBefore.clear()
      this.#publish()
    }
    // The array's identity changes with the addresses, so stale responses can be dropped.
    const claims = this.#claims ?? own
    const now = clock.now()
    const fresh = [...this.#reports].flatMap(([host, { freshUntil }]) => (now < freshUntil ? host : []))
    if (claims.length === 0) return
    const due = connections().filter(
      connection =>
        !isRelayed(connection.remoteAddr) &&
        !fresh.includes(hostOrPeer(connection)) &&
        (this.#notBefore.get(connection.remotePeer.toString()) ?? 0) <= now
    )
    // Prefer configured peers, or three colluding peers could keep this node from using relays.
    const next =
      due.find(({ remotePeer }) => isConfigured(remotePeer.toString())) ??
      (fresh.length < MAX_REPORTS ? due[0] : undefined)
    if (next !== undefined) void this.#ask(next, claims)
  }

  /** Whether any peer failed to dial this node. Reported successes may be forged to keep it from using relays. */
  get hasFailedDial(): boolean {
    return this.#reports.values().some(({ results }) => isFailedDial(results))
  }

  view(): Omit<Reachability, 'relay'> {
    const addresses = this.#addresses()
    const times = [...this.#reports.values()].map(({ at }) => at)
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
      const { results } = await sendJsonRequest(connection, DIAL_BACK, { addresses: [...claims] }, this.#stop.signal)
      if (claims === this.#claims) {
        const plausible = plausibleResults(results, claims, this.#init.local)
        // A dial also fails when either machine is busy for a few seconds, so a failure is tested once more.
        const before = this.#reports.get(hostOrPeer(connection))?.results ?? []
        if (!isFailedDial(plausible) || isFailedDial(before)) wait = FRESH_MS
        const at = clock.now()
        this.#reports.set(hostOrPeer(connection), { by: peer, at, freshUntil: at + wait, results: plausible })
        const seen = plausible.flatMap(it =>
          it.outcome === 'DIALED' && isExternal(it.address, claims) ? it.address : []
        )
        if (seen.length > 0) this.#seenBy.set(hostOrPeer(connection), seen)
        this.#publish()
      }
    } catch (error) {
      log.debug({ peer, why: errorMessage(error) }, 'dial-back request failed')
    } finally {
      this.#asking = false
    }
    this.#notBefore.set(peer, clock.now() + wait)
  }

  #addresses(): AddressReach[] {
    const found = new Map<string, AddressReach>()
    for (const { by, results } of this.#reports.values()) {
      for (const { address, outcome } of results) {
        const before = found.get(address)?.dialable
        const dialable = outcome === 'DIALED' ? true : outcome === 'NOT_YOURS' ? 'unknown' : false
        // Success overrides failure, which overrides not tried.
        if (before === undefined || dialable === true || (before === 'unknown' && dialable === false))
          found.set(address, { address, dialable, by, reason: OUTCOMES[outcome] })
      }
    }
    return [...found.values()]
  }

  #dialable(addresses: readonly AddressReach[]): boolean | 'unknown' {
    if (addresses.some(({ dialable }) => dialable === true)) return true
    // A node without listen addresses is never dialable.
    return addresses.some(({ dialable }) => dialable === false) || this.#claims?.length === 0 ? false : 'unknown'
  }

  #publish(): void {
    const addresses = this.#addresses()
    const dialable = this.#dialable(addresses)
    const withDialable = (wanted: boolean): string[] =>
      addresses.flatMap(known => (known.dialable === wanted ? known.address : []))
    const failed = withDialable(false)
    for (const [host, seen] of [...this.#seenBy]) if (seen.every(it => failed.includes(it))) this.#seenBy.delete(host)
    const seen = [...this.#seenBy.values()].flat().filter(address => !failed.includes(address))
    this.#init.own.confirm([...new Set([...withDialable(true), ...seen])])
    this.#init.own.withdraw(failed)
    const { hasFailedDial } = this
    if (dialable === this.#last && hasFailedDial === this.#hadFailedDial) return
    const hasChanged = dialable !== this.#last
    this.#last = dialable
    this.#hadFailedDial = hasFailedDial
    if (hasChanged && dialable !== 'unknown')
      this.#init.log.info(
        { addresses: addresses.map(({ address }) => address).join(' ') },
        dialable ? 'this node can be dialled' : 'this node cannot be dialled: using outbound connections only'
      )
    this.#init.onChange(dialable)
  }
}

function isFailedDial(results: readonly DialBackResult[]): boolean {
  const tried = results.filter(({ outcome }) => outcome !== 'NOT_YOURS')
  return tried.length > 0 && tried.every(({ outcome }) => outcome !== 'DIALED')
}

/** Whether an address is public and not one of ours, such as a NAT's. */
function isExternal(address: string, claims: readonly string[]): boolean {
  return !claims.includes(address) && scopeOf(endpointOf(multiaddr(address))?.ip ?? '') === 'public'
}

/**
 * Keeps results for our claimed addresses, and for our ports on one other IP address (a forwarding router).
 * @param local accept loopback addresses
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
    if (found === undefined || multiaddrText(found) !== address || !ports.includes(found.port)) return false
    if (!local && scopeOf(found.ip) === 'loopback') return false
    seenAt ??= found.ip
    return found.ip === seenAt
  })
}
