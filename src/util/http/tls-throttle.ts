import { Socket, type TcpNetConnectOpts } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import type { TLSSocket } from 'node:tls'
import { buildConnector } from 'undici'
import { RateLimiter } from '../limits/rate.ts'
import { rest } from '../time-slicing.ts'
import { closeByReset, resetAtClose } from './close-by-reset.ts'
import type { Tunnel } from './proxy.ts'

/** Timeout for connecting and the TLS handshake. */
const HANDSHAKE_MS = 10_000
/** A read that takes TLS longer than this is expensive. Application data takes a tenth. */
const COSTLY_MS = 5
/** Until this time all reads are queued, since other connections may have expensive ones too. */
let throttleUntil = 0

interface ConnectorOptions extends Pick<TcpNetConnectOpts, 'lookup' | 'autoSelectFamily'> {
  readonly tunnel?: Tunnel
}

/**
 * The `fetch` connector for untrusted servers.
 * @param signal aborts pending connections, which the signal of `fetch` does not
 */
export function throttledConnector(
  { tunnel, ...options }: ConnectorOptions,
  signal?: AbortSignal
): buildConnector.connector {
  // The limits of `boundedDispatcher` cover only HTTP/1.1.
  const connector = buildConnector({ ...options, allowH2: false })
  // The types omit that it returns the socket and accepts any stream.
  const dial = connector as (target: object, done: buildConnector.Callback) => TLSSocket
  const connect = (target: buildConnector.Options, done: buildConnector.Callback, proxied?: Socket): void => {
    if (proxied !== undefined && target.protocol !== 'https:') return done(null, proxied)
    // Not the socket's `signal` option: Node would retain every socket for the signal's lifetime.
    const giveUp = (): void => void socket.destroy(new Error('the connection attempt was aborted'))
    const end: buildConnector.Callback = (...result) => {
      signal?.removeEventListener('abort', giveUp)
      done(...result)
    }
    const address = { ...options, host: target.hostname, port: Number(target.port || 443) }
    const socket =
      target.protocol === 'https:'
        ? connectThrottledTls(address, httpSocket => dial({ ...target, httpSocket }, end), proxied)
        : resetAtClose(dial(target, end))
    if (signal?.aborted === true) giveUp()
    else signal?.addEventListener('abort', giveUp)
  }
  return (target, done) => {
    const opening = tunnel?.(target, signal)
    if (opening === undefined) connect(target, done)
    else opening.then(socket => connect(target, done, socket)).catch((error: Error) => done(error, null))
  }
}

/**
 * Opens a TLS connection whose CPU use is scheduled fairly. Node verifies certificates on the main thread, even
 * untrusted ones, and crafted ones take seconds. So handshake input goes through a round-robin queue. Queueing resumes
 * if the server later floods key updates or session tickets, which cost 3 s per megabyte.
 * @param secure starts TLS on a stream
 * @param proxied an open tunnel to the address
 */
export function connectThrottledTls(
  address: TcpNetConnectOpts,
  secure: (stream: Duplex) => TLSSocket,
  proxied?: Socket
): TLSSocket {
  /** cancels the queued read; later input waits behind it */
  let dequeue: (() => void) | undefined
  const tcp = (proxied ?? new Socket({ allowHalfOpen: true })).setNoDelay().pause()
  const stream = new Duplex({
    // TLS may still have data to deliver after both sides have ended.
    autoDestroy: false,
    // Buffered data would be processed outside its time slice.
    readableHighWaterMark: 0,
    read: () => dequeue === undefined && tcp.resume(),
    write: (bytes: Buffer, _, done) => tcp.write(bytes, done),
    final: done => tcp.end(done)
  })
  stream.cork()
  const socket = secure(stream)
  // Inherited from the stream, this would keep a socket pooled after the server closed it.
  socket.allowHalfOpen = false
  let subnet = address.host ?? ''
  if (proxied !== undefined) stream.uncork()
  else
    tcp.connect(address, () => {
      // An IPv4 address or an IPv6 /48.
      subnet = (tcp.remoteAddress ?? '').split(':', 3).join()
      closeByReset(tcp)
      stream.uncork()
    })
  const fail = (error: Error): void => void socket.destroy(error)
  const timeout = setTimeout(() => {
    // The object storage SDKs retry on this code.
    fail(Object.assign(new Error(`${address.host ?? 'its server'} did not answer in time`), { code: 'ETIMEDOUT' }))
  }, HANDSHAKE_MS).unref()
  const hasHandshake = recordReader()
  let isSecure = false
  const pass = (piece: Buffer): void => {
    dequeue = undefined
    const [start, cpu] = [performance.now(), isSecure ? undefined : process.cpuUsage()]
    if (!isSecure && isInDebt(subnet))
      return fail(new Error('handshakes with its server take too much work: try again in five minutes'))
    try {
      stream.push(piece)
    } catch (error) {
      // Readers run synchronously here, and their error would stop the shared queue.
      fail(error as Error)
    }
    const ms = performance.now() - start
    // Cap by CPU time, so that local load is not charged to the server.
    if (cpu !== undefined) countStall(subnet, Math.min(ms, process.cpuUsage(cpu).user / 1000))
    // Handshakes are queued anyway, and counting them would throttle all downloads.
    else if (ms > COSTLY_MS) throttleUntil = start + 2 * ms
    if (tcp.readableEnded) stream.push(null)
  }
  tcp.on('data', (piece: Buffer) => {
    // Renegotiation would bring more certificates.
    if (hasHandshake(piece) && isSecure) return fail(new Error('the server attempted TLS renegotiation'))
    if (isSecure && performance.now() > throttleUntil) pass(piece)
    else dequeue = enqueue(subnet, () => pass(piece))
    if (dequeue !== undefined || stream.isPaused()) tcp.pause()
  })
  tcp.on('end', () => dequeue === undefined && stream.push(null)).on('error', fail)
  // Node has no error listener between requests or after a protocol upgrade.
  socket.on('error', fail).once('secureConnect', () => {
    isSecure = true
    clearTimeout(timeout)
  })
  socket.once('close', () => {
    clearTimeout(timeout)
    dequeue?.()
    tcp.destroy()
  })
  // An idle connection must not keep the process alive.
  return Object.assign(socket, { ref: () => tcp.ref() && socket, unref: () => tcp.unref() && socket })
}

/** No honest handshake read takes this long. */
const STALL_MS = 100
/** Stall budget per subnet, in milliseconds. With queueing alone, other handshakes would time out. */
const STALLS = { perSecond: 10, burst: 1000 }
const stalls = new RateLimiter(STALLS)

function countStall(subnet: string, ms: number): void {
  if (ms <= STALL_MS) return
  const now = performance.now()
  stalls.of(subnet, now).take(ms, now)
}

function isInDebt(subnet: string): boolean {
  return stalls.isExceeded(subnet, performance.now())
}

/** Reads are batched up to this long: a busy node has too few event loop turns for one each. */
const SLICE_MS = 20
/** Round robin by subnet, so that one server's many connections do not delay others. */
const queue = new Map<string, Set<() => void>>()
let isServing = false

/** Queues work and returns a function that cancels it. */
function enqueue(subnet: string, work: () => void): () => void {
  const pending = queue.get(subnet) ?? new Set()
  queue.set(subnet, pending.add(work))
  if (!isServing) void drainQueue()
  return () => pending.delete(work)
}

async function drainQueue(): Promise<void> {
  isServing = true
  await setImmediate()
  while (queue.size > 0) {
    const start = performance.now()
    for (const [subnet, pending] of queue) {
      const [work] = pending
      queue.delete(subnet)
      if (work === undefined) continue
      pending.delete(work)
      queue.set(subnet, pending)
      work()
      if (performance.now() - start > SLICE_MS) break
    }
    await rest(performance.now() - start)
  }
  isServing = false
}

/** A TLS record header: type, two version bytes, two length bytes. */
const [HEAD_BYTES, HANDSHAKE] = [5, 22]

/** Tracks TLS record boundaries, and reports whether each buffer overlaps a handshake record. */
function recordReader(): (piece: Buffer) => boolean {
  let [type, inHead, length, at] = [0, 0, 0, 0]
  return piece => {
    let isFound = at > 0 && type === HANDSHAKE
    for (; at < piece.length; at++) {
      const byte = piece.readUInt8(at)
      if (inHead === 0) type = byte
      isFound ||= type === HANDSHAKE
      length = ((length & 0xff) << 8) | byte
      inHead = (inHead + 1) % HEAD_BYTES
      if (inHead === 0) at += length
    }
    at -= piece.length
    return isFound
  }
}
