import type { MessageStream } from '@libp2p/interface'
import type { SendResult } from '@libp2p/utils'
import { Uint8ArrayList } from 'uint8arraylist'
import { toError } from '../stream-io.ts'

/** The largest Noise packet, including its length prefix. */
const PACKET_BYTES = 2 + 65_535

/**
 * Writes each packet with one system call. libp2p writes the length, frame header, payload and tag separately, waking
 * the peer each time.
 */
export function writeWholePackets(connection: MessageStream): void {
  // A libp2p internal missing from its public types.
  const sender = connection as MessageStream & { sendData: (data: Uint8ArrayList) => SendResult }
  const send = sender.sendData.bind(sender)
  sender.sendData = data => send(new Uint8ArrayList(data.subarray(0, Math.min(data.length, PACKET_BYTES))))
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
