import { createCipheriv, createHmac, randomBytes } from 'node:crypto'
import type { MessageStream } from '@libp2p/interface'
import { byteStream } from '@libp2p/utils'
import { deadline } from '../../util/deadline.ts'

/** Encrypts a connection's output for a private network. Resolves with the function that decrypts its input. */
export type Protector = (connection: MessageStream, signal?: AbortSignal) => Promise<(data: Uint8Array) => Uint8Array>
const HANDSHAKE_MS = 5_000
const NONCE_BYTES = 24

/**
 * Derives a key per direction from both sides' nonces, which prevents replay and reflection. Replaces libp2p's pnet,
 * which leaks memory per connection and fails permanently after a few thousand.
 */
export function protectorOf(key: Uint8Array): Protector {
  return async (connection, signal = deadline(HANDSHAKE_MS)) => {
    const stream = byteStream(connection)
    const own = randomBytes(NONCE_BYTES)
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
      return createCipheriv('chacha20', secret, Buffer.alloc(16))
    }
    const [sent, received] = [cipherOf(isDialler), cipherOf(!isDialler)]
    const send = connection.send.bind(connection)
    connection.send = data => send(sent.update(data.subarray()))
    return data => received.update(data)
  }
}
