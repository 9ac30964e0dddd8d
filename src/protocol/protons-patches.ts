// Patches to protons, applied on import. They sit below the network layer because the cores encode messages too.
import { type Codec, reader, type Writer, writer } from 'protons-runtime'
import * as wire from './control.ts'

// For a bigint in [2^31, 2^32), such as one ByteChip, protons writes one byte and leaves four uninitialized. uint32
// has the same encoding and works.
const WRITERS = Object.getPrototypeOf(writer()) as { uint64: (this: Writer, value: bigint) => Writer }
const { uint64 } = WRITERS
WRITERS.uint64 = function (value) {
  return value >> 32n === 0n ? this.uint32(Number(value)) : uint64.call(this, value)
}

/** Submessages whose decoders allocate empty byte arrays, at microseconds each. */
const WITH_BYTES = [
  wire.Attested,
  wire.Commit,
  wire.Draw,
  wire.Evidence,
  wire.Incarnation,
  wire.Lease,
  wire.Receipt,
  wire.ReceiptAck,
  wire.Ref,
  wire.ResumeReply,
  wire.Reveal,
  wire.RevealRequest
]
/** A valid submessage contains at least a hash or signature. */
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
 * Creates the decoder for one frame. It throws on more expensive submessages than a valid frame of this size can hold:
 * 100,000 empty ones cost almost a second, on each of a host's connections.
 */
export function frameDecoder(frameBytes: number): (message: Uint8Array) => wire.Message {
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
    // Empty strings are legitimate, for example in an app's GPU list, so they skip the charge and the allocation.
    const string = (): string => {
      if (message[from.pos] !== 0) return readText()
      from.pos++
      return ''
    }
    return wire.Message.codec().decode(Object.assign(from, { countPart, bytes, string }))
  }
}
