import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import type { Prng } from './prng.ts'

/** `forth`: from the dialler to the target. */
export type Direction = 'forth' | 'back'

export interface LinkConditions {
  readonly forth: Conditions
  readonly back: Conditions
  /** per connection, at random times */
  readonly resetsPerMinute: number
}

interface ProxyStats {
  readonly connections: number
  readonly resets: number
  /** bytes delivered, by direction */
  readonly passed: Readonly<Record<Direction, number>>
  readonly swallowed: number
  /** peak bytes in flight in one direction of one connection */
  readonly peak: number
}

/** Further concurrent connections are refused. */
const MAX_CONNECTIONS = 64

export const NO_IMPAIRMENT: Conditions = { latencyMs: 0, jitterMs: 0, bandwidth: 0 }

const HEALTHY: LinkConditions = { forth: NO_IMPAIRMENT, back: NO_IMPAIRMENT, resetsPerMinute: 0 }
const MINUTE_MS = 60_000

interface Connection {
  readonly near: Socket
  readonly far: Socket
  readonly forth: Pipe
  readonly back: Pipe
  timer?: NodeJS.Timeout
}

/**
 * A loopback TCP proxy that injects latency, bandwidth limits, resets and one- or two-way partitions. Buffers at most
 * 2 MiB per connection, then applies backpressure.
 */
export class ChaosProxy {
  readonly #server: Server
  readonly #prng: Prng
  readonly #connections = new Set<Connection>()
  #target: number
  #conditions: LinkConditions = HEALTHY
  readonly #cut = new Set<Direction>()
  readonly #past = { connections: 0, resets: 0, forth: 0, back: 0, swallowed: 0, peak: 0 }

  private constructor(server: Server, target: number, prng: Prng) {
    this.#server = server
    this.#target = target
    this.#prng = prng
    server.maxConnections = MAX_CONNECTIONS
    server.on('connection', socket => this.#accept(socket))
  }

  /** Listens on a free loopback port and forwards to port `target`. The PRNG drives jitter and resets. */
  static async open(target: number, prng: Prng): Promise<ChaosProxy> {
    const server = createServer({ allowHalfOpen: true, noDelay: true })
    const link = new ChaosProxy(server, target, prng)
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    return link
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port
  }

  /** Source ports of the proxied connections, for detecting any that bypass the proxy. */
  get outgoing(): readonly number[] {
    return [...this.#connections].flatMap(({ far }) => far.localPort ?? [])
  }

  get stats(): ProxyStats {
    const { connections, resets, forth, back, swallowed, peak } = this.#past
    const open = [...this.#connections]
    const sum = (of: (connection: Connection) => number): number =>
      open.reduce((total, connection) => total + of(connection), 0)
    return {
      connections,
      resets,
      passed: { forth: forth + sum(it => it.forth.passed), back: back + sum(it => it.back.passed) },
      swallowed: swallowed + sum(it => it.forth.swallowed + it.back.swallowed),
      peak: Math.max(peak, ...open.map(it => Math.max(it.forth.peak, it.back.peak)))
    }
  }

  /** Routes new connections to another port after the target restarts. */
  retarget(port: number): void {
    this.#target = port
  }

  /** Changes the conditions for new data. Data in flight is unaffected. */
  set(conditions: LinkConditions): void {
    this.#conditions = conditions
    for (const connection of this.#connections) this.#scheduleReset(connection)
  }

  /** Silently drops all traffic in these directions, including connection closes. */
  partition(...directions: readonly Direction[]): void {
    for (const direction of directions) this.#cut.add(direction)
  }

  /** Ends a partition. Connections that lost bytes are reset, because a TCP stream cannot have gaps. */
  endPartition(): void {
    this.#cut.clear()
    for (const connection of [...this.#connections])
      if (connection.forth.torn || connection.back.torn) this.#drop(connection)
  }

  /** Clears all faults. */
  heal(): void {
    this.set(HEALTHY)
    this.endPartition()
  }

  /** Resets every connection. Returns how many there were. */
  reset(): number {
    const open = [...this.#connections]
    for (const connection of open) this.#reset(connection)
    return open.length
  }

  async close(): Promise<void> {
    const closed = once(this.#server, 'close')
    this.#server.close()
    for (const connection of [...this.#connections]) this.#drop(connection)
    await closed
  }

  #accept(near: Socket): void {
    const far = connect({ host: '127.0.0.1', port: this.#target, allowHalfOpen: true, noDelay: true })
    const pipe = (direction: Direction, from: Socket, to: Socket): Pipe =>
      new Pipe({
        from,
        to,
        conditions: () => this.#conditions[direction],
        fraction: () => this.#prng.fraction(),
        dropsTraffic: () => this.#cut.has(direction)
      })
    const connection: Connection = { near, far, forth: pipe('forth', near, far), back: pipe('back', far, near) }
    this.#connections.add(connection)
    this.#past.connections++
    this.#scheduleReset(connection)
    this.#watch(connection, near, connection.forth)
    this.#watch(connection, far, connection.back)
  }

  /** When one side closes, the other is closed too, unless a partition hides it. */
  #watch(connection: Connection, side: Socket, outward: Pipe): void {
    const direction = outward === connection.forth ? 'forth' : 'back'
    let failed = false
    side.on('error', () => {
      failed = true
    })
    side.on('close', () => {
      if (!this.#connections.has(connection)) return
      if (this.#cut.has(direction)) outward.torn = true
      else if (failed || (connection.near.destroyed && connection.far.destroyed)) this.#drop(connection)
    })
  }

  #scheduleReset(connection: Connection): void {
    clearTimeout(connection.timer)
    const { resetsPerMinute } = this.#conditions
    if (resetsPerMinute <= 0) return
    const wait = (-Math.log(1 - this.#prng.fraction()) * MINUTE_MS) / resetsPerMinute
    connection.timer = setTimeout(() => this.#reset(connection), wait)
  }

  #reset(connection: Connection): void {
    this.#past.resets++
    this.#drop(connection)
  }

  /** Resets both sides and discards data in flight. */
  #drop(connection: Connection): void {
    if (!this.#connections.delete(connection)) return
    clearTimeout(connection.timer)
    const { near, far, forth, back } = connection
    for (const pipe of [forth, back]) {
      this.#past.swallowed += pipe.swallowed
      this.#past.peak = Math.max(this.#past.peak, pipe.peak)
      pipe.close()
    }
    this.#past.forth += forth.passed
    this.#past.back += back.passed
    // A connecting socket is reset once connected. A plain end() would leave the target half-open.
    for (const socket of [near, far]) socket.resetAndDestroy()
  }
}

interface Conditions {
  /** minimum delay */
  readonly latencyMs: number
  /** maximum additional random delay; order is preserved */
  readonly jitterMs: number
  /** bytes per second; 0 means no limit */
  readonly bandwidth: number
}

/** High-water mark per direction and connection, at which the sender is paused. */
export const PIPE_BYTES = 1024 * 1024
/** Maximum segment size under a bandwidth limit, to smooth the flow. */
const PIECE_BYTES = 16 * 1024

interface QueuedSegment {
  /** milliseconds, as of performance.now() */
  readonly due: number
  /** undefined: the end of the stream */
  readonly data: Buffer | undefined
}

interface PipeInit {
  readonly from: Socket
  readonly to: Socket
  readonly conditions: () => Conditions
  /** in [0, 1), for jitter */
  readonly fraction: () => number
  /** true while traffic is being dropped */
  readonly dropsTraffic: () => boolean
}

/** One direction of a connection: forwards data in order, delayed and rate-limited. */
class Pipe {
  readonly #init: PipeInit
  readonly #waiting: QueuedSegment[] = []
  #queued = 0
  #lastDue = 0
  /** earliest time at which the next segment can be sent */
  #free = 0
  #timer: NodeJS.Timeout | undefined
  #full = false
  /** peak bytes in flight */
  peak = 0
  passed = 0
  swallowed = 0
  /** data was dropped, so the stream cannot continue */
  torn = false

  constructor(init: PipeInit) {
    this.#init = init
    init.from.on('data', (data: Buffer) => this.#take(data))
    init.from.on('end', () => this.#end())
    init.to.on('drain', () => {
      this.#full = false
      this.#pump()
    })
  }

  close(): void {
    clearTimeout(this.#timer)
    this.#waiting.length = 0
    this.#queued = 0
  }

  #take(data: Buffer): void {
    if (this.#init.dropsTraffic()) {
      this.torn = true
      this.swallowed += data.length
      return
    }
    const { bandwidth } = this.#init.conditions()
    const size = bandwidth > 0 ? PIECE_BYTES : data.length
    for (let at = 0; at < data.length; at += size) this.#enqueue(data.subarray(at, at + size), bandwidth)
    if (this.#queued >= PIPE_BYTES) this.#init.from.pause()
    this.peak = Math.max(this.peak, this.#queued)
    this.#pump()
  }

  #end(): void {
    if (this.#init.dropsTraffic()) {
      this.torn = true
      return
    }
    this.#enqueue(undefined, 0)
    this.#pump()
  }

  #enqueue(data: Buffer | undefined, bandwidth: number): void {
    const { latencyMs, jitterMs } = this.#init.conditions()
    const size = data?.length ?? 0
    const leaves = Math.max(performance.now(), this.#free)
    if (bandwidth > 0) this.#free = leaves + (size / bandwidth) * 1000
    const arrives = (bandwidth > 0 ? this.#free : leaves) + latencyMs + jitterMs * this.#init.fraction()
    this.#lastDue = Math.max(this.#lastDue, arrives)
    this.#waiting.push({ due: this.#lastDue, data })
    this.#queued += size
  }

  #pump(): void {
    clearTimeout(this.#timer)
    const { from, to, dropsTraffic } = this.#init
    for (let next = this.#waiting[0]; next !== undefined && !this.#full; next = this.#waiting[0]) {
      const early = next.due - performance.now()
      if (early > 0) {
        this.#timer = setTimeout(() => this.#pump(), Math.ceil(early))
        break
      }
      this.#waiting.shift()
      const size = next.data?.length ?? 0
      this.#queued -= size
      if (dropsTraffic()) {
        this.torn = true
        this.swallowed += size
      } else if (next.data === undefined) to.end()
      else {
        this.passed += size
        this.#full = !to.write(next.data)
      }
    }
    if (this.#queued < PIPE_BYTES / 2 && from.isPaused()) from.resume()
  }
}
