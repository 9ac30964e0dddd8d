import { join } from 'node:path'
import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { readStateFile } from '../fs/read-file.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { errorMessage } from '../model/errors.ts'
import { tryParseJson } from '../util/json.ts'
import type { Logger } from '../util/logger.ts'
import { endpointOf, MAX_ADDRESS_CHARS, parsedAddress, peerOf, scopeOf, withPeer } from './addresses.ts'
import { advertisedAddresses } from './advertised.ts'
import { sendJsonRequest, serveJsonRequests } from './json-request.ts'
import type { NetworkNode } from './libp2p/node.ts'

// A coordinator tells its own workers where it can be reached, so that they find it after one of them has moved.

const FILE = 'coordinator-addresses.json'
const Addresses = Type.Array(Type.String({ maxLength: MAX_ADDRESS_CHARS }), { maxItems: 8 })
const Stored = Type.Object({ peer: Type.String(), addresses: Addresses })
const ADDRESS_UPDATE = {
  name: '/nightshift/addresses/1.0.0',
  request: Addresses,
  response: Type.Null(),
  requestBytes: 4096,
  responseBytes: 16,
  responseTimeoutMs: 10_000,
  maxStreams: 2
}

/** The coordinator's side. */
export class AddressAnnouncer {
  readonly #node: NetworkNode
  readonly #ownWorkers: () => readonly Connection[]
  readonly #told = new WeakMap<Connection, string>()
  readonly #stop = new AbortController()
  readonly #onChange = (): void => {
    for (const connection of this.#ownWorkers()) this.tell(connection)
  }

  constructor(node: NetworkNode, ownWorkers: () => readonly Connection[]) {
    this.#node = node
    this.#ownWorkers = ownWorkers
    node.addEventListener('self:peer:update', this.#onChange)
  }

  /** Sends the addresses if they are new to this worker. One on this machine needs none. */
  tell(connection: Connection): void {
    if (isLoopback(connection.remoteAddr)) return
    const addresses = [...advertisedAddresses(this.#node.services.own.all({ isSure: true }))]
    if (this.#told.get(connection) === addresses.join()) return
    this.#told.set(connection, addresses.join())
    // A peer that does not follow addresses refuses the stream.
    sendJsonRequest(connection, ADDRESS_UPDATE, addresses, this.#stop.signal).catch(() => undefined)
  }

  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
    this.#node.removeEventListener('self:peer:update', this.#onChange)
  }
}

interface FollowInit {
  readonly node: NetworkNode
  readonly dataDir: string
  /** whether a peer is an own coordinator that this worker dials */
  readonly isFollowed: (peer: string) => boolean
  readonly onUpdate: (peer: string, addresses: readonly Multiaddr[]) => void
  readonly log: Logger
}

/** The worker's side: passes updates on, and stores the last one for `readLearnedAddresses`. */
export async function followAddresses({ node, dataDir, isFollowed, onUpdate, log }: FollowInit): Promise<void> {
  let saved = Promise.resolve()
  await serveJsonRequests(node, ADDRESS_UPDATE, log, async (addresses, { remotePeer }) => {
    const peer = remotePeer.toString()
    if (!isFollowed(peer)) throw new Error('addresses are accepted from own coordinators only')
    onUpdate(peer, dialable(peer, addresses))
    saved = saved
      .then(async () => await replaceFile(join(dataDir, FILE), JSON.stringify({ peer, addresses })))
      .catch((error: unknown) => log.warn({ why: errorMessage(error) }, "the coordinator's addresses were not saved"))
    await saved
    return null
  })
}

/** The stored addresses, if they belong to one of the configured peers. A damaged file counts as none. */
export async function readLearnedAddresses(dataDir: string, configured: readonly Multiaddr[]): Promise<Multiaddr[]> {
  const stored = tryParseJson(await readStateFile(join(dataDir, FILE)).catch(() => ''))
  if (!Value.Check(Stored, stored) || !configured.some(address => peerOf(address) === stored.peer)) return []
  return dialable(stored.peer, stored.addresses)
}

function dialable(peer: string, addresses: readonly string[]): Multiaddr[] {
  const parsed = addresses.flatMap(text => parsedAddress(text) ?? [])
  const complete = parsed.filter(address => !isLoopback(address)).map(address => withPeer(address, peer))
  return complete.filter(address => peerOf(address) === peer)
}

function isLoopback(address: Multiaddr): boolean {
  return scopeOf(endpointOf(address)?.ip ?? '') === 'loopback'
}
