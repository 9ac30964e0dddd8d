import { Socket, type TcpNetConnectOpts } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import type { TLSSocket } from 'node:tls'
import { buildConnector } from 'undici'
import { RateLimiter } from '../../limits/rate.ts'
import { rest } from '../breaks.ts'
import { closeByReset, resetAtClose } from './close-by-reset.ts'
import type { Tunnel } from './proxy.ts'

/** Longest time until a connection is encrypted, milliseconds. */
const HANDSHAKE_MS = 10_000
/** A piece that TLS takes longer for is costly, milliseconds. One of content takes a tenth of that. */
const COSTLY_MS = 5
/** Until then all pieces take turns: the next connection may have a costly one too. */
let calmAt = 0

interface ConnectorOptions extends Pick<TcpNetConnectOpts, 'lookup' | 'autoSelectFamily'> {
  readonly tunnel?: Tunnel
}

/**
 * How `fetch` connects to servers of others.
 * @param signal ends connections that are not made yet, which that of `fetch` does not
 */
export function connectorInTurns(
  { tunnel, ...options }: ConnectorOptions,
  signal?: AbortSignal
): buildConnector.connector {
  // its types do not say that it returns the socket, and takes any stream
  const dial = buildConnector(options) as (target: object, done: buildConnector.Callback) => TLSSocket
  const connect = (target: buildConnector.Options, done: buildConnector.Callback, proxied?: Socket): void => {
    if (proxied !== undefined && target.protocol !== 'https:') return done(null, proxied)
    // not as an option of the socket: Node would keep each one for as long as the signal
    const giveUp = (): void => void socket.destroy(new Error('the connection is not wanted any more'))
    const end: buildConnector.Callback = (...result) => {
      signal?.removeEventListener('abort', giveUp)
      done(...result)
    }
    const address = { ...options, host: target.hostname, port: Number(target.port || 443) }
    const socket =
      target.protocol === 'https:'
        ? connectInTurns(address, httpSocket => dial({ ...target, httpSocket }, end), proxied)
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
 * Connects to a server of others with TLS. Node checks all certificates that come, in this thread and also when none is
 * trusted: made-up ones take seconds, and many connections would stop the process for the sum of their times. So TLS
 * gets its bytes from here, in turns until it has begun. Later it can be sent keys and tickets without end, which take
 * 3 seconds a megabyte: then the turns come back.
 * @param secure begins TLS on a stream
 * @param proxied an open tunnel to the address
 */
export function connectInTurns(
  address: TcpNetConnectOpts,
  secure: (stream: Duplex) => TLSSocket,
  proxied?: Socket
): TLSSocket {
  /** takes the piece that waits for its turn out of the line; all else comes behind it */
  let leaveLine: (() => void) | undefined
  const tcp = (proxied ?? new Socket({ allowHalfOpen: true })).setNoDelay().pause()
  const stream = new Duplex({
    // TLS may have more for its reader after both ends
    autoDestroy: false,
    // a piece that waited in it would be worked on outside of its turn
    readableHighWaterMark: 0,
    read: () => leaveLine === undefined && tcp.resume(),
    write: (bytes: Buffer, _, done) => tcp.write(bytes, done),
    final: done => tcp.end(done)
  })
  stream.cork()
  const socket = secure(stream)
  // it takes this from the stream: once its server had ended it, it would stay in the pool for the next request
  socket.allowHalfOpen = false
  let site = address.host ?? ''
  if (proxied !== undefined) stream.uncork()
  else
    tcp.connect(address, () => {
      // an address, or the network of a customer on IPv6
      site = (tcp.remoteAddress ?? '').split(':', 3).join()
      closeByReset(tcp)
      stream.uncork()
    })
  const fail = (error: Error): void => void socket.destroy(error)
  const late = setTimeout(() => {
    // the libraries for buckets try again after this code
    fail(Object.assign(new Error(`${address.host ?? 'its server'} did not answer in time`), { code: 'ETIMEDOUT' }))
  }, HANDSHAKE_MS).unref()
  const hasHandshake = recordReader()
  let isSecure = false
  const pass = (piece: Buffer): void => {
    leaveLine = undefined
    const [start, cpu] = [performance.now(), isSecure ? undefined : process.cpuUsage()]
    if (!isSecure && isInDebt(site))
      return fail(new Error('handshakes with its server take too much work: try again in five minutes'))
    try {
      stream.push(piece)
    } catch (error) {
      // the readers of the connection run in here: their error would end the line for all
      fail(error as Error)
    }
    const ms = performance.now() - start
    // a busy machine is no fault of the server
    if (cpu !== undefined) countStall(site, Math.min(ms, process.cpuUsage(cpu).user / 1000))
    // not for handshakes: they take turns anyway, and a row of them would leave all content a piece a turn
    else if (ms > COSTLY_MS) calmAt = start + 2 * ms
    if (tcp.readableEnded) stream.push(null)
  }
  tcp.on('data', (piece: Buffer) => {
    // a second handshake would bring certificates again
    if (hasHandshake(piece) && isSecure) return fail(new Error('its server begins with TLS a second time'))
    if (isSecure && performance.now() > calmAt) pass(piece)
    else leaveLine = inTurn(site, () => pass(piece))
    if (leaveLine !== undefined || stream.isPaused()) tcp.pause()
  })
  tcp.on('end', () => leaveLine === undefined && stream.push(null)).on('error', fail)
  // Node has no listener for errors between two requests, and after a change of protocol
  socket.on('error', fail).once('secureConnect', () => {
    isSecure = true
    clearTimeout(late)
  })
  socket.once('close', () => {
    clearTimeout(late)
    leaveLine?.()
    tcp.destroy()
  })
  // a connection that is not in use keeps no command from ending
  return Object.assign(socket, { ref: () => tcp.ref() && socket, unref: () => tcp.unref() && socket })
}

/** No honest piece of a handshake takes so long, milliseconds. */
const STALL_MS = 100
/** A site has so many milliseconds for such pieces. With turns alone, all other handshakes would be too late. */
const STALLS = { perSecond: 10, atOnce: 1000 }
const stalls = new RateLimiter(STALLS)

function countStall(site: string, ms: number): void {
  if (ms <= STALL_MS) return
  const now = performance.now()
  stalls.of(site, now).take(ms, now)
}

function isInDebt(site: string): boolean {
  return stalls.isExceeded(site, performance.now())
}

/** Pieces share a turn until it has taken so long, milliseconds: on a busy node, turns are too few for one each. */
const TURN_MS = 20
/** A site has one place in the line: other servers need not wait for all its connections. */
const line = new Map<string, Set<() => void>>()
let isServing = false

/** Returns what takes the work out of the line. */
function inTurn(site: string, work: () => void): () => void {
  const ofSite = line.get(site) ?? new Set()
  line.set(site, ofSite.add(work))
  if (!isServing) void serveLine()
  return () => ofSite.delete(work)
}

async function serveLine(): Promise<void> {
  isServing = true
  await setImmediate()
  while (line.size > 0) {
    const start = performance.now()
    for (const [site, ofSite] of line) {
      const [work] = ofSite
      line.delete(site)
      if (work === undefined) continue
      ofSite.delete(work)
      line.set(site, ofSite)
      work()
      if (performance.now() - start > TURN_MS) break
    }
    await rest(performance.now() - start)
  }
  isServing = false
}

/** A record of TLS begins with its type, two bytes of version and two of length. */
const [HEAD_BYTES, HANDSHAKE] = [5, 22]

/** Follows the records on a connection, and says of each piece whether it has a part of one of a handshake. */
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
