import type { Uint8ArrayList } from 'uint8arraylist'
import { createCipheriv, createHmac, randomBytes } from 'node:crypto'
import type { MessageStream } from '@libp2p/interface'
import { byteStream } from '@libp2p/utils'
import { deadline } from '../../util/deadline.ts'

/** Encrypts a connection's output for a private network. Resolves with the function that decrypts its input. */
export type Protector = (connection: MessageStream, signal?: AbortSignal) => Promise<(data: Uint8Array) => Uint8Array>
const HANDSHAKE_MS = 5_000
const NONCE_BYTES = 24
const MARK_BYTES = 8
/** Many times what `negotiation-limits.ts` allows a Noise handshake. */
const OPENING_BYTES = 64 * 1024

/**
 * Derives a key per direction from both sides' nonces, which prevents replay and reflection. Replaces libp2p's pnet,
 * which leaks memory per connection and fails permanently after a few thousand.
 *
 * Noise keys that were agreed under the network key prove that both sides hold it, so a second encryption of the rest
 * adds only CPU time. It ends after `OPENING_BYTES`, which the mark in each nonce announces.
 */
export function protectorOf(key: Uint8Array): Protector {
  return async (connection, signal = deadline(HANDSHAKE_MS)) => {
    const stream = byteStream(connection)
    const own = markNonce(randomBytes(NONCE_BYTES), key)
    await stream.write(own, { signal })
    const other = (await stream.read({ bytes: NONCE_BYTES, signal })).subarray()
    stream.unwrap()
    const isDialler = connection.direction === 'outbound'
    const nonces = Buffer.concat(isDialler ? [own, other] : [other, own])
    const cipherOf = (dialler: boolean) => {
      const secret = createHmac('sha256', key)
        .update(nonces)
        .update(dialler ? 'dialler' : 'listener')
        .digest()
      return streamCipher(secret, OPENING_BYTES)
    }
    const [encrypt, decrypt] = [cipherOf(isDialler), cipherOf(!isDialler)]
    const send = connection.send.bind(connection)
    connection.send = data => send(encrypt(data))
    return decrypt
  }
}

/** The mark looks random to anyone without the key. */
function markNonce(nonce: Uint8Array, key: Uint8Array): Buffer {
  const random = nonce.subarray(0, -MARK_BYTES)
  return Buffer.concat([random, createHmac('sha256', key).update(random).update('opening only').digest()], NONCE_BYTES)
}

/** Encrypts or decrypts the first `limit` bytes of a stream, and passes on the others. */
function streamCipher(
  secret: Uint8Array,
  limit: number
): <T extends Uint8Array | Uint8ArrayList>(data: T) => T | Buffer {
  const cipher = createCipheriv('chacha20', secret, Buffer.alloc(16))
  let left = limit
  return data => {
    if (left === 0) return data
    const count = Math.min(left, data.length)
    const head = cipher.update(data.subarray(0, count))
    left -= count
    return count === data.length ? head : Buffer.concat([head, data.subarray(count)])
  }
}
