import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { encodeBody } from '../../protocol/codec.ts'
import { frameDecoder } from '../../protocol/protons-patches.ts'
import { Frame, type Message } from '../../protocol/control.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { validateMessage } from '../../protocol/validate.ts'
import { PeerFault } from '../peer-faults.ts'

/** Room for one message in a frame, bytes. */
const MESSAGE_BYTES = LIMITS.frameBytes - 128

/**
 * Encodes a message after the same checks its receiver makes.
 *
 * @throws NS_E_PROTOCOL when the receiver would reject it, NS_E_TOO_LARGE when it does not fit into a frame
 */
export function encodeMessage(message: Message): Uint8Array<ArrayBuffer> {
  validateMessage(message)
  const bytes = encodeBody(message)
  if (bytes.length > MESSAGE_BYTES) {
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `a message of ${bytes.length} bytes is over the limit of ${MESSAGE_BYTES}`,
      { remedy: 'send large content as a blob' }
    )
  }
  return bytes
}

/**
 * Opens a frame of a peer: decodes it and checks every message. Who sent it is known from the connection, which is
 * encrypted with the peer's key. What others may have to believe too, such as a receipt, has a signature of its own.
 *
 * @throws PeerFault; nothing of the frame may be used then
 */
export function openFrame(bytes: Uint8Array, from: string): ReceivedFrame {
  const frame = decoded(() => Frame.decode(bytes, { limits: { messages: LIMITS.frameMessages } }))
  const decode = frameDecoder(bytes.length)
  // copies, so that a message that is kept does not keep its whole frame in memory
  const messages = frame.messages.map(message => decoded(() => decode(new Uint8Array(message))))
  for (const message of messages) check(message)
  if (weightOf(messages) > MOST_WEIGHT) throw new PeerFault('MISBEHAVED', 'the peer greets or pays too often at once')
  return { peer: from, messages }
}

/**
 * Messages for which keys are used, a name is made plain, or all that waits for a peer is looked through, counted as so
 * many others: a stranger could keep a node busy with them.
 */
const WEIGHTS = {
  hello: 1000,
  resume: 1000,
  resumeReply: 1000,
  refusal: 1000,
  drain: 1000,
  netting: 4000,
  settleRequest: 100,
  receipt: 100,
  receiptAck: 10,
  offer: 15
} as const
/** The same for each result that a peer asks to see: it is signed. */
const REVEAL_WEIGHT = 4
const MOST_WEIGHT = 40_000

export function weightOf(messages: readonly Message[]): number {
  let weight = messages.length
  for (const message of messages) {
    weight += REVEAL_WEIGHT * (message.revealRequest?.attempts.length ?? 0)
    // each is looked up, and named in the answer when it is not known
    for (const named of [message.heartbeat?.live, message.resume?.live, message.heartbeatAck?.unknown])
      weight += named?.length ?? 0
    for (const kind of Object.keys(message)) weight += (WEIGHTS as Readonly<Record<string, number>>)[kind] ?? 0
  }
  return weight
}

function decoded<T>(decode: () => T): T {
  try {
    return decode()
  } catch (error) {
    throw new PeerFault('FRAME_MALFORMED', `a frame cannot be decoded: ${errorMessage(error)}`, error)
  }
}

function check(message: Message): void {
  try {
    validateMessage(message)
  } catch (error) {
    throw new PeerFault('MESSAGE_INVALID', `a message is invalid: ${errorMessage(error)}`, error)
  }
}
