import type { MessageStream } from '@libp2p/interface'
import type { Uint8ArrayList } from 'uint8arraylist'

const MAX_PACKET_BYTES = 65_535
const [TAG_BYTES, FRAME_HEADER_BYTES] = [16, 12]
/** A stream write of this size fills four Noise packets. */
export const BULK_WRITE_BYTES = 4 * (MAX_PACKET_BYTES - TAG_BYTES) - FRAME_HEADER_BYTES
/** Noise decrypts much smaller packets in place, so they need a buffer of their own. */
const LARGE_PACKET_BYTES = 4096
const ciphertext = new Uint8Array(MAX_PACKET_BYTES)

/** Internals of Noise's encrypted connection. */
interface Decrypter {
  readonly handshake: { readonly decrypt: (packet: Uint8Array) => Uint8Array | Uint8ArrayList }
  decrypt: (packet: Uint8ArrayList) => Uint8Array | Uint8ArrayList
}

/**
 * Decrypts each large packet into one buffer. Noise makes a copy that it does not use, and returns a buffer for each
 * socket read, which the muxer would copy again.
 */
export function decryptWholePackets(connection: MessageStream): void {
  const noise = connection as MessageStream & Decrypter
  const decryptSmall = noise.decrypt.bind(noise)
  noise.decrypt = packet => {
    if (packet.length < LARGE_PACKET_BYTES) return decryptSmall(packet)
    let length = 0
    for (const piece of packet) {
      ciphertext.set(piece, length)
      length += piece.length
    }
    return noise.handshake.decrypt(ciphertext.subarray(0, length))
  }
}
