import { setTimeout as delay } from 'node:timers/promises'
import type { Connection, MultiaddrConnection, Stream } from '@libp2p/interface'
import { Limiter } from '../../util/limits/limiter.ts'
import { TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import { deadline } from '../../util/deadline.ts'
import { rawConnectionOf } from '../libp2p/socket.ts'
import { StreamReader, toError } from '../stream-io.ts'
import { type Carrier, Link, readHead } from './link.ts'
import * as header from './resume-header.ts'

export const RESUME_PROTOCOL = '/nightshift/resume/1.0.0'
/** Received bytes are acknowledged in steps of at least this size. */
const ACK_BYTES = 128 * 1024
const ACK_READ_AHEAD_BYTES = 1024
const REDIAL = { attempts: 3, pauseMs: 500 } as const
/** Circuits per link. Without a limit, a peer that cuts each one could use up our requests at the relay. */
const REDIAL_RATE = { perSecond: 1, burst: 4 } as const

/** Opens another circuit to the same peer. */
export type Redial = (signal: AbortSignal) => Promise<Carrier>

/** A link whose ends have agreed to resume it. */
interface Resumable {
  readonly link: Link
  readonly ticket: header.ResumeTicket
  /** of the last resume header */
  sequence: number
}

interface Accepted extends Resumable {
  readonly rate: TokenBucket
}

interface Dialled extends Resumable {
  /** resolves with whether the peer has accepted the ticket */
  readonly agreed: Promise<boolean>
  /** the last move; each one waits for the one before */
  moves: Promise<unknown>
}

/**
 * Keeps relayed connections open when their circuit ends, as it does at a relay's traffic and time limits.
 *
 * After the handshake the dialler sends a ticket on a stream of its own, which then carries acknowledgements in both
 * directions. Whoever dialled the connection also finds its next carrier. The other end only waits for it.
 */
export class CircuitResumption {
  readonly #dialled = new WeakMap<Link, Dialled>()
  /** by link id */
  readonly #accepted = new Map<string, Accepted>()
  readonly #memory = new Limiter<Link>()
  readonly #stop = new AbortController()

  /** Lets links end with their carriers. */
  stop(): void {
    this.#stop.abort(new Error('the node is closing'))
  }

  /** Offers a ticket on a connection that this node has dialled. */
  offer(connection: Connection, redial: Redial): void {
    const link = linkOf(connection)
    if (link === undefined) return
    const agreed = Promise.withResolvers<boolean>()
    const dialled: Dialled = {
      link,
      ticket: header.newTicket(),
      sequence: 0,
      agreed: agreed.promise,
      moves: Promise.resolve()
    }
    this.#dialled.set(link, dialled)
    const rate = new TokenBucket(REDIAL_RATE.perSecond, REDIAL_RATE.burst, performance.now())
    const run = async (): Promise<void> => {
      const signal = deadline(LIMITS.relayResumeMs, this.#stop.signal)
      const stream = await connection.newStream(RESUME_PROTOCOL, { signal, runOnLimitedConnection: true })
      const reader = new StreamReader(stream, ACK_READ_AHEAD_BYTES)
      const onCut = (): void => this.#recover(dialled, redial, rate)
      await this.#retain(link, { stream, reader, greeting: dialled.ticket }, onCut, async () => {
        await reader.readExactly(header.COUNT_BYTES, signal)
        agreed.resolve(true)
      })
    }
    void run()
      .catch(() => undefined)
      .finally(() => agreed.resolve(false))
  }

  /** Handles `RESUME_PROTOCOL`. */
  readonly serve = async (stream: Stream, connection: Connection): Promise<void> => {
    const link = linkOf(connection)
    if (link?.direction !== 'inbound') throw new Error('only the dialler of a relayed connection offers a ticket')
    const reader = new StreamReader(stream, ACK_READ_AHEAD_BYTES)
    const ticket = Buffer.from(await reader.readExactly(header.TICKET_BYTES, deadline(LIMITS.relayResumeMs)))
    const id = header.idOfTicket(ticket)
    if (this.#accepted.has(id)) throw new Error('the link id is in use')
    // Each resumption can make this node send the retained bytes again. Twice the dialler's rate allows for jitter.
    const rate = new TokenBucket(2 * REDIAL_RATE.perSecond, 2 * REDIAL_RATE.burst, performance.now())
    const accepted: Accepted = { link, ticket, sequence: 0, rate }
    this.#accepted.set(id, accepted)
    let timer: NodeJS.Timeout | undefined
    const onCut = (): void => {
      clearTimeout(timer)
      timer = setTimeout(() => {
        if (link.carrier === undefined) link.abort(new Error('the peer has not resumed the relayed connection'))
      }, LIMITS.relayResumeMs).unref()
    }
    try {
      await this.#retain(link, { stream, reader, greeting: header.encodeCount(0) }, onCut)
    } finally {
      clearTimeout(timer)
      this.#accepted.delete(id)
    }
  }

  /** Whether a connection that this node has dialled can change its carrier. */
  async canMove(link: Link): Promise<boolean> {
    return (await this.#dialled.get(link)?.agreed) === true
  }

  /** Moves a dialled link to another carrier. If that fails, the link goes back to the relay. */
  async move(link: Link, carrier: Carrier): Promise<void> {
    const dialled = this.#dialled.get(link)
    if (dialled === undefined) throw new Error('only the dialler moves a connection')
    const move = dialled.moves.then(async () => {
      await resumeOn(carrier, dialled, deadline(LIMITS.relayResumeMs / 2, this.#stop.signal))
    })
    dialled.moves = move.catch(() => undefined)
    await move.catch((error: unknown) => {
      link.reportIfCut()
      throw error
    })
  }

  /**
   * Reads the first bytes of an inbound circuit.
   * @returns a link for a new connection, or undefined if the circuit has resumed one
   */
  async receive(circuit: MultiaddrConnection, signal: AbortSignal): Promise<Link | undefined> {
    const head = await readHead(circuit, header.MAGIC_BYTES, signal)
    if (!header.startsWithMagic(head)) return new Link(circuit, head)
    await this.accept(circuit, signal, head)
    return undefined
  }

  /** Resumes the link that a carrier's header names. */
  async accept(carrier: Carrier, signal: AbortSignal, head: Buffer = Buffer.alloc(0)): Promise<void> {
    const missing = header.HEADER_BYTES - head.length
    const bytes = missing > 0 ? Buffer.concat([head, await readHead(carrier, missing, signal)]) : head
    const accepted = this.#accepted.get(header.idOfHeader(bytes))
    const request = accepted === undefined ? undefined : header.decodeHeader(accepted.ticket, bytes)
    if (accepted === undefined || request === undefined || request.sequence <= accepted.sequence)
      throw new Error('there is no such connection to resume')
    if (!accepted.rate.tryTake(performance.now())) throw new Error('the connection is resumed too often')
    accepted.sequence = request.sequence
    const { link } = accepted
    link.detach()
    try {
      carrier.send(header.encodeCount(link.received))
      link.continueOn({ carrier, early: bytes.subarray(header.HEADER_BYTES) }, request.received)
    } finally {
      link.reportIfCut()
    }
  }

  /** Keeps a link resumable and exchanges acknowledgements, until their stream ends with the connection. */
  async #retain(
    link: Link,
    { stream, reader, greeting }: { stream: Stream; reader: StreamReader; greeting: Uint8Array },
    onCut: () => void,
    afterGreeting?: () => Promise<void>
  ): Promise<void> {
    let reported = 0
    const onReceived = (total: number): void => {
      if (total - reported < ACK_BYTES || stream.writeStatus !== 'writable') return
      reported = total
      stream.send(header.encodeCount(total))
    }
    link.retain({ onCut, onReceived, onRetained: bytes => this.#account(link, bytes) })
    try {
      stream.send(greeting)
      await afterGreeting?.()
      await readAcknowledgements(link, reader, this.#stop.signal)
    } finally {
      link.stopRetaining()
      stream.abort(new Error('the connection is no longer resumable'))
    }
  }

  #account(link: Link, bytes: number): void {
    this.#memory.hold(link, undefined, bytes)
    if (bytes === 0) return
    for (const largest of this.#memory.evict(LIMITS.relayResumeBytes, 'largest')) largest.acknowledge(largest.sent)
  }

  #recover(dialled: Dialled, redial: Redial, rate: TokenBucket): void {
    const { link } = dialled
    const signal = deadline(LIMITS.relayResumeMs, this.#stop.signal)
    const recover = async (): Promise<void> => {
      for (let attempt = 1; link.status === 'open' && link.carrier === undefined; attempt++) {
        await delay(rate.take(1, performance.now()), undefined, { signal })
        try {
          await resumeOn(await redial(signal), dialled, signal)
        } catch (error) {
          if (attempt >= REDIAL.attempts) throw error
          await delay(REDIAL.pauseMs, undefined, { signal })
        }
      }
    }
    dialled.moves = dialled.moves.then(recover).catch((error: unknown) => link.abort(toError(error)))
  }
}

/** Undefined unless the connection was made through a relay. */
export function linkOf(connection: Connection): Link | undefined {
  const raw = rawConnectionOf(connection)
  return raw instanceof Link ? raw : undefined
}

async function resumeOn(carrier: Carrier, dialled: Dialled, signal: AbortSignal): Promise<void> {
  const { link, ticket } = dialled
  try {
    link.detach()
    carrier.send(header.encodeHeader(ticket, { sequence: ++dialled.sequence, received: link.received }))
    const reply = await readHead(carrier, header.COUNT_BYTES, signal)
    link.continueOn({ carrier, early: reply.subarray(header.COUNT_BYTES) }, header.decodeCount(reply))
  } catch (error) {
    carrier.abort(toError(error))
    throw error
  }
}

async function readAcknowledgements(link: Link, reader: StreamReader, signal: AbortSignal): Promise<void> {
  for (let last = 0; ;) {
    const offset = header.decodeCount(await reader.readExactly(header.COUNT_BYTES, signal))
    // Each one must stand for real traffic, or a peer could keep this loop busy for free.
    if (offset < last + ACK_BYTES || offset > link.sent) throw new Error('the acknowledgement is out of range')
    link.acknowledge(offset)
    last = offset
  }
}
