import type { Socket } from 'node:net'
import { noise } from '@chainsafe/libp2p-noise'
import type { MessageStream, Stream } from '@libp2p/interface'
import type { Libp2pOptions } from 'libp2p'
import type { Uint8ArrayList } from 'uint8arraylist'
import { DHT_PROTOCOL } from './identify.ts'
import type { Protector } from './protector.ts'
import { PeerFault } from '../peer-faults.ts'
import { drainTruly, writeWholePackets } from './send-queue.ts'

// libp2p reads the length of a message byte by byte, and takes names of protocols without end. Each byte costs it ten
// microseconds in which nothing else runs: without these checks, one stranger on a slow line could stop a node.

/** What each end of a connection says first: there is one encryption to agree on. */
const OPENING = Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n')
/** Until the handshake is done. What comes with its end is decrypted before anything counts it. Nodes send a tenth. */
const HANDSHAKE_BYTES = 8 * 1024
/** The same for pieces, as each takes microseconds however short it is. Nodes send far fewer. */
const HANDSHAKE_PIECES = 512
const SECURED = new WeakMap<MessageStream, string>()

/** The peer that has shown its key on a connection. libp2p does not tell a muxer. */
export function securedPeer(connection: MessageStream): string | undefined {
  return SECURED.get(connection)
}

/** How connections are encrypted; those that do not begin as nodes do are ended. */
export function encryption(protector?: Protector): Pick<Libp2pOptions, 'connectionProtector' | 'connectionEncrypters'> {
  return {
    connectionProtector: () => ({
      protect: async (connection, options) => {
        // it has one of these properties, its type does not: the first when it leads through a relay
        const { stream, socket } = connection as { readonly stream?: Stream; readonly socket?: Socket }
        if (stream !== undefined) carriesConnection(stream)
        if (socket !== undefined) {
          dropUnsent(connection, socket)
          drainTruly(connection)
          writeWholePackets(connection)
        }
        // in a private network only those who have its key can begin in the right way
        return opened(connection, await protector?.(connection, options?.signal))
      }
    }),
    connectionEncrypters: [
      components => {
        const encrypter = noise()(components)
        for (const way of ['secureInbound', 'secureOutbound'] as const) {
          const secure = encrypter[way].bind(encrypter)
          encrypter[way] = async (connection, options) => {
            const secured = await secure(connection, options)
            // without it both would agree on one in the way that costs so much
            if (secured.streamMuxer === undefined) throw new PeerFault('MISBEHAVED', 'the peer names no multiplexer')
            SECURED.set(connection, secured.remotePeer.toString())
            return secured
          }
        }
        return encrypter
      }
    ]
  }
}

/**
 * libp2p forgets a connection that the peer has closed, while its socket waits until all is sent. If the peer reads no
 * more that is for good, and a node with enough of those takes no connection. Also where nothing waits here, the system
 * can have megabytes, and keep them for minutes.
 */
function dropUnsent(connection: MessageStream, socket: Socket): void {
  // libp2p's class has this method, its type does not. It knows which sockets cannot be reset
  socket.once('end', () => (connection as MessageStream & { readonly sendReset: () => void }).sendReset())
}

/** libp2p's classes have this method, their types do not. */
interface Receiver {
  onData: (data: Uint8Array | Uint8ArrayList) => void
}

function opened(connection: MessageStream, decrypt?: (data: Uint8Array) => Uint8Array): MessageStream {
  // libp2p's class has this property, its type does not
  const receiver = connection as MessageStream & Receiver & { readonly readBuffer: Uint8ArrayList }
  const take = receiver.onData.bind(receiver)
  let [seen, pieces] = [0, 0]
  const isRight = (data: Uint8Array): boolean => {
    const expected = OPENING.subarray(seen, seen + data.length)
    seen += data.length
    return seen <= HANDSHAKE_BYTES && ++pieces <= HANDSHAKE_PIECES && expected.equals(data.subarray(0, expected.length))
  }
  receiver.onData = came => {
    const data = decrypt?.(came.subarray()) ?? came
    if (SECURED.has(connection) || isRight(data.subarray())) take(data)
    else connection.abort(new PeerFault('MISBEHAVED', 'it does not begin as nodes do'))
  }
  // what came right behind the message of a relay, or the nonce of a private network, is here already
  const early = receiver.readBuffer.slice()
  receiver.readBuffer.consume(early.length)
  receiver.onData(early)
  return connection
}

/** Names that a peer may try on one stream. */
const MOST_NAMES = 8
const LENGTH_BYTES = 4
/** Of a message. From a relay libp2p would take megabytes, and look at every address. The DHT has its own limits. */
const MOST_BYTES = 16 * 1024
/** Protocols of libp2p itself, with how many messages are read in its way. Ours read theirs themselves. */
const MESSAGES: Readonly<Record<string, number>> = {
  '/ipfs/id/1.0.0': Infinity,
  '/ipfs/id/push/1.0.0': Infinity,
  [DHT_PROTOCOL]: Infinity,
  '/libp2p/circuit/relay/0.2.0/hop': 1,
  '/libp2p/circuit/relay/0.2.0/stop': 1
}

/** All that may come on a stream of these protocols. An answer of the DHT can name many peers. */
const STREAM_BYTES = { dht: 512 * 1024, other: 2 * MOST_BYTES } as const
/** libp2p waits no longer for an answer. */
const STREAM_MS = 60_000
const CARRIERS = new WeakSet<Stream>()

/** For what is still on its way when one end of a relayed connection has closed it. */
const LAST_MS = 2000

/**
 * From now on a stream of a relay is read as a connection, and may last until one end closes that. libp2p would then
 * wait without end for the rest to be read, and no limit counts such a connection.
 * @param onward at the relay: the stream to the other end
 */
export function carriesConnection(stream: Stream, onward: Stream = stream): void {
  CARRIERS.add(stream)
  drainTruly(stream)
  const end = (): void => {
    setTimeout(() => onward.abort(new Error('one end has closed the connection')), LAST_MS).unref()
  }
  for (const event of ['remoteCloseWrite', 'close'] as const) stream.addEventListener(event, end, { once: true })
}

/**
 * Bounds the size and time of a stream of libp2p itself. That leaves one open when it is done with it, and keeps
 * megabytes of what still comes there for as long as the peer likes.
 */
function endInTime(stream: Stream & Receiver): void {
  // each is libp2p's until its protocol is agreed on, which a peer that reads nothing can put off
  const isBounded = (): boolean =>
    stream.protocol === '' || (Object.hasOwn(MESSAGES, stream.protocol) && !CARRIERS.has(stream))
  const take = stream.onData.bind(stream)
  let bytes = 0
  stream.onData = data => {
    bytes += data.byteLength
    const most = stream.protocol === DHT_PROTOCOL ? STREAM_BYTES.dht : STREAM_BYTES.other
    if (bytes <= most || !isBounded()) take(data)
    else stream.abort(new PeerFault('FRAME_TOO_LARGE', `a stream is over the limit of ${most} bytes`))
  }
  const timer = setTimeout(() => {
    if (isBounded()) stream.abort(new PeerFault('DEADLINE_PASSED', 'the peer does not close a stream'))
  }, STREAM_MS).unref()
  stream.addEventListener('close', () => clearTimeout(timer), { once: true })
}

/** The first two lines of a peer that was asked for a protocol; what follows is in that. */
const ANSWER_LINES = 2

/**
 * Ends a stream that would keep libp2p busy with lengths and names, or fill its memory.
 * @param onBytes told how much there is for libp2p to read, before it does
 * @param asked the protocol that this node opens the stream for
 */
export function checkMessages(stream: Stream, onBytes: (count: number) => void, asked = ''): void {
  const receiver = stream as Stream & Receiver
  endInTime(receiver)
  const take = receiver.onData.bind(receiver)
  const lengths = new Lengths()
  let [names, messages, protocol] = [0, 0, '']
  // to put `take` back would also remove what a relay has set in front of this
  let isOver = false
  receiver.onData = data => {
    if (isOver) return take(data)
    for (const piece of data instanceof Uint8Array ? [data] : data) {
      for (let at = 0; at < piece.length;) {
        if (lengths.isStart) {
          protocol = stream.protocol === '' && names >= ANSWER_LINES ? asked : stream.protocol
          if (protocol === '') names++
          else if (++messages > (MESSAGES[protocol] ?? 0)) {
            isOver = true
            return take(data)
          }
        }
        at = lengths.read(piece, at)
        if (lengths.left > MOST_BYTES && protocol !== DHT_PROTOCOL)
          return stream.abort(new PeerFault('FRAME_TOO_LARGE', `a message is over the limit of ${MOST_BYTES} bytes`))
      }
    }
    onBytes(data.byteLength)
    if (names <= MOST_NAMES && lengths.areValid) take(data)
    else stream.abort(new PeerFault('MISBEHAVED', 'what came is no message'))
  }
}

/** Follows messages that each have their length before them, as a varint. */
class Lengths {
  #bytes = 0
  #length = 0
  /** of the message */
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

  /** Returns where it goes on. */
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
