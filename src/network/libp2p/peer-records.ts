import type { Libp2p, Peer, PeerData, PeerId, PeerStore } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { MemoryDatastore } from 'datastore-core'
import type { Key, Pair, Query } from 'interface-datastore'

// Bounds for what libp2p remembers of peers: strangers say any number of things about themselves and others.

/** Addresses, and names of protocols, taken from one message about a peer. */
const MOST_ADDRESSES = 32
const MOST_PROTOCOLS = 64
/** Addresses kept of one peer. A question to the DHT has those of dozens of peers read again. */
const KEPT_ADDRESSES = 2 * MOST_ADDRESSES

/** Bounds what libp2p does with the addresses of a peer: it compares each new one with all that it knows. */
export function keepFewAddresses(store: PeerStore): void {
  for (const name of ['save', 'patch', 'merge'] as const) {
    const change = store[name].bind(store)
    store[name] = async (peer, data, options) => await change(peer, withFewAddresses(data), options)
  }
  const merge = store.merge.bind(store)
  store.merge = async (peer, data, options) => {
    const { multiaddrs } = data
    const merged = await merge(peer, data, options).catch((error: unknown) => {
      if (!(error instanceof RecordTooLong)) throw error
    })
    if (merged !== undefined && (multiaddrs === undefined || merged.addresses.length <= KEPT_ADDRESSES)) return merged
    // strangers say where others are: the latest addresses replace what they have piled up
    const patched = await store.patch(peer, { multiaddrs: multiaddrs ?? [] }, options)
    // those must not leave the rest without room: libp2p ends a stream whose protocol it cannot note
    return multiaddrs === undefined ? await merge(peer, data, options) : patched
  }
}

const NOTE_EVERY_MS = 60_000

/**
 * libp2p notes the protocol of each new stream, and for that reads and writes all addresses of the peer: a stranger can
 * make that take many times what a stream counts. Peers say themselves what they can do, so now and then is enough to
 * keep their records.
 */
export function noteStreamsSeldom(store: PeerStore, self: PeerId): void {
  // each connection has an object of its own for its peer
  const notedAt = new WeakMap<PeerId, number>()
  const merge = store.merge.bind(store)
  store.merge = async (peer, data, options) => {
    if (Object.keys(data).join() === 'protocols' && !peer.equals(self)) {
      const now = performance.now()
      // libp2p does not look at the answer
      if (now - (notedAt.get(peer) ?? -Infinity) < NOTE_EVERY_MS) return { id: peer } as Peer
      notedAt.set(peer, now)
    }
    return await merge(peer, data, options)
  }
}

const RENEW_EVERY_MS = 15 * 60_000

/**
 * libp2p forgets an address an hour after it first saw it, even of a peer that is still there: the directory would lose
 * its coordinators. Here the hour begins again whenever a peer identifies itself, and while it is connected.
 */
export function renewAddresses(node: Libp2p): void {
  const store = node.peerStore
  const patch = store.patch.bind(store)
  store.patch = async (peer, data, options) => {
    if (data.addresses === undefined) return await patch(peer, data, options)
    // both queue for the record's lock at once, so that no reader comes between them
    const [, renewed] = await Promise.all([patch(peer, { addresses: [] }, options), patch(peer, data, options)])
    return renewed
  }
  const renew = async (peer: PeerId): Promise<void> => {
    await store.patch(peer, { addresses: (await store.get(peer)).addresses })
  }
  node.addEventListener('start', () => {
    // it fails where the record has made room for others, and then has nothing to renew
    const timer = setInterval(() => void Promise.allSettled(node.getPeers().map(renew)), RENEW_EVERY_MS).unref()
    node.addEventListener('stop', () => clearInterval(timer), { once: true })
  })
}

function withFewAddresses({ multiaddrs, addresses, protocols, ...rest }: PeerData): PeerData {
  return {
    ...rest,
    ...(protocols === undefined ? {} : { protocols: protocols.slice(0, MOST_PROTOCOLS).filter(isPlainName) }),
    ...(multiaddrs === undefined ? {} : { multiaddrs: multiaddrs.slice(0, MOST_ADDRESSES).filter(isKept) }),
    ...(addresses === undefined
      ? {}
      : { addresses: addresses.slice(0, MOST_ADDRESSES).filter(it => isKept(it.multiaddr)) })
  }
}

/** libp2p sorts names by the rules of a language. Two long ones of combining marks take a tenth of a second. */
function isPlainName(protocol: string): boolean {
  return /^[!-~]{1,128}$/.test(protocol)
}

/** A host, its port, and a peer there that may be a relay. */
const DIALABLE = /^\/(ip[46]|dns\w*)\/[\w.:-]{1,253}(\/tcp\/\d+)?(\/p2p\/\w{1,64})?(\/p2p-circuit(\/p2p\/\w{1,64})?)?$/

/** Others are of no use here, and can have a hundred parts that are read again with each question. */
function isKept(address: Multiaddr): boolean {
  // libp2p reads the text of an address again, where a name with slashes becomes parts that make it throw
  return DIALABLE.test(address.toString()) && !address.getComponents().some(({ value = '' }) => value.includes('/'))
}

class RecordTooLong extends Error {}

/** Longest record about a stranger, or from one. */
const RECORD_BYTES = 16 * 1024

/** The latest records about strangers, or from them, in memory. */
export class BoundedDatastore extends MemoryDatastore {
  readonly #max: number
  readonly #own: string | undefined
  readonly #order = new Map<string, Key>()

  /** @param own the key of this node's own record, which stays */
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
    const most = this.#max + (this.#order.has(this.#own ?? '') ? 1 : 0)
    for (const [text, oldest] of this.#order) {
      if (this.#order.size <= most) break
      if (text !== this.#own) void this.delete(oldest)
    }
    return super.put(...args)
  }

  /** The library's own way takes milliseconds for each question of a stranger: it makes a key of every record. */
  override *_all({ prefix = '' }: Query): Generator<Pair> {
    for (const [text, key] of this.#order)
      if (text.startsWith(prefix)) yield { key, value: super.get(key) as Uint8Array }
  }

  override delete(...args: Parameters<MemoryDatastore['delete']>): ReturnType<MemoryDatastore['delete']> {
    this.#order.delete(args[0].toString())
    return super.delete(...args)
  }
}
