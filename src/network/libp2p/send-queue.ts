import type { MessageStream } from '@libp2p/interface'
import type { SendResult } from '@libp2p/utils'
import { Uint8ArrayList } from 'uint8arraylist'
import { toError } from '../stream-io.ts'

/** The largest encrypted packet, with its length. */
const PACKET_BYTES = 2 + 65_535

/**
 * Has a socket write a packet with one call of the system. libp2p makes one each for its length, the head of its frame,
 * its content and its tag, and wakes the peer with each.
 */
export function writeWholePackets(connection: MessageStream): void {
  // libp2p's class has this method, its type does not
  const sender = connection as MessageStream & { sendData: (data: Uint8ArrayList) => SendResult }
  const send = sender.sendData.bind(sender)
  sender.sendData = data => send(new Uint8ArrayList(data.subarray(0, Math.min(data.length, PACKET_BYTES))))
}

/**
 * For a stream or a socket that libp2p writes to itself: it says that it takes data again only when all before has
 * left. Else each few bytes that a peer grants or reads would let another large piece pile up.
 */
export function drainTruly(stream: MessageStream): void {
  // libp2p's class has this method, its type does not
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
