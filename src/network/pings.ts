import { type DialProtocolOptions, type DialTarget, serviceCapabilities, type Stream } from '@libp2p/interface'
import type { PingComponents, Ping } from '@libp2p/ping'
import { Buffer } from '#buffer'
import { randomBytes } from '#crypto'
import { deadline, Watchdog } from '../util/deadline.ts'
import { PeerFault } from './peer-faults.ts'
import { finish, StreamReader, toError, write } from './stream-io.ts'

const PROTOCOL = '/ipfs/ping/1.0.0'
const PING_BYTES = 32
const TIMEOUT_MS = 10_000
const STREAMS_PER_PEER = 16
const READ_AHEAD_BYTES = 1024
/** Bounds the echoes that a peer can leave unread. */
export const MAX_PINGS_PER_STREAM = 100

/**
 * The libp2p ping protocol. The stock service buffers unread echoes without limit, and crashes the process on a wrong
 * response over a congested connection.
 */
export class Pings implements Ping {
  readonly [serviceCapabilities] = ['@libp2p/ping']
  readonly #components: PingComponents

  constructor(components: PingComponents) {
    this.#components = components
  }

  async start(): Promise<void> {
    await this.#components.registrar.handle(PROTOCOL, echo, {
      maxInboundStreams: STREAMS_PER_PEER,
      maxOutboundStreams: STREAMS_PER_PEER,
      runOnLimitedConnection: true
    })
  }

  async stop(): Promise<void> {
    await this.#components.registrar.unhandle(PROTOCOL)
  }

  /** Resolves with the round-trip time, milliseconds. */
  async ping(peer: DialTarget, options: DialProtocolOptions = {}): Promise<number> {
    const signal = options.signal ?? deadline(TIMEOUT_MS)
    const stream = await this.#components.connectionManager.openStream(peer, PROTOCOL, {
      runOnLimitedConnection: true,
      ...options,
      signal
    })
    try {
      const sent = randomBytes(PING_BYTES)
      const reader = new StreamReader(stream, READ_AHEAD_BYTES)
      const start = performance.now()
      await write(stream, sent, signal)
      const isSame = Buffer.compare(sent, await reader.readExactly(PING_BYTES, signal)) === 0
      const ms = performance.now() - start
      if (!isSame) throw new PeerFault('MISBEHAVED', 'the peer answered a ping with something else')
      await finish(stream, signal)
      return ms
    } catch (error) {
      stream.abort(toError(error))
      throw error
    }
  }
}

/** Echoes until the dialer closes the stream, as the protocol recommends. */
async function echo(stream: Stream): Promise<void> {
  const idle = new Watchdog(TIMEOUT_MS, () => new Error('the ping stream is idle'))
  const { signal } = idle
  try {
    const reader = new StreamReader(stream, READ_AHEAD_BYTES)
    for (let count = 0; count < MAX_PINGS_PER_STREAM; count++) {
      const head = await reader.readSome(PING_BYTES, signal)
      if (head === undefined) break
      const rest = head.length < PING_BYTES ? [await reader.readExactly(PING_BYTES - head.length, signal)] : []
      await write(stream, Buffer.concat([head, ...rest]), signal)
      idle.progress()
    }
    await finish(stream, signal)
  } catch (error) {
    stream.abort(toError(error))
  } finally {
    idle.close()
  }
}
