import { Socket, type TcpNetConnectOpts } from 'node:net'
import { Duplex } from 'node:stream'
import type { TLSSocket } from 'node:tls'
import { buildConnector } from 'undici'
import { turnToParse } from './breaks.ts'

/** Longest time until a connection is encrypted, milliseconds. */
const HANDSHAKE_MS = 10_000
/** A piece that TLS takes longer for is costly, milliseconds. One of content takes a tenth of that. */
const COSTLY_MS = 5
/** Until then all pieces take turns: the next connection may have a costly one too. */
let calmAt = 0

type Lookup = Pick<TcpNetConnectOpts, 'lookup' | 'autoSelectFamily'>

/** How `fetch` connects to servers of others. */
export function connectorInTurns(options: Lookup): buildConnector.connector {
  const dial = buildConnector(options)
  // its types do not say that it returns the socket, and takes any stream
  const secure = dial as (target: object, done: buildConnector.Callback) => TLSSocket
  return (target, done) => {
    if (target.protocol !== 'https:') return dial(target, done)
    const address = { ...options, host: target.hostname, port: Number(target.port || 443) }
    connectInTurns(address, httpSocket => secure({ ...target, httpSocket }, done))
  }
}

/**
 * Connects to a server of others with TLS. Node checks all certificates that come, in this thread and also when none is
 * trusted: made-up ones take seconds, and many connections would stop the process for the sum of their times. So TLS
 * gets its bytes from here, in turns until it has begun. Later it can be sent keys and tickets without end, which take
 * 3 seconds a megabyte: then the turns come back.
 * @param secure begins TLS on a stream
 */
export function connectInTurns(address: TcpNetConnectOpts, secure: (stream: Duplex) => TLSSocket): TLSSocket {
  /** a piece that waits for its turn; all else comes behind it */
  let waiting: Promise<void> | undefined
  const tcp = new Socket({ allowHalfOpen: true }).setNoDelay().pause()
  const stream = new Duplex({
    // TLS may have more for its reader after both ends
    autoDestroy: false,
    // a piece that waited in it would be worked on outside of its turn
    readableHighWaterMark: 0,
    read: () => waiting === undefined && tcp.resume(),
    write: (bytes: Buffer, _, done) => tcp.write(bytes, done),
    final: done => tcp.end(done)
  })
  stream.cork()
  const socket = secure(stream)
  tcp.connect(address, () => stream.uncork())
  const closed = new AbortController()
  const fail = (error: Error): void => void socket.destroy(error)
  const late = setTimeout(() => fail(new Error('its server did not begin with TLS in time')), HANDSHAKE_MS).unref()
  const hasHandshake = recordReader()
  let isSecure = false
  const pass = (piece: Buffer): void => {
    waiting = undefined
    const start = performance.now()
    stream.push(piece)
    const ms = performance.now() - start
    if (ms > COSTLY_MS) calmAt = start + 2 * ms
  }
  tcp.on('data', (piece: Buffer) => {
    // a second handshake would bring certificates again
    if (hasHandshake(piece) && isSecure) return fail(new Error('its server begins with TLS a second time'))
    if (isSecure && performance.now() > calmAt) pass(piece)
    else waiting = turnOf(tcp.remoteAddress ?? '', closed.signal).then(() => pass(piece), fail)
    if (waiting !== undefined || stream.isPaused()) tcp.pause()
  })
  tcp.on('end', () => void Promise.resolve(waiting).then(() => stream.push(null))).on('error', fail)
  socket.once('secureConnect', () => {
    isSecure = true
    clearTimeout(late)
  })
  socket.once('close', () => {
    clearTimeout(late)
    closed.abort()
    tcp.destroy()
  })
  // a connection that is not in use keeps no command from ending
  return Object.assign(socket, { ref: () => tcp.ref() && socket, unref: () => tcp.unref() && socket })
}

const lastTurns = new Map<string, Promise<void>>()

/** An address, or a site on IPv6, has one place in the line: other servers need not wait for all its connections. */
async function turnOf(ip: string, signal: AbortSignal): Promise<void> {
  const site = ip.split(':', 3).join()
  const take = async (): Promise<void> => await turnToParse(Infinity, signal)
  const turn = lastTurns.get(site)?.then(take, take) ?? take()
  lastTurns.set(site, turn)
  await turn.finally(() => lastTurns.get(site) === turn && lastTurns.delete(site))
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
