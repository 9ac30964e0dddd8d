import type { Connection } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { multiaddr } from '@multiformats/multiaddr'
import { type Static, Type } from '@sinclair/typebox'
import { createLibp2p } from 'libp2p'
import { TokenBucket } from '../../util/limits/rate.ts'
import { deadline } from '../../util/deadline.ts'
import {
  multiaddrText,
  type DialAddress,
  endpointOf,
  hostNetwork,
  isRelayed,
  MAX_ADDRESS_CHARS,
  parsedAddress,
  scopeOf
} from '../addresses.ts'
import { HostRates } from '../limits/host-rates.ts'
import { boundedMuxer } from '../libp2p/muxer.ts'
import type { Protector } from '../libp2p/protector.ts'
import { encryption } from '../libp2p/negotiation-limits.ts'
import { serveJsonRequests } from '../json-request.ts'
import type { NetworkContext } from '../context.ts'

/** addresses in one request */
export const MAX_CLAIMS = 16
/** ports that are dialled for one request */
export const MAX_PORTS = 4
const MAX_CONCURRENT = 4

/** Dial-back outcomes, described for the requesting node. */
export const OUTCOMES = {
  DIALED: 'a new connection to it was answered by this node',
  CONNECTION_REFUSED:
    'the connection was refused: nothing listens there, or a router does not forward the port to this node',
  TIMED_OUT: 'nothing answered within 5 s: a firewall or a router drops new connections',
  NO_ROUTE: 'the peer has no route to it',
  WRONG_PEER: 'another peer answers there: a router forwards the port to another machine or program',
  NOT_YOURS: 'not tried: the peer sees this node at another IP address, behind a router or on another network',
  FAILED: 'the connection opened but closed during the handshake'
} as const
type Outcome = keyof typeof OUTCOMES

const Address = Type.String({ maxLength: MAX_ADDRESS_CHARS })

/** The request lists IP addresses with TCP ports, without a peer id. */
export const DIAL_BACK = {
  name: '/nightshift/dialback/1.0.0',
  request: Type.Object({ addresses: Type.Array(Address, { maxItems: MAX_CLAIMS }) }),
  response: Type.Object({
    results: Type.Array(
      Type.Object({
        address: Address,
        outcome: Type.Union(Object.keys(OUTCOMES).map(it => Type.Literal(it as Outcome)))
      }),
      { maxItems: MAX_CLAIMS + MAX_PORTS }
    )
  }),
  requestBytes: 8 * 1024,
  responseBytes: 8 * 1024,
  // Addresses are dialled in parallel, for at most 5 s.
  responseTimeoutMs: 15_000,
  maxStreams: 2
}

export type DialBackResult = Static<typeof DIAL_BACK.response>['results'][number]

type DialBackServerInit = NetworkContext<'node' | 'clock' | 'log' | 'local' | 'protector'>

/**
 * Dials peers back so that they can test their reachability. To prevent reflection attacks it is rate-limited and
 * dials only a few ports of the requester's own IP address.
 */
export class DialBackServer {
  readonly #init: DialBackServerInit
  readonly #stop = new AbortController()
  readonly #rate: DialBackRate
  #busy = 0

  constructor(init: DialBackServerInit) {
    this.#init = init
    this.#rate = new DialBackRate(init.clock.now())
  }

  async start(): Promise<void> {
    const { node, log } = this.#init
    await serveJsonRequests(node, DIAL_BACK, log, async ({ addresses }, connection) => ({
      results: await this.#dial(addresses, connection)
    }))
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
  }

  async #dial(claims: readonly string[], { remoteAddr, remotePeer }: Connection): Promise<DialBackResult[]> {
    const { local, protector, clock } = this.#init
    const from = isRelayed(remoteAddr) ? undefined : endpointOf(remoteAddr)
    if (from === undefined) throw new Error('a relayed request has no address to dial')
    const { ip } = from
    if (this.#busy >= MAX_CONCURRENT || !this.#rate.admits(local ? undefined : ip, clock.now()))
      throw new Error('dial-back rate limit exceeded')
    // A loopback request may come through a proxy or tunnel, and must not be able to scan local ports.
    const { dials, refused } = planDials(claims, ip, local || scopeOf(ip) !== 'loopback' ? MAX_PORTS : 0)
    this.#busy++
    try {
      const peer = remotePeer.toString()
      const dialed = await Promise.all(
        dials.map(async address => ({ address, outcome: await probe(address, peer, protector, this.#stop.signal) }))
      )
      return [...dialed, ...refused]
    } finally {
      this.#busy--
    }
  }
}

/**
 * Plans dials to at most `maxPorts` claimed ports on the caller's observed IP address. The claimed IP is ignored,
 * since a peer behind NAT does not know its public one. Other addresses are refused.
 */
export function planDials(
  claims: readonly string[],
  ip: string,
  maxPorts: number = MAX_PORTS
): { readonly dials: readonly string[]; readonly refused: readonly DialBackResult[] } {
  const endpoints = claims.map(claim => ({ claim, endpoint: claimedEndpoint(claim) }))
  const ports = [...new Set(endpoints.flatMap(({ endpoint }) => endpoint?.port ?? []))].slice(0, maxPorts)
  const dials = ports.map(port => multiaddrText({ ip, port }))
  return {
    dials,
    refused: endpoints.flatMap(({ claim, endpoint }) =>
      endpoint !== undefined && dials.includes(multiaddrText(endpoint))
        ? []
        : [{ address: claim, outcome: 'NOT_YOURS' as const }]
    )
  }
}

function claimedEndpoint(claim: string): DialAddress | undefined {
  const address = parsedAddress(claim)
  return address === undefined || isRelayed(address) ? undefined : endpointOf(address)
}

/** Request rate and burst, in total and per host. */
const RATE = { all: [1, 8], perHost: { perSecond: 1 / 20, burst: 4 } } as const

/** Rate-limits dial-backs. A host over its own limit does not consume the shared one. */
export class DialBackRate {
  readonly #all: TokenBucket
  readonly #perHost = new HostRates(RATE.perHost)

  constructor(now: number) {
    this.#all = new TokenBucket(...RATE.all, now)
  }

  /** Whether to serve a request. Rejections cost no tokens. Without an IP address only the shared limit applies. */
  admits(ip: string | undefined, now: number): boolean {
    const own = ip === undefined ? undefined : this.#perHost.of(hostNetwork(ip), now)
    if (own?.tryTake(now) === false) return false
    if (this.#all.tryTake(now)) return true
    own?.refund()
    return false
  }
}

const PROBE_TIMEOUT_MS = 5_000

/**
 * Checks that the peer responds at an address. Uses a throwaway node and key, so that no existing connection is reused
 * and none is left behind.
 */
async function probe(
  address: string,
  peer: string,
  protector: Protector | undefined,
  signal: AbortSignal
): Promise<Outcome> {
  const prober = await createLibp2p({
    transports: [tcp()],
    ...encryption(protector),
    streamMuxers: [boundedMuxer()],
    connectionMonitor: { enabled: false }
  })
  const timeout = deadline(PROBE_TIMEOUT_MS, signal)
  try {
    // Dial without a peer id, because libp2p has no distinct error for a mismatch.
    const { remotePeer } = await prober.dial(multiaddr(address), { signal: timeout })
    return remotePeer.toString() === peer ? 'DIALED' : 'WRONG_PEER'
  } catch (error) {
    return outcomeOf(error, timeout.aborted)
  } finally {
    await prober.stop()
  }
}

function outcomeOf(error: unknown, timeout: boolean): Outcome {
  const { code, name, errors, cause } = error as { code?: string; name?: string; errors?: unknown[]; cause?: unknown }
  if (code === 'ECONNREFUSED') return 'CONNECTION_REFUSED'
  if (code === 'EHOSTUNREACH' || code === 'ENETUNREACH') return 'NO_ROUTE'
  const inner = errors?.[0] ?? cause
  if (inner !== undefined && inner !== null) return outcomeOf(inner, timeout)
  return timeout || code === 'ETIMEDOUT' || name === 'TimeoutError' || name === 'AbortError' ? 'TIMED_OUT' : 'FAILED'
}
