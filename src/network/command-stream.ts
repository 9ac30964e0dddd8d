import { Uint8ArrayList } from 'uint8arraylist'
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import {
  type CommandChannel,
  type ChannelToCoordinator,
  type ChannelToWorker,
  COMMAND_PROTOCOL
} from '../protocol/commands.ts'
import { deadline } from '../util/deadline.ts'
import { connectionTo } from './blob-client.ts'
import { scalePeerTimeout } from './peer-timeouts.ts'
import { framed, StreamReader, toError, write } from './stream-io.ts'
import { BLOCK_BYTES } from '../protocol/caller-files.ts'
import { BULK_WRITE_BYTES } from './libp2p/packets.ts'
import { openWindow, WINDOW_BYTES } from './libp2p/muxer.ts'

const MAX_MESSAGE_BYTES = 256 * 1024 * 1024
const BATCH_DELAY_MS = 100
const OPEN_TIMEOUT_MS = 10_000
const NO_PAYLOAD: Uint8Array = new Uint8Array()
const sharedPayload = Buffer.allocUnsafeSlow(BLOCK_BYTES)

export interface CommandServer {
  readonly isOwn: (peer: string) => boolean
  readonly serve: (peer: string, channel: ChannelToCoordinator) => void
}

/** Accepts command streams from the worker's own coordinators. Nothing is read from other peers. */
export async function serveCommands(node: Libp2p, server: CommandServer): Promise<void> {
  await node.handle(
    COMMAND_PROTOCOL,
    (stream, { remotePeer }) => {
      const peer = remotePeer.toString()
      if (server.isOwn(peer)) server.serve(peer, new StreamChannel(stream))
      else stream.abort(new Error('commands are accepted from own coordinators only'))
    },
    { maxInboundStreams: 2, runOnLimitedConnection: true }
  )
}

export async function dialCommands(node: Libp2p, peer: string): Promise<ChannelToWorker | undefined> {
  return await dialChannel(connectionTo(node, peer), COMMAND_PROTOCOL)
}

/** Resolves with undefined if the peer does not speak the protocol. */
export async function dialChannel<Out, In>(
  connection: Connection,
  protocol: string
): Promise<CommandChannel<Out, In> | undefined> {
  try {
    const options = { signal: deadline(scalePeerTimeout(OPEN_TIMEOUT_MS)), runOnLimitedConnection: true }
    return new StreamChannel(await connection.newStream(protocol, options))
  } catch (error) {
    if (toError(error).name === 'UnsupportedProtocolError') return undefined
    throw toError(error)
  }
}

/** Only for trusted peers. A message is two length-prefixed frames: JSON, then its payload. */
export class StreamChannel<Out, In> implements CommandChannel<Out, In> {
  readonly #stream: Stream
  readonly #reader: StreamReader
  #queue: Uint8Array[] = []
  #unsentBytes = 0
  #writing = Promise.resolve()
  #timer: NodeJS.Timeout | undefined
  #immediate: NodeJS.Immediate | undefined

  constructor(stream: Stream) {
    this.#stream = stream
    this.#reader = new StreamReader(stream, WINDOW_BYTES)
    openWindow(stream)
  }

  send(message: Out, { payload = NO_PAYLOAD, canWait = false } = {}): void {
    if (this.#stream.status !== 'open') return
    for (const part of [...framed(Buffer.from(JSON.stringify(message))), ...framed(payload)]) {
      this.#queue.push(part)
      this.#unsentBytes += part.length
    }
    if (canWait) this.#timer ??= setTimeout(() => this.#flush(), BATCH_DELAY_MS)
    else this.#immediate ??= setImmediate(() => this.#flush())
  }

  async drained(): Promise<void> {
    if (this.#unsentBytes >= BULK_WRITE_BYTES) {
      this.#flush()
      await this.#writing
    }
    if (this.#stream.status !== 'open') throw new Error('the connection was closed')
  }

  async receive(handle: (message: In, payload: Uint8Array) => void): Promise<void> {
    const decoder = new TextDecoder()
    for (;;) {
      const json = await this.#reader.readMessage(MAX_MESSAGE_BYTES)
      const length = await this.#reader.nextLength(MAX_MESSAGE_BYTES)
      if (json === undefined || length === undefined) return
      const payload = length <= BLOCK_BYTES ? sharedPayload.subarray(0, length) : new Uint8Array(length)
      this.#reader.takeInto(payload)
      handle(JSON.parse(decoder.decode(json)) as In, payload)
    }
  }

  close(): void {
    this.#stream.abort(new Error('the command stream was closed'))
  }

  #flush(): void {
    clearTimeout(this.#timer)
    clearImmediate(this.#immediate)
    this.#timer = this.#immediate = undefined
    // A large payload is flushed at once, so it comes last. It is not copied.
    const large = (this.#queue.at(-1)?.length ?? 0) >= BULK_WRITE_BYTES ? this.#queue.splice(-1) : []
    const bytes = new Uint8ArrayList(Buffer.concat(this.#queue), ...large)
    this.#queue = []
    this.#writing = this.#writing
      .then(async () => {
        for (let at = 0; at < bytes.length; at += BULK_WRITE_BYTES)
          await write(this.#stream, bytes.sublist(at, Math.min(bytes.length, at + BULK_WRITE_BYTES)))
        this.#unsentBytes -= bytes.length
      })
      .catch(() => this.close())
  }
}
