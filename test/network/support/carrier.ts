import type { Socket } from 'node:net'
import type { MessageStream } from '@libp2p/interface'
import type { Uint8ArrayList } from 'uint8arraylist'
import { expect, vi } from 'vitest'
import { BLOB_PROTOCOL } from '../../../src/network/blob-server.ts'
import { framed } from '../../../src/network/stream-io.ts'
import { BlobRequest } from '../../../src/protocol/blob.ts'
import type { TestNode } from './nodes.ts'
import type { RawPeer } from './raw-peer.ts'

/** Yamux internals, for writing raw frames. */
interface Muxer {
  readonly maConn: MessageStream
  readonly ping: () => Promise<number>
  readonly createStream: () => Promise<unknown>
  handlePing: (head: object) => void
  handleStreamMessage: (frame: {
    readonly header: { readonly streamID: number; readonly flag: number }
    readonly data?: Uint8ArrayList
  }) => void
}

export function yamuxOf(peer: RawPeer): Muxer {
  const [connection] = peer.node.getConnections()
  return (connection as unknown as { muxer: Muxer }).muxer
}

/** Sends `content` repeatedly, each time as a separate Noise packet. */
export function sendEncrypted(peer: RawPeer, content: Uint8Array, times: number): void {
  const { stream, handshake } = yamuxOf(peer).maConn as unknown as {
    readonly stream: MessageStream
    readonly handshake: { readonly encrypt: (content: Uint8Array) => Uint8Array }
  }
  const packets = Array.from({ length: times }, () => Buffer.from(handshake.encrypt(content).subarray()))
  stream.send(Buffer.concat(packets.flatMap(packet => [Buffer.of(packet.length >> 8, packet.length & 0xff), packet])))
}

/** Yamux frame types. */
export const FRAME = { data: 0, window: 1, ping: 2, farewell: 3 } as const

export function yamuxHeader(stream: number, length: number, type: number = FRAME.data, flags = 0): Buffer {
  const head = Buffer.alloc(12)
  head.writeUInt8(type, 1)
  head.writeUInt16BE(flags, 2)
  head.writeUInt32BE(stream, 4)
  head.writeUInt32BE(length, 8)
  return head
}

/** Saturates the connection from `node` to `peer` by not reading. Returns a function that resumes reading. */
export async function stopReading(peer: RawPeer, node: TestNode): Promise<() => void> {
  const [PIECES, MIB] = [32, 2 ** 20]
  const { sha256 } = await node.blobs.put(new Uint8Array(MIB))
  const [connection] = peer.node.getConnections()
  if (connection === undefined) throw new Error('there is no connection')
  const stream = await connection.newStream(BLOB_PROTOCOL)
  const request = framed(BlobRequest.encode({ sha256: Buffer.from(sha256, 'hex'), offset: 0, length: MIB }))
  const { socket } = (connection as unknown as { maConn: { socket: Socket } }).maConn
  socket.pause()
  yamuxOf(peer).maConn.send(yamuxHeader(Number(stream.id), PIECES * MIB, FRAME.window))
  const before = node.transport.traffic()
  for (let i = 0; i < PIECES; i++) stream.send(request.sublist())
  let sent = before
  await vi.waitFor(
    () => {
      const now = node.transport.traffic()
      const isFull = now > before + MIB && now === sent
      sent = now
      expect(isFull).toBe(true)
    },
    { interval: 100 }
  )
  return () => {
    socket.resume()
  }
}
