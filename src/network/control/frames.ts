import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { encodeBody } from '../../protocol/codec.ts'
import { frameDecoder } from '../../protocol/protons-patches.ts'
import { Frame, type Message } from '../../protocol/control.ts'
import type { ReceivedFrame } from '../../protocol/transport.ts'
import { validateMessage } from '../../protocol/validate.ts'
import { PeerFault } from '../peer-faults.ts'

const MAX_MESSAGE_BYTES = LIMITS.frameBytes - 128

/**
 * Validates a message as its receiver will, then encodes it.
 * @throws NS_E_PROTOCOL if invalid, NS_E_TOO_LARGE if it exceeds a frame
 */
export function encodeMessage(message: Message): Uint8Array<ArrayBuffer> {
  validateMessage(message)
  const bytes = encodeBody(message)
  if (bytes.length > MAX_MESSAGE_BYTES) {
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `a message of ${bytes.length} bytes is over the limit of ${MAX_MESSAGE_BYTES}`,
      { remedy: 'send large content as a blob' }
    )
  }
  return bytes
}

/**
 * Decodes a frame and validates every message. The connection authenticates the sender; anything a third party must
 * verify, such as a receipt, carries its own signature.
 * @throws PeerFault, in which case the whole frame must be discarded
 */
export function decodeControlFrame(bytes: Uint8Array, from: string): ReceivedFrame {
  const frame = decoded(() => Frame.decode(bytes, { limits: { messages: LIMITS.frameMessages } }))
  const decode = frameDecoder(bytes.length)
  // Copy, so that a retained message does not pin the whole frame.
  const messages = frame.messages.map(message => decoded(() => decode(new Uint8Array(message))))
  for (const message of messages) check(message)
  if (weightOf(messages) > MAX_FRAME_WEIGHT)
    throw new PeerFault('MISBEHAVED', 'too many expensive messages in one frame')
  return { peer: from, messages }
}

/**
 * Extra rate-limit cost of expensive messages: those that need cryptography, name sanitizing or a scan of the peer's
 * pending state. An ordinary message costs 1.
 */
const WEIGHTS = {
  hello: 1000,
  resume: 1000,
  resumeReply: 1000,
  refusal: 1000,
  drain: 1000,
  settleRequest: 100,
  receipt: 100,
  receiptAck: 10,
  offer: 15
} as const
/** Cost per requested reveal, which must be signed. */
const REVEAL_WEIGHT = 4
const MAX_FRAME_WEIGHT = 40_000

export function weightOf(messages: readonly Message[]): number {
  let weight = messages.length
  for (const message of messages) {
    weight += REVEAL_WEIGHT * (message.revealRequest?.attempts.length ?? 0)
    // Each attempt is looked up, and echoed in the response if unknown.
    for (const listed of [message.heartbeat?.live, message.resume?.live, message.heartbeatAck?.unknown])
      weight += listed?.length ?? 0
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
