import type { Socket } from 'node:net'
import { noise } from '@chainsafe/libp2p-noise'
import type { MessageStream, Stream } from '@libp2p/interface'
import type { Libp2pOptions } from 'libp2p'
import type { Uint8ArrayList } from 'uint8arraylist'
import { Buffer } from '#buffer'
import { unref } from '#timers'
import { DHT_PROTOCOL } from './identify.ts'
import type { Protector } from './protector.ts'
import { skipsNetworkKey } from './public-relays.ts'
import { PeerFault } from '../peer-faults.ts'
import { deferDrainUntilEmpty, writeWholePackets } from './send-queue.ts'
import { decryptWholePackets } from './packets.ts'

// libp2p reads length prefixes byte by byte, at 10 µs each, and accepts unlimited protocol proposals. Without these
// checks, one attacker on a slow link could stall a node.

/** The fixed first bytes from each side, since Noise is the only encryption. */
const PREAMBLE = Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n')
/** Limit until the handshake completes, since data sent with its end is decrypted unmetered. Nodes send a tenth. */
const HANDSHAKE_BYTES = 8 * 1024
/** The same for fragments, which cost microseconds each regardless of size. */
const HANDSHAKE_PIECES = 512
const SECURED = new WeakMap<MessageStream, string>()

/** The authenticated peer of a connection, which libp2p does not pass to the muxer. */
export function securedPeer(connection: MessageStream): string | undefined {
  return SECURED.get(connection)
}

/** Connection encryption options. Aborts connections with an unexpected preamble. */
export function encryption(protector?: Protector): Pick<Libp2pOptions, 'connectionProtector' | 'connectionEncrypters'> {
  return {
    connectionProtector: () => ({
      protect: async (connection, options) => {
        // A libp2p internal, which a relayed connection lacks.
        const { socket } = connection as { readonly socket?: Socket }
        if (socket !== undefined) {
          resetOnHalfClose(connection, socket)
          deferDrainUntilEmpty(connection)
          writeWholePackets(connection, socket)
        }
        // In a private network, only holders of the key can produce the preamble.
        const decrypt = skipsNetworkKey(connection) ? undefined : await protector?.(connection, options?.signal)
        return checkPreamble(connection, decrypt)
      }
    }),
    connectionEncrypters: [
      components => {
        const encrypter = noise()(components)
        for (const method of ['secureInbound', 'secureOutbound'] as const) {
          const secure = encrypter[method].bind(encrypter)
          encrypter[method] = async (connection, options) => {
            const secured = await secure(connection, options)
            // Require early muxer negotiation; the multistream-select fallback is expensive.
            if (secured.streamMuxer === undefined) throw new PeerFault('MISBEHAVED', 'the peer offered no multiplexer')
            SECURED.set(connection, secured.remotePeer.toString())
            decryptWholePackets(secured.connection)
            return secured
          }
        }
        return encrypter
      }
    ]
  }
}

/**
 * Resets a socket when the peer half-closes. libp2p forgets the connection, but if the peer stops reading the socket
 * lingers indefinitely and counts against the connection limit. The kernel can also hold megabytes of send buffer for
 * minutes.
 */
function resetOnHalfClose(connection: MessageStream, socket: Socket): void {
  // A libp2p internal that handles sockets which cannot be reset.
  socket.once('end', () => (connection as MessageStream & { readonly sendReset: () => void }).sendReset())
}

/** A libp2p internal missing from its public types. */
interface Receiver {
  onData: (data: Uint8Array | Uint8ArrayList) => void
}

function checkPreamble(connection: MessageStream, decrypt?: (data: Uint8Array) => Uint8Array): MessageStream {
  // `readBuffer` is a libp2p internal.
  const receiver = connection as MessageStream & Receiver & { readonly readBuffer: Uint8ArrayList }
  const take = receiver.onData.bind(receiver)
  let [seen, pieces] = [0, 0]
  const isValid = (data: Uint8Array): boolean => {
    const expected = PREAMBLE.subarray(seen, seen + data.length)
    seen += data.length
    return seen <= HANDSHAKE_BYTES && ++pieces <= HANDSHAKE_PIECES && expected.equals(data.subarray(0, expected.length))
  }
  receiver.onData = received => {
    const data = decrypt?.(received.subarray()) ?? received
    if (SECURED.has(connection) || isValid(data.subarray())) take(data)
    else connection.abort(new PeerFault('MISBEHAVED', 'invalid connection preamble'))
  }
  // Replay data that arrived together with the relay message or the private network nonce.
  const early = receiver.readBuffer.slice()
  receiver.readBuffer.consume(early.length)
  receiver.onData(early)
  return connection
}

/** Protocol proposals per stream. */
const MAX_PROPOSALS = 8
const LENGTH_BYTES = 4
/** libp2p would accept megabytes from a relay and parse every address. The DHT has its own limits. */
const MAX_MESSAGE_BYTES = 16 * 1024
/** How many length-prefixed messages libp2p reads in each built-in protocol. Ours do their own framing. */
const MESSAGES: Readonly<Record<string, number>> = {
  '/ipfs/id/1.0.0': Infinity,
  '/ipfs/id/push/1.0.0': Infinity,
  [DHT_PROTOCOL]: Infinity,
  '/libp2p/circuit/relay/0.2.0/hop': 1,
  '/libp2p/circuit/relay/0.2.0/stop': 1
}

/** Total bytes per built-in protocol stream. A DHT response can list many peers. */
const STREAM_BYTES = { dht: 512 * 1024, other: 2 * MAX_MESSAGE_BYTES } as const
/** libp2p's longest response timeout. */
const STREAM_MS = 60_000
const CIRCUITS = new WeakSet<Stream>()

/** Grace period for in-flight data after one side closes a relayed connection. */
const CLOSE_GRACE_MS = 2000

/**
 * Marks a relay stream as carrying a connection, exempt from stream limits. Aborts it shortly after either side
 * closes, since libp2p would keep it, unaccounted, until the rest is read.
 * @param onward on the relay, the stream to the other side
 */
export function markRelayCircuit(stream: Stream, onward: Stream = stream): void {
  CIRCUITS.add(stream)
  deferDrainUntilEmpty(stream)
  const end = (): void => {
    unref(setTimeout(() => onward.abort(new Error('one end has closed the connection')), CLOSE_GRACE_MS))
  }
  for (const event of ['remoteCloseWrite', 'close'] as const) stream.addEventListener(event, end, { once: true })
}

/**
 * Limits the size and lifetime of built-in protocol streams. libp2p leaves them open after use and buffers megabytes
 * of further input indefinitely.
 */
function limitBuiltinStream(stream: Stream & Receiver): void {
  // Also covers protocol negotiation, which a peer can prolong by not reading.
  const isBounded = (): boolean =>
    stream.protocol === '' || (Object.hasOwn(MESSAGES, stream.protocol) && !CIRCUITS.has(stream))
  const take = stream.onData.bind(stream)
  let bytes = 0
  stream.onData = data => {
    bytes += data.byteLength
    const maxBytes = stream.protocol === DHT_PROTOCOL ? STREAM_BYTES.dht : STREAM_BYTES.other
    if (bytes <= maxBytes || !isBounded()) take(data)
    else stream.abort(new PeerFault('FRAME_TOO_LARGE', `a stream is over the limit of ${maxBytes} bytes`))
  }
  const timer = unref(
    setTimeout(() => {
      if (isBounded()) stream.abort(new PeerFault('DEADLINE_PASSED', 'the peer does not close a stream'))
    }, STREAM_MS)
  )
  stream.addEventListener('close', () => clearTimeout(timer), { once: true })
}

/** A multistream-select response has two lines; protocol data follows. */
const RESPONSE_LINES = 2

/**
 * Aborts a stream that would exhaust CPU or memory with length prefixes or protocol proposals.
 * @param onBytes called before libp2p parses that many bytes
 * @param asked the protocol of an outbound stream
 */
export function checkMessages(stream: Stream, onBytes: (count: number) => void, asked = ''): void {
  const receiver = stream as Stream & Receiver
  limitBuiltinStream(receiver)
  const take = receiver.onData.bind(receiver)
  const lengths = new LengthPrefixTracker()
  let [proposals, messages, protocol] = [0, 0, '']
  // Use a flag: restoring `take` would also remove a wrapper added by the relay.
  let isOver = false
  receiver.onData = data => {
    if (isOver) return take(data)
    for (const piece of data instanceof Uint8Array ? [data] : data) {
      for (let at = 0; at < piece.length;) {
        if (lengths.isStart) {
          protocol = stream.protocol === '' && proposals >= RESPONSE_LINES ? asked : stream.protocol
          if (protocol === '') proposals++
          else if (++messages > (MESSAGES[protocol] ?? 0)) {
            isOver = true
            return take(data)
          }
        }
        at = lengths.read(piece, at)
        if (lengths.left > MAX_MESSAGE_BYTES && protocol !== DHT_PROTOCOL)
          return stream.abort(
            new PeerFault('FRAME_TOO_LARGE', `a message is over the limit of ${MAX_MESSAGE_BYTES} bytes`)
          )
      }
    }
    onBytes(data.byteLength)
    if (proposals <= MAX_PROPOSALS && lengths.areValid) take(data)
    else stream.abort(new PeerFault('MISBEHAVED', 'invalid length prefix or too many protocol proposals'))
  }
}

/** Tracks the boundaries of varint-length-prefixed messages. */
class LengthPrefixTracker {
  #bytes = 0
  #length = 0
  /** remaining bytes of the current message */
  #left = 0

  get isStart(): boolean {
    return this.#bytes === 0 && this.#left === 0
  }

  get left(): number {
    return this.#left
  }

  get areValid(): boolean {
    return this.#bytes < LENGTH_BYTES
  }

  /** Returns the next offset to read. */
  read(piece: Uint8Array, at: number): number {
    if (this.#left > 0 || !this.areValid) {
      const end = this.areValid ? Math.min(piece.length, at + this.#left) : piece.length
      this.#left -= end - at
      return end
    }
    const byte = piece[at] ?? 0
    this.#length += (byte & 0x7f) * 2 ** (7 * this.#bytes++)
    if (byte < 0x80) {
      this.#left = this.#length
      this.#length = 0
      this.#bytes = 0
    }
    return at + 1
  }
}
