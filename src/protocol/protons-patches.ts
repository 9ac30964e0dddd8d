// Patches to protons, applied on import. They sit below the network layer because the cores encode messages too.
import { type Codec, reader, type Writer, writer } from 'protons-runtime'
import {
  Attested,
  Commit,
  Draw,
  Evidence,
  Incarnation,
  Lease,
  Message,
  Receipt,
  ReceiptAck,
  Ref,
  ResumeReply,
  Reveal,
  RevealRequest
} from './control.ts'

// Of a bigint from 2^31 to 2^32 the library writes one byte, and leaves in the other four what was in memory before.
// One ByteChip is such an amount. As 32 bits it has the same encoding, and is written whole.
const WRITERS = Object.getPrototypeOf(writer()) as { uint64: (this: Writer, value: bigint) => Writer }
const { uint64 } = WRITERS
WRITERS.uint64 = function (value) {
  return value >> 32n === 0n ? this.uint32(Number(value)) : uint64.call(this, value)
}

/** For each of these the generated code first makes empty arrays of bytes, which takes microseconds. */
const WITH_BYTES = [
  Attested,
  Commit,
  Draw,
  Evidence,
  Incarnation,
  Lease,
  Receipt,
  ReceiptAck,
  Ref,
  ResumeReply,
  Reveal,
  RevealRequest
]
/** A valid one has a hash or a signature. */
const PART_BYTES = 32
const FREE_PARTS = 256

for (const part of WITH_BYTES) {
  const codec = part.codec() as Codec<object>
  const { decode } = codec
  codec.decode = (from, length, options) => {
    const counting = from as typeof from & { readonly countPart?: () => void }
    counting.countPart?.()
    return decode(from, length, options)
  }
}

/**
 * Makes what decodes the messages of one frame. That throws when they have more costly parts than valid ones of this
 * size can: a hundred thousand empty ones take most of a second, and a host can send that on each of its connections.
 */
export function frameDecoder(frameBytes: number): (message: Uint8Array) => Message {
  let left = FREE_PARTS + frameBytes / PART_BYTES
  const countPart = (): void => {
    if (--left < 0) throw new Error('it has more parts than its size explains')
  }
  return message => {
    const from = reader(message)
    const read = from.bytes.bind(from)
    const bytes: typeof read = () => {
      const found = read()
      if (found.length === 0) countPart()
      return found
    }
    const readText = from.string.bind(from)
    // a list may have empty texts, such as the GPUs of a user's app: they are no parts, and need no bytes made
    const string = (): string => {
      if (message[from.pos] !== 0) return readText()
      from.pos++
      return ''
    }
    return Message.codec().decode(Object.assign(from, { countPart, bytes, string }))
  }
}
