import { createCipheriv, createHmac, randomBytes } from 'node:crypto'
import type { MessageStream } from '@libp2p/interface'
import { byteStream } from '@libp2p/utils'
import { deadline } from '../../util/deadline.ts'

/** Has a connection of a private network encrypt all that is sent on it. Resolves with what decrypts all that comes. */
export type Protector = (connection: MessageStream, signal?: AbortSignal) => Promise<(data: Uint8Array) => Uint8Array>
const HANDSHAKE_MS = 5_000
const NONCE_BYTES = 24

/**
 * Each direction of a connection has a key of its own, to which both ends add: nothing that was overheard can be said
 * again, or said back. libp2p's own layer keeps memory of each connection, and fails for good after some thousands.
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
