import type { PeerId } from '@libp2p/interface'
import { peerIdFromPublicKey } from '@libp2p/peer-id'
import { LengthPrefixedDecoder } from '@libp2p/utils'
import { CODE_IP4, CODE_P2P, CODE_TCP, type ProtocolCodec, registry, V } from '@multiformats/multiaddr'
import type { Uint8ArrayList } from 'uint8arraylist'
// the packages do not export these files
import { HopMessage, StopMessage } from '../../../node_modules/@libp2p/circuit-relay-v2/dist/src/pb/index.js'
import { KeyType, PublicKey } from '../../../node_modules/@libp2p/crypto/dist/src/keys/keys.js'
import { Identify } from '../../../node_modules/@libp2p/identify/dist/src/pb/message.js'
import { Message as DhtMessage } from '../../../node_modules/@libp2p/kad-dht/dist/src/message/dht.js'
import { PeerFault } from '../peer-faults.ts'

// libp2p takes ids and addresses of any length from strangers, and turning them into text takes time by the square of
// that: four seconds for 32 KB, in which nothing else runs. Importing this file bounds them for the whole process.

/** The id of a key has 39 at most. */
const ID_BYTES = 64
/** Any other part of an address, such as the name of a host. */
const PART_BYTES = 255

/**
 * False for all but the one id that a key has. To be asked before one that a stranger named is looked up or dialled: by
 * a hash, or a key that is written in another way, they could have a good connection replaced by one that they pass on.
 */
export function isOfKey(peer: PeerId): boolean {
  return peer.type === 'Ed25519' && peer.equals(peerIdFromPublicKey(peer.publicKey))
}

/** libp2p's class has this property, its type does not. */
const { protocolsByCode } = registry as unknown as { readonly protocolsByCode: ReadonlyMap<number, ProtocolCodec> }

for (const codec of protocolsByCode.values()) {
  const { code, size = 0 } = codec
  if (size === 0) continue
  // libp2p reads a port that is cut off from what follows it in memory, and throws where nothing does
  const [least, most] = size === V ? [0, code === CODE_P2P ? ID_BYTES : PART_BYTES] : [size / 8, size / 8]
  const bytesToValue = codec.bytesToValue?.bind(codec) ?? ((bytes: Uint8Array) => Buffer.from(bytes).toString())
  codec.bytesToValue = bytes => {
    if (bytes.length < least || bytes.length > most)
      throw new PeerFault('MESSAGE_INVALID', `a part of an address has ${bytes.length} bytes`)
    return bytesToValue(bytes)
  }
}

/** Has each message of a kind looked at before libp2p does. */
function whenDecoded<T>(kind: { readonly decode: (...about: never[]) => T }, look: (message: T) => void): void {
  const { decode } = kind
  Object.assign(kind, {
    decode: (...about: never[]) => {
      const message = decode(...about)
      look(message)
      return message
    }
  })
}

// All keys of strangers pass here: those in handshakes, ids and records. libp2p's reader of keys for RSA can be sent
// far beyond the end of one, so that thirty bytes take gigabytes and stop a node for long. Nodes use only Ed25519.
whenDecoded(PublicKey, ({ Type }) => {
  if (Type !== KeyType.Ed25519) throw new PeerFault('IDENTITY_UNSUPPORTED', 'the key of a peer is no Ed25519 key')
})

// libp2p reads every address in these messages, also those that it has no use for: a quarter of a second for one with
// thousands, which a host can send on each of its connections. A node says its own in a signed record as well.

/** Room for a hundred addresses. */
const SIGNED_RECORD_BYTES = 4096
/** Of where a peer sees this node, only `/ip4/…/tcp/…` is of use. */
const IP4_TCP_BYTES = 8

whenDecoded(Identify, said => {
  said.listenAddrs = []
  const seen = said.observedAddr
  if (seen?.[0] === CODE_IP4 && seen[5] === CODE_TCP && seen.length >= IP4_TCP_BYTES)
    said.observedAddr = seen.slice(0, IP4_TCP_BYTES)
  else delete said.observedAddr
  if ((said.signedPeerRecord?.length ?? 0) > SIGNED_RECORD_BYTES) delete said.signedPeerRecord
})
whenDecoded(HopMessage, ({ peer }) => peer?.addrs.splice(0))
whenDecoded(StopMessage, ({ peer }) => peer?.addrs.splice(0))

/** More than any that a node keeps and passes on. One with a hundred thousand parts takes most of a second. */
const ADDRESS_BYTES = 512

whenDecoded(DhtMessage, ({ closer, providers }) => {
  if ([...closer, ...providers].some(({ multiaddrs }) => multiaddrs.some(({ length }) => length > ADDRESS_BYTES)))
    throw new PeerFault('MESSAGE_INVALID', `an address is over the limit of ${ADDRESS_BYTES} bytes`)
})

// libp2p reads an id that is no key as a URL, before anybody can look at it. A host with letters of other scripts takes
// time by the square of its length, too: a second for 64 KB.

/** A name in the DNS has 253 at most. */
const HOST_CHARS = 512
/** The host, with its port, in the kinds of URL whose hosts are read that way. A file has no user before it. */
const HOST = /^[\0- ]*(?:file:[/\\]*|(?:(?:https?|wss?|ftp):|[/\\]{2})[/\\]*(?:[^/\\?#]*@)?)([^/\\?#]*)/i

function hasLongHost(url: unknown): boolean {
  if (typeof url !== 'string' || url.length <= HOST_CHARS) return false
  return (HOST.exec(url.replaceAll(/[\t\n\r]/g, ''))?.[1] ?? '').length > HOST_CHARS
}

// that of Node 20 also misreads letters like "é" after some thousand calls, and says yes to some that then throw
URL.canParse = (url, base) => {
  try {
    return new URL(url, base).href !== ''
  } catch {
    return false
  }
}
globalThis.URL = new Proxy(URL, {
  construct: (target, args: unknown[], made) => {
    if (hasLongHost(args[0])) throw new TypeError(`Invalid URL: its host has more than ${HOST_CHARS} characters`)
    return Reflect.construct(target, args, made) as URL
  }
})

/** A list may have so many pieces, and one more for each `PIECE_BYTES` in it. */
const FREE_PIECES = 128
/** What a piece takes beside its bytes. */
const PIECE_BYTES = 256
const JOINING = new WeakSet<Uint8ArrayList>()

/**
 * Has all lists of the class of this one copy their pieces together when those are many and short. libp2p gathers what
 * comes in such lists: a single frame that is sent byte by byte would take a gigabyte.
 * @param list its packages have classes of their own, which only their lists lead to
 */
export function keepFewPieces(list: Uint8ArrayList): void {
  const all = Object.getPrototypeOf(list) as Uint8ArrayList
  if (JOINING.has(all)) return
  JOINING.add(all)
  const { appendAll } = all as { readonly appendAll: (this: Uint8ArrayList, ...about: unknown[]) => void }
  all.appendAll = function (this: Uint8ArrayList, added) {
    appendAll.call(this, added)
    // the class has this property, its type does not
    const pieces = this as unknown as { bufs: Uint8Array[] }
    if (pieces.bufs.length > FREE_PIECES + this.length / PIECE_BYTES) pieces.bufs = [this.slice()]
  }
}

/** libp2p's class has these properties, its type does not. Only encrypted connections use it. */
interface Packets {
  encodingLength: (packetBytes: number) => number
  decode: (this: Packets, data: unknown) => unknown
}

/** The length before a packet has two bytes. This is asked for each one. */
function lengthBytes(packetBytes: number): number {
  if (packetBytes === 0) throw new PeerFault('FRAME_MALFORMED', 'the peer sends a packet without bytes')
  return 2
}

// libp2p skips empty packets before anybody can count them: a megabyte of zeros takes it a third of a second
const packets = LengthPrefixedDecoder.prototype as unknown as Packets
const { decode } = packets
packets.decode = function (data) {
  this.encodingLength = lengthBytes
  return decode.call(this, data)
}
