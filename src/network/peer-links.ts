import type { Connection } from '@libp2p/interface'
import { type ChannelFromTracker, type ChannelToTracker, TRACKER_PROTOCOL } from '../protocol/tracker.ts'
import type { PeerConnector } from '../protocol/transport.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { deadline } from '../util/deadline.ts'
import { endpointOf, isRelayed, multiaddrText, parseAddresses, parsedAddress, scopeOf, withPeer } from './addresses.ts'
import { connectionTo } from './blob-client.ts'
import { dialChannel, StreamChannel } from './command-stream.ts'
import { CONFIGURED_DIAL_PRIORITY } from './libp2p/dial-queue.ts'
import type { NetworkNode } from './libp2p/node.ts'
import type { DialPolicy } from './limits/dial-policy.ts'
import { scalePeerTimeout } from './peer-timeouts.ts'
import { toError } from './stream-io.ts'

const DIAL_TIMEOUT_MS = 4000
const MAX_DIALLED_ADDRESSES = 3
const MAX_PARTNERS = 64

export interface TrackerServer {
  readonly isOwn: (peer: string) => boolean
  /** @param ip where the worker connects from, unless it is relayed */
  readonly serve: (peer: string, channel: ChannelFromTracker, ip: string | undefined) => void
}

/** Accepts tracker streams from the coordinator's own workers. Nothing is read from other peers. */
export async function serveTracker(node: NetworkNode, server: TrackerServer): Promise<void> {
  await node.handle(
    TRACKER_PROTOCOL,
    (stream, { remotePeer, remoteAddr }) => {
      const peer = remotePeer.toString()
      if (!server.isOwn(peer)) return stream.abort(new Error('the tracker serves own workers only'))
      server.serve(peer, new StreamChannel(stream), isRelayed(remoteAddr) ? undefined : endpointOf(remoteAddr)?.ip)
    },
    { maxInboundStreams: 2, runOnLimitedConnection: true }
  )
}

/** A holder's addresses that a receiver should try. The one that reaches the coordinator is the most likely to work. */
export function rankAddresses(addresses: readonly string[], holderIp?: string, receiverIp?: string): string[] {
  const rank = (ip: string): number => (ip === holderIp ? 0 : { public: 1, private: 2, loopback: 3 }[scopeOf(ip)])
  return addresses
    .flatMap(text => parsedAddress(text) ?? [])
    .flatMap(address => endpointOf(address) ?? [])
    .filter(({ ip }) => scopeOf(ip) !== 'loopback' || holderIp === receiverIp)
    .sort((a, b) => rank(a.ip) - rank(b.ip))
    .slice(0, MAX_DIALLED_ADDRESSES)
    .map(multiaddrText)
}

/** A worker's connections to trackers, and to the workers that they name. */
export class PeerLinks implements PeerConnector {
  readonly #node: NetworkNode
  readonly #policy: DialPolicy
  readonly #withoutTracker = new WeakSet<Connection>()
  readonly #partners = new BoundedMap<string, true>(MAX_PARTNERS)
  readonly #dials = new Map<string, Promise<void>>()

  constructor(node: NetworkNode, policy: DialPolicy) {
    this.#node = node
    this.#policy = policy
  }

  /** Whether a tracker has recently paired this worker with the peer. */
  isPartner(peer: string): boolean {
    return this.#partners.has(peer)
  }

  async dialTracker(coordinator: string): Promise<ChannelToTracker | undefined> {
    const connection = connectionTo(this.#node, coordinator)
    if (this.#withoutTracker.has(connection)) return undefined
    const channel: ChannelToTracker | undefined = await dialChannel(connection, TRACKER_PROTOCOL)
    if (channel === undefined) this.#withoutTracker.add(connection)
    return channel
  }

  expect(peer: string): readonly string[] {
    this.#partners.set(peer, true)
    return this.#node.services.own.listening().map(String)
  }

  async connect(peer: string, addresses: readonly string[]): Promise<void> {
    this.#partners.set(peer, true)
    const dial = this.#dials.getOrInsertComputed(peer, () =>
      this.#dial(peer, addresses).finally(() => this.#dials.delete(peer))
    )
    await dial
  }

  /** One address at a time: libp2p would spend the whole timeout on the first that drops packets. */
  async #dial(peer: string, addresses: readonly string[]): Promise<void> {
    const isDirect = ({ remotePeer, remoteAddr, status }: Connection): boolean =>
      status === 'open' && remotePeer.toString() === peer && !isRelayed(remoteAddr)
    const isConnected = (): boolean => this.#node.getConnections().some(isDirect)
    let failure = new Error('it has no address')
    // the likeliest gets a second try: a busy worker times out handshakes, and a failure separates the pair
    for (const address of [...parseAddresses(addresses), ...parseAddresses(addresses.slice(0, 1))]) {
      if (isConnected()) return
      this.#policy.allowOwnWorker(address)
      const signal = deadline(scalePeerTimeout(DIAL_TIMEOUT_MS))
      const options = { signal, priority: CONFIGURED_DIAL_PRIORITY, force: true }
      await this.#node.dial(withPeer(address, peer), options).catch((error: unknown) => (failure = toError(error)))
    }
    if (!isConnected()) throw failure
  }
}
