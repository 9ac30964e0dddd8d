import type { PeerId } from '@libp2p/interface'
import { peerIdFromPublicKey } from '@libp2p/peer-id'
import { LengthPrefixedDecoder } from '@libp2p/utils'
import { CODE_IP4, CODE_P2P, CODE_TCP, type ProtocolCodec, registry, V } from '@multiformats/multiaddr'
import type { Uint8ArrayList } from 'uint8arraylist'
// the packages do not export these files
import { Buffer } from '#buffer'
import { HopMessage, StopMessage } from '../../../node_modules/@libp2p/circuit-relay-v2/dist/src/pb/index.js'
import { KeyType, PublicKey } from '../../../node_modules/@libp2p/crypto/dist/src/keys/keys.js'
import { Identify } from '../../../node_modules/@libp2p/identify/dist/src/pb/message.js'
import { Message as DhtMessage } from '../../../node_modules/@libp2p/kad-dht/dist/src/message/dht.js'
import { PeerFault } from '../peer-faults.ts'
import { orUndefined } from '../../util/fallible.ts'

// libp2p accepts ids and addresses of any length and stringifies them in quadratic time: 32 KB blocks the event loop
// for 4 s. Importing this module installs process-wide limits.

/** A key's peer id has at most 39 bytes. */
const MAX_ID_BYTES = 64
/** Limit for other address components, such as a host name. */
const MAX_COMPONENT_BYTES = 255

/**
 * Whether this is the canonical id of an Ed25519 key. Check before looking up or dialling an untrusted id: with a
 * hashed or re-encoded alias, an attacker could replace a good connection with one that they proxy.
 */
export function isCanonicalPeerId(peer: PeerId): boolean {
  return peer.type === 'Ed25519' && peer.equals(peerIdFromPublicKey(peer.publicKey))
}

/** A libp2p internal missing from its public types. */
const { protocolsByCode } = registry as unknown as { readonly protocolsByCode: ReadonlyMap<number, ProtocolCodec> }

for (const codec of protocolsByCode.values()) {
  const { code, size = 0 } = codec
  if (size === 0) continue
  // On a truncated port, libp2p reads adjacent memory or throws.
  const [min, max] = size === V ? [0, code === CODE_P2P ? MAX_ID_BYTES : MAX_COMPONENT_BYTES] : [size / 8, size / 8]
  const bytesToValue = codec.bytesToValue?.bind(codec) ?? ((bytes: Uint8Array) => Buffer.from(bytes).toString())
  codec.bytesToValue = bytes => {
    if (bytes.length < min || bytes.length > max)
      throw new PeerFault('MESSAGE_INVALID', `a part of an address has ${bytes.length} bytes`)
    return bytesToValue(bytes)
  }
}

/** Runs a hook on each decoded message before libp2p sees it. */
function afterDecode<T>(kind: { readonly decode: (...about: never[]) => T }, hook: (message: T) => void): void {
  const { decode } = kind
  Object.assign(kind, {
    decode: (...about: never[]) => {
      const message = decode(...about)
      hook(message)
      return message
    }
  })
}

// Covers all untrusted keys: in handshakes, ids and records. Nodes use only Ed25519, and a crafted 30-byte RSA key
// makes libp2p's parser overrun, allocate gigabytes and stall the node.
afterDecode(PublicKey, ({ Type }) => {
  if (Type !== KeyType.Ed25519) throw new PeerFault('IDENTITY_UNSUPPORTED', 'the peer key is not an Ed25519 key')
})

// libp2p parses every address in these messages, even unused ones: 250 ms for thousands, on each connection. A node's
// own addresses also arrive in its signed record.

/** Enough for 100 addresses. */
const SIGNED_RECORD_BYTES = 4096
/** Only the `/ip4/…/tcp/…` prefix of an observed address is used. */
const IP4_TCP_BYTES = 8

afterDecode(Identify, identified => {
  identified.listenAddrs = []
  const observed = identified.observedAddr
  if (observed?.[0] === CODE_IP4 && observed[5] === CODE_TCP && observed.length >= IP4_TCP_BYTES)
    identified.observedAddr = observed.slice(0, IP4_TCP_BYTES)
  else delete identified.observedAddr
  if ((identified.signedPeerRecord?.length ?? 0) > SIGNED_RECORD_BYTES) delete identified.signedPeerRecord
})
afterDecode(HopMessage, ({ peer }) => peer?.addrs.splice(0))
afterDecode(StopMessage, ({ peer }) => peer?.addrs.splice(0))

/** Longer than any address that a node stores or forwards. Parsing 100,000 components takes almost a second. */
const ADDRESS_BYTES = 512

afterDecode(DhtMessage, ({ closer, providers }) => {
  if ([...closer, ...providers].some(({ multiaddrs }) => multiaddrs.some(({ length }) => length > ADDRESS_BYTES)))
    throw new PeerFault('MESSAGE_INVALID', `an address is over the limit of ${ADDRESS_BYTES} bytes`)
})

// libp2p parses a non-key peer id as a URL before any hook runs. IDNA conversion of the host is also quadratic: 1 s
// for 64 KB.

/** A DNS name has at most 253 characters. */
const HOST_CHARS = 512
/** Captures host and port for the schemes that use IDNA. File URLs have no userinfo. */
const HOST = /^[\0- ]*(?:file:[/\\]*|(?:(?:https?|wss?|ftp):|[/\\]{2})[/\\]*(?:[^/\\?#]*@)?)([^/\\?#]*)/i

function hasLongHost(url: unknown): boolean {
  if (typeof url !== 'string' || url.length <= HOST_CHARS) return false
  return (HOST.exec(url.replaceAll(/[\t\n\r]/g, ''))?.[1] ?? '').length > HOST_CHARS
}

// The built-in version would bypass the limit below.
URL.canParse = (url, base) => orUndefined(() => new URL(url, base)) !== undefined
globalThis.URL = new Proxy(URL, {
  construct: (target, args: unknown[], made) => {
    if (hasLongHost(args[0])) throw new TypeError(`Invalid URL: its host has more than ${HOST_CHARS} characters`)
    return Reflect.construct(target, args, made) as URL
  }
})

/** A list may have this many buffers, plus one per `PIECE_BYTES` of content. */
const FREE_PIECES = 128
/** Heap overhead per buffer. */
const PIECE_BYTES = 256
const PATCHED = new WeakSet<Uint8ArrayList>()

/**
 * Patches a Uint8ArrayList class to coalesce many small buffers. libp2p accumulates input in these lists, so one frame
 * sent byte by byte would take a gigabyte.
 * @param list an instance, the only way to reach each package's own copy of the class
 */
export function coalesceSmallBuffers(list: Uint8ArrayList): void {
  const all = Object.getPrototypeOf(list) as Uint8ArrayList
  if (PATCHED.has(all)) return
  PATCHED.add(all)
  const { appendAll } = all as { readonly appendAll: (this: Uint8ArrayList, ...about: unknown[]) => void }
  all.appendAll = function (this: Uint8ArrayList, added) {
    appendAll.call(this, added)
    // A private field.
    const pieces = this as unknown as { bufs: Uint8Array[] }
    if (pieces.bufs.length > FREE_PIECES + this.length / PIECE_BYTES) pieces.bufs = [this.slice()]
  }
}

/** Internals of the length-prefix decoder, which only encrypted connections use. */
interface Packets {
  encodingLength: (packetBytes: number) => number
  lengthDecoder: (buffer: Uint8ArrayList) => number
  decode: (this: Packets, data: unknown) => unknown
}

/** The size of the length prefix. Called for every packet. */
function lengthBytes(packetBytes: number): number {
  if (packetBytes === 0) throw new PeerFault('FRAME_MALFORMED', 'the peer sent an empty packet')
  return 2
}

/**
 * Noise signals an incomplete prefix by throwing, which builds a stack trace after every read. Any positive length
 * also makes the decoder wait for more.
 */
function packetLength(buffer: Uint8ArrayList): number {
  return buffer.length < 2 ? 1 : buffer.getUint16(0)
}

// libp2p skips empty packets before they can be metered; a megabyte of zeros costs it 300 ms.
const packets = LengthPrefixedDecoder.prototype as unknown as Packets
const { decode } = packets
packets.decode = function (data) {
  this.encodingLength = lengthBytes
  this.lengthDecoder = packetLength
  return decode.call(this, data)
}
