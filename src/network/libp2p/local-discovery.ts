import { createHash } from 'node:crypto'
import type { RemoteInfo, Socket } from 'node:dgram'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { BlockList } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { PeerDiscovery, PeerInfo, Startable } from '@libp2p/interface'
import { mdns, type MulticastDNSComponents, type MulticastDNSInit } from '@libp2p/mdns'
import { TokenBucket } from '../../limits/rate.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { scopeOf } from '../addresses.ts'
import { HostRates } from '../limits/host-rates.ts'

/** Packets of one host. A node answers each question of every other, and one answer now and then is enough. */
const PACKETS = { perSecond: 10, atOnce: 32 } as const
/** Of all hosts, as one can pose as many. A packet takes about a millisecond, and as much for each `bytes` in it. */
const OF_ALL = { perSecond: 100, atOnce: 400, bytes: 1024 } as const
/**
 * The same answer is read once in this time. A hundred nodes give a thousand a second, and the quickest would use up
 * the rate each time.
 */
const SAME_ANSWER = { ms: 8000, remembered: 2048 } as const

/** The address of mDNS. No router passes on what is sent there. */
const GROUP = '224.0.0.251'

/**
 * Finds nodes of the local network by mDNS. libp2p reports a peer only once; this reports it each time it is seen, so
 * that a lost one is found again.
 * @param where default: the address and port of mDNS
 */
export function localDiscovery(
  onDiscovered: (peer: PeerInfo) => void,
  where?: Pick<MulticastDNSInit, 'ip' | 'port'>
): (components: MulticastDNSComponents) => PeerDiscovery & Startable {
  return components => {
    const service = mdns(where)(components) as PeerDiscovery & Startable
    service.addEventListener('peer', event => onDiscovered(event.detail))
    const start = service.start.bind(service)
    // the library shows nobody its socket, which it makes before it first waits
    service.start = () => {
      const onSocket = (made: unknown): void => guard((made as { readonly socket: Socket }).socket, where?.ip)
      subscribe('udp.socket', onSocket)
      try {
        return start()
      } finally {
        unsubscribe('udp.socket', onSocket)
      }
    }
    return service
  }
}

/** Lets only packets of nodes nearby through to the library: it would also hear what the internet sends to it. */
function guard(socket: Socket, group = GROUP): void {
  const bind = socket.bind.bind(socket)
  // a sender's address can be forged. Other systems cannot send from a socket that hears only a group
  if (process.platform === 'linux')
    Object.assign(socket, { bind: (port: number, _all: unknown, done: () => void) => bind(port, group, done) })
  const packets = new HostRates(PACKETS)
  const all = new TokenBucket(OF_ALL.perSecond, OF_ALL.atOnce, performance.now())
  const answeredAt = new BoundedMap<string, number>(SAME_ANSWER.remembered)
  const isTaken = (packet: Buffer, { address }: RemoteInfo, now = performance.now()): boolean => {
    if (!isOfNode(packet)) return false
    const key = createHash('sha256').update(address).update(packet).digest('base64')
    if (now - (answeredAt.get(key) ?? -Infinity) < SAME_ANSWER.ms) return false
    if (!packets.of(address, now).tryTake(now) || !all.tryTake(now, 1 + packet.length / OF_ALL.bytes)) return false
    const isAnswer = packet.readUInt16BE(4) === 0
    if (isAnswer) answeredAt.set(key, now)
    return isNearby(address)
  }
  const emit = socket.emit.bind(socket) as (name: string | symbol, ...about: unknown[]) => boolean
  socket.emit = (name: string | symbol, ...about: unknown[]) =>
    (name !== 'message' || isTaken(...(about as [Buffer, RemoteInfo]))) && emit(name, ...about)
}

/** True for an IPv4 address that is private, or in a network of this machine. No other is believed. */
export function isNearby(ip: string, interfaces = networkInterfaces): boolean {
  if (scopeOf(ip) !== 'public') return true
  const networks = new BlockList()
  for (const { family, address, cidr } of Object.values(interfaces()).flatMap(own => own ?? []))
    if (family === 'IPv4' && cidr !== null) networks.addSubnet(address, Number(cidr.split('/')[1]))
  return networks.check(ip)
}

const HEADER_BYTES = 12
/** Room for a hundred addresses. */
const PACKET_BYTES = 16 * 1024
const LABEL_BYTES = 63
const [PTR, TXT] = [12, 16]
/** After the name of a record: its type, class, time to live, and the length of its data. */
const RECORD_BYTES = 10

/**
 * True for a packet as nodes send them: one question, or names and texts that fill it exactly. The library reads a
 * text that is cut off as a reason to begin again, so that a kilobyte would take all memory.
 */
export function isOfNode(packet: Buffer): boolean {
  if (packet.length < HEADER_BYTES || packet.length > PACKET_BYTES || packet.readUInt32BE(8) !== 0) return false
  const [questions, answers] = [packet.readUInt16BE(4), packet.readUInt16BE(6)]
  if (questions > 0) return questions === 1 && answers === 0
  let at = HEADER_BYTES
  for (let i = 0; i < answers; i++) {
    const record = endOfName(packet, at)
    const data = record + RECORD_BYTES
    if (data > packet.length) return false
    at = data + packet.readUInt16BE(data - 2)
    const type = packet.readUInt16BE(record)
    if (type !== TXT && (type !== PTR || endOfName(packet, data) !== at)) return false
  }
  return at === packet.length
}

/** Infinity for a name that is cut off, or that points to another: nodes write theirs out. */
function endOfName(packet: Buffer, start: number): number {
  for (let at = start; ;) {
    const length = packet[at] ?? Infinity
    if (length > LABEL_BYTES) return Infinity
    at += 1 + length
    if (length === 0) return at
  }
}
