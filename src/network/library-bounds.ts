import type { PeerId } from '@libp2p/interface'
import { RecordEnvelope } from '@libp2p/peer-record'
import { CODE_P2P, type ProtocolCodec, registry, V } from '@multiformats/multiaddr'
import { PeerFault } from './peer-faults.ts'

// libp2p takes ids and addresses of any length from strangers, and turning them into text takes time by the square of
// that: four seconds for 32 KB, in which nothing else runs. Importing this file bounds them for the whole process.

/** The id of a key has 39 at most. */
const ID_BYTES = 64
/** Any other part of an address, such as the name of a host. */
const PART_BYTES = 255

/** False for an id that no key has. To be asked before one that a stranger named is looked up. */
export function isOfKey(peer: PeerId): boolean {
  return peer.type !== 'url' && peer.toMultihash().bytes.length <= ID_BYTES
}

/** libp2p's class has this property, its type does not. */
const { protocolsByCode } = registry as unknown as { readonly protocolsByCode: ReadonlyMap<number, ProtocolCodec> }

for (const codec of protocolsByCode.values()) {
  if (codec.size !== V) continue
  const most = codec.code === CODE_P2P ? ID_BYTES : PART_BYTES
  const bytesToValue = codec.bytesToValue?.bind(codec) ?? ((bytes: Uint8Array) => Buffer.from(bytes).toString())
  codec.bytesToValue = bytes => {
    if (bytes.length > most) throw new PeerFault('MESSAGE_INVALID', `a part of an address has ${bytes.length} bytes`)
    return bytesToValue(bytes)
  }
}

// a stranger's key for RSA can make each check of its signature take ten milliseconds
const readEnvelope = RecordEnvelope.createFromProtobuf
RecordEnvelope.createFromProtobuf = bytes => {
  const envelope = readEnvelope(bytes)
  if (envelope.publicKey.type === 'Ed25519') return envelope
  throw new PeerFault('IDENTITY_UNSUPPORTED', 'a record of a peer is not signed with an Ed25519 key')
}
