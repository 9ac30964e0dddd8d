import type { Connection, IdentifyResult, Libp2p, PeerId, PeerInfo } from '@libp2p/interface'
import { peerIdFromPublicKey } from '@libp2p/peer-id'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import type { Multiaddr } from '@multiformats/multiaddr'
import { Type } from '@sinclair/typebox'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { endpointOf, isRelayed, scopeOf } from '../addresses.ts'
import { isDhtParticipant } from '../libp2p/identify.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'
import { serveJsonRequests, sendJsonRequest } from '../json-request.ts'
import type { NetworkContext } from '../context.ts'

/** peers in one list */
const MAX_PEERS = 16
const RECORD_BYTES = 2048
/** in base64 */
const RECORD_CHARS = Math.ceil(RECORD_BYTES / 3) * 4

/** The response lists a peer's connected coordinators as self-signed libp2p peer record envelopes in base64. */
export const PEER_EXCHANGE = {
  name: '/nightshift/peers/1.0.0',
  request: Type.Object({}),
  response: Type.Object({ records: Type.Array(Type.String({ maxLength: RECORD_CHARS }), { maxItems: MAX_PEERS }) }),
  requestBytes: 16,
  responseBytes: MAX_PEERS * (RECORD_CHARS + 8),
  responseTimeoutMs: 5_000,
  maxStreams: 2
}

/** Minimum intervals between responses to a peer, and between requests to it. */
const SERVE_INTERVAL_MS = 10_000
const ASK_EVERY_MS = 10 * 60_000
const ASK_AGAIN_MS = 15_000
const REMEMBERED = 1024
/** Lists fetched per host. Each can cost 300 ms and point to another of the host's keys. */
const LIST_RATE = LIMITS.peerListRate

interface PeerExchangeInit extends NetworkContext<'node' | 'clock' | 'log' | 'policy'> {
  /** ids of the coordinators this node is connected to */
  readonly coordinators: () => readonly string[]
  readonly onFound: (peer: PeerInfo) => void
}

/**
 * Exchanges known coordinators with peers. Addresses come in self-signed records; the role is confirmed only on
 * connecting.
 */
export class PeerExchange {
  readonly #init: PeerExchangeInit
  readonly #stop = new AbortController()
  /** when each peer was last served, and last queried */
  readonly #servedAt = new BoundedMap<string, number>(REMEMBERED)
  readonly #requestedAt = new BoundedMap<string, number>(REMEMBERED)
  readonly #lists = new HostRates(LIST_RATE)
  /** Cached: reading a record takes milliseconds, and a host can query with ten new keys per second. */
  readonly #signed = new WeakMap<Connection, Promise<string | undefined>>()
  readonly #onIdentify = ({ detail }: CustomEvent<IdentifyResult>): void => {
    for (const connection of this.#init.node.getConnections(detail.peerId)) this.#signed.delete(connection)
  }

  constructor(init: PeerExchangeInit) {
    this.#init = init
  }

  async start(): Promise<void> {
    const { node, clock, log } = this.#init
    node.addEventListener('peer:identify', this.#onIdentify)
    await serveJsonRequests(node, PEER_EXCHANGE, log, async (_, { remotePeer }) => {
      const peer = remotePeer.toString()
      if (!tryStartInterval(this.#servedAt, peer, clock.now(), SERVE_INTERVAL_MS))
        throw new Error('peer list requested too often')
      return { records: await this.#records(peer) }
    })
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    this.#init.node.removeEventListener('peer:identify', this.#onIdentify)
  }

  /**
   * Requests a peer's coordinators, at most every ten minutes and within its host's rate limit. Never rejects.
   * @param missed a coordinator was lost, which shortens the interval to 15 s
   */
  async ask(connection: Connection, { missed = false } = {}): Promise<void> {
    const { clock, log, onFound, policy } = this.#init
    const peer = connection.remotePeer.toString()
    if (this.#stop.signal.aborted) return
    if (!tryStartInterval(this.#requestedAt, peer, clock.now(), missed ? ASK_AGAIN_MS : ASK_EVERY_MS)) return
    const now = performance.now()
    if (!this.#lists.of(hostAt(connection.remoteAddr), now).tryTake(now)) return void this.#requestedAt.delete(peer)
    try {
      const { records } = await sendJsonRequest(connection, PEER_EXCHANGE, {}, this.#stop.signal)
      for (const { id, multiaddrs } of await readPeers(records)) {
        if (id.equals(this.#init.node.peerId)) continue
        for (const address of multiaddrs) if (isOnSameLan(connection, address)) policy.allowAnnounced(address)
        const dialable = policy.selectDialable(multiaddrs)
        if (dialable.length > 0) onFound({ id, multiaddrs: dialable })
      }
    } catch (error) {
      log.debug({ peer, why: errorMessage(error) }, 'peer exchange failed')
    }
  }

  /** The signed peer records of connected coordinators, as received through identify. */
  async #records(exceptPeer: string): Promise<string[]> {
    const { node, coordinators } = this.#init
    const wanted = coordinators().filter(id => id !== exceptPeer)
    const connected = new Map(node.getConnections().map(connection => [connection.remotePeer.toString(), connection]))
    const records: string[] = []
    for (const connection of wanted.flatMap(text => connected.get(text) ?? [])) {
      const signed = this.#signed.getOrInsertComputed(connection, () => signedRecordOf(node, connection.remotePeer))
      const record = await signed
      if (record !== undefined) records.push(record)
      if (records.length === MAX_PEERS) break
    }
    return records
  }
}

async function signedRecordOf({ peerStore }: Libp2p, peer: PeerId): Promise<string | undefined> {
  // The record may have been evicted.
  const known = await peerStore.get(peer).catch(() => undefined)
  const record = known !== undefined && isDhtParticipant(known) ? known.peerRecordEnvelope : undefined
  return record === undefined || record.length > RECORD_BYTES ? undefined : Buffer.from(record).toString('base64')
}

/** Decodes peer records, dropping those with an invalid signature. */
export async function readPeers(records: readonly string[]): Promise<PeerInfo[]> {
  const read = await Promise.allSettled(
    records.map(async record => {
      const envelope = await RecordEnvelope.openAndCertify(Buffer.from(record, 'base64'), PeerRecord.DOMAIN)
      const { peerId, multiaddrs } = PeerRecord.createFromProtobuf(envelope.payload)
      if (!peerIdFromPublicKey(envelope.publicKey).equals(peerId)) throw new Error('another peer has signed it')
      return { id: peerId, multiaddrs }
    })
  )
  return read.flatMap(result => (result.status === 'fulfilled' ? [result.value] : []))
}

/** Whether an address is in the same private /24 as the peer that reported it. */
function isOnSameLan({ remoteAddr: reporter, direction }: Connection, address: Multiaddr): boolean {
  // A relayed or inbound (possibly proxied) peer could be anywhere.
  if (isRelayed(reporter) || direction === 'inbound') return false
  const [from, to] = [endpointOf(reporter), endpointOf(address)]
  if (from === undefined || to === undefined || scopeOf(from.ip) !== 'private' || scopeOf(to.ip) !== 'private')
    return false
  const network = (ip: string): string | undefined => /^(\d+\.\d+\.\d+)\.\d+$/.exec(ip)?.[1]
  return network(from.ip) !== undefined && network(from.ip) === network(to.ip)
}

function tryStartInterval(times: Map<string, number>, peer: string, now: number, everyMs: number): boolean {
  const last = times.get(peer)
  if (last !== undefined && now - last < everyMs) return false
  times.set(peer, now)
  return true
}
