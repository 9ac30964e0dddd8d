import type { Libp2p, Peer, PeerData, PeerId, PeerStore } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { MemoryDatastore } from 'datastore-core'
import type { Key, Pair, Query } from 'interface-datastore'

// Limits for libp2p's peer store, which untrusted peers can fill with claims about themselves and others.

/** Addresses and protocols accepted per update. */
const MAX_ADDRESSES = 32
const MAX_PROTOCOLS = 64
/** Addresses stored per peer. Each DHT request reparses those of dozens of peers. */
const MAX_STORED_ADDRESSES = 2 * MAX_ADDRESSES

/** Caps a peer's addresses, which libp2p deduplicates in quadratic time. */
export function limitPeerAddresses(store: PeerStore): void {
  for (const name of ['save', 'patch', 'merge'] as const) {
    const change = store[name].bind(store)
    store[name] = async (peer, data, options) => await change(peer, truncatePeerData(data), options)
  }
  const merge = store.merge.bind(store)
  store.merge = async (peer, data, options) => {
    const { multiaddrs } = data
    const merged = await merge(peer, data, options).catch((error: unknown) => {
      if (!(error instanceof RecordTooLong)) throw error
    })
    if (merged !== undefined && (multiaddrs === undefined || merged.addresses.length <= MAX_STORED_ADDRESSES))
      return merged
    // Anyone can add addresses for a peer, so on overflow the newest replace the rest.
    const patched = await store.patch(peer, { multiaddrs: multiaddrs ?? [] }, options)
    // Retry now that there is space: libp2p aborts a stream whose protocol it cannot record.
    return multiaddrs === undefined ? await merge(peer, data, options) : patched
  }
}

const PROTOCOL_UPDATE_INTERVAL_MS = 60_000

/**
 * libp2p rewrites the whole peer record for each new stream until it has noted that protocol for the connection, which
 * an attacker can make far more expensive than the streams are charged. Identify reports protocols anyway.
 */
export function throttleProtocolUpdates(store: PeerStore, self: PeerId): void {
  // Each connection has its own PeerId object.
  const notedAt = new WeakMap<PeerId, number>()
  const merge = store.merge.bind(store)
  store.merge = async (peer, data, options) => {
    if (Object.keys(data).join() === 'protocols' && !peer.equals(self)) {
      const now = performance.now()
      // libp2p ignores the return value.
      if (now - (notedAt.get(peer) ?? -Infinity) < PROTOCOL_UPDATE_INTERVAL_MS) return { id: peer } as Peer
      notedAt.set(peer, now)
    }
    return await merge(peer, data, options)
  }
}

const RENEW_EVERY_MS = 15 * 60_000

/**
 * libp2p expires an address an hour after first seeing it, even for a connected peer, so the DHT would lose its
 * coordinators. This refreshes the TTL on identify and while connected.
 */
export function renewAddresses(node: Libp2p): void {
  const store = node.peerStore
  const patch = store.patch.bind(store)
  store.patch = async (peer, data, options) => {
    if (data.addresses === undefined) return await patch(peer, data, options)
    // Queue both for the record lock together, so that no reader sees the empty list.
    const [, renewed] = await Promise.all([patch(peer, { addresses: [] }, options), patch(peer, data, options)])
    return renewed
  }
  const renew = async (peer: PeerId): Promise<void> => {
    await store.patch(peer, { addresses: (await store.get(peer)).addresses })
  }
  node.addEventListener('start', () => {
    // Fails harmlessly for an evicted record.
    const timer = setInterval(() => void Promise.allSettled(node.getPeers().map(renew)), RENEW_EVERY_MS).unref()
    node.addEventListener('stop', () => clearInterval(timer), { once: true })
  })
}

function truncatePeerData({ multiaddrs, addresses, protocols, ...rest }: PeerData): PeerData {
  return {
    ...rest,
    ...(protocols === undefined ? {} : { protocols: protocols.slice(0, MAX_PROTOCOLS).filter(isPlainName) }),
    ...(multiaddrs === undefined ? {} : { multiaddrs: multiaddrs.slice(0, MAX_ADDRESSES).filter(isStorable) }),
    ...(addresses === undefined
      ? {}
      : { addresses: addresses.slice(0, MAX_ADDRESSES).filter(it => isStorable(it.multiaddr)) })
  }
}

/** libp2p sorts protocols by locale; comparing two long strings of combining marks takes 100 ms. */
function isPlainName(protocol: string): boolean {
  return /^[!-~]{1,128}$/.test(protocol)
}

/** Host, port and peer id, optionally through a relay. */
const DIALABLE = /^\/(ip[46]|dns\w*)\/[\w.:-]{1,253}(\/tcp\/\d+)?(\/p2p\/\w{1,64})?(\/p2p-circuit(\/p2p\/\w{1,64})?)?$/

/** Other addresses are unusable and may have 100 components, reparsed on each request. */
function isStorable(address: Multiaddr): boolean {
  // libp2p reparses the text form, and throws if a value contains slashes.
  return DIALABLE.test(address.toString()) && !address.getComponents().some(({ value = '' }) => value.includes('/'))
}

export function recordKeyOf(peer: PeerId): string {
  return `/peers/${peer.toCID().toString()}`
}

/** Exempts connected peers from eviction. libp2p rarely rewrites their records, so they would be the first to go. */
export function pinConnectedPeers(node: Libp2p, { pinned }: BoundedDatastore): void {
  node.addEventListener('peer:connect', ({ detail }) => pinned.add(recordKeyOf(detail)))
  node.addEventListener('peer:disconnect', ({ detail }) => pinned.delete(recordKeyOf(detail)))
}

class RecordTooLong extends Error {}

/** Maximum size of an untrusted record. */
const RECORD_BYTES = 16 * 1024

/** An in-memory store that evicts the least recently written record. */
export class BoundedDatastore extends MemoryDatastore {
  /** keys that count towards the maximum but are not evicted; there must be fewer than that */
  readonly pinned = new Set<string>()
  readonly #max: number
  readonly #own: string | undefined
  readonly #order = new Map<string, Key>()

  /** @param own the key of this node's record, which is never evicted */
  constructor(max: number, own?: string) {
    super()
    this.#max = max
    this.#own = own
  }

  override put(...args: Parameters<MemoryDatastore['put']>): ReturnType<MemoryDatastore['put']> {
    const [key, value] = args
    if (key.toString() !== this.#own && value.length > RECORD_BYTES)
      throw new RecordTooLong(`a record of ${value.length} bytes is over the limit`)
    this.#order.delete(key.toString())
    this.#order.set(key.toString(), key)
    const capacity = this.#max + (this.#order.has(this.#own ?? '') ? 1 : 0)
    for (const [text, oldest] of this.#order) {
      if (this.#order.size <= capacity) break
      if (text !== this.#own && !this.pinned.has(text)) void this.delete(oldest)
    }
    return super.put(...args)
  }

  /** The base implementation constructs a Key for every record, costing milliseconds per untrusted request. */
  override *_all({ prefix = '' }: Query): Generator<Pair> {
    for (const [text, key] of this.#order)
      if (text.startsWith(prefix)) yield { key, value: super.get(key) as Uint8Array }
  }

  override delete(...args: Parameters<MemoryDatastore['delete']>): ReturnType<MemoryDatastore['delete']> {
    this.#order.delete(args[0].toString())
    return super.delete(...args)
  }
}
