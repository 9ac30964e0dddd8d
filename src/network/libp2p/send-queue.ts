import type { Socket } from 'node:net'
import type { MessageStream } from '@libp2p/interface'
import type { SendResult } from '@libp2p/utils'
import type { Uint8ArrayList } from 'uint8arraylist'
import { toError } from '../stream-io.ts'

/** Less is joined into one buffer, which is cheaper than a vectored write. */
const MIN_VECTORED_BYTES = 16 * 1024
/** What the socket has taken no longer counts towards the connection's write buffer limit. */
const MAX_WRITE_BYTES = 4 * (2 + 65_535)

/**
 * Writes up to four packets with one system call. libp2p flushes whenever the socket's high-water mark is reached,
 * which is about once per packet, waking the peer each time.
 */
export function writeWholePackets(connection: MessageStream, socket: Socket): void {
  // A libp2p internal missing from its public types.
  const sender = connection as MessageStream & { sendData: (data: Uint8ArrayList) => SendResult }
  sender.sendData = data => {
    if (data.length < MIN_VECTORED_BYTES) return { sentBytes: data.length, canSendMore: socket.write(data.subarray()) }
    const sentBytes = Math.min(data.length, MAX_WRITE_BYTES)
    socket.cork()
    for (const piece of data.sublist(0, sentBytes)) socket.write(piece)
    socket.uncork()
    // `writableNeedDrain` is set by a corked write even if the kernel then takes all of it.
    return { sentBytes, canSendMore: socket.writableLength < socket.writableHighWaterMark }
  }
}

/**
 * Defers `drain` until the write buffer is empty, for streams and sockets that libp2p writes to itself. Otherwise
 * every few bytes that the peer reads would let another large write queue up.
 */
export function deferDrainUntilEmpty(stream: MessageStream): void {
  // A libp2p internal missing from its public types.
  const sender = stream as MessageStream & { readonly processSendQueue: () => boolean }
  const dispatch = stream.dispatchEvent.bind(stream)
  stream.dispatchEvent = event => {
    if (event.type !== 'drain' || stream.writeBufferLength === 0) return dispatch(event)
    queueMicrotask(() => {
      try {
        stream.writableNeedsDrain = false
        if (sender.processSendQueue()) dispatch(event)
      } catch (error) {
        stream.abort(toError(error))
      }
    })
    return true
  }
}
