import { createHash } from 'node:crypto'
import type { RemoteInfo, Socket } from 'node:dgram'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { BlockList } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { PeerDiscovery, PeerInfo, Startable } from '@libp2p/interface'
import { mdns, type MulticastDNSComponents, type MulticastDNSInit } from '@libp2p/mdns'
import { TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { scopeOf } from '../addresses.ts'
import { HostRates } from '../limits/host-rates.ts'

/** Global limit, since source addresses can be spoofed. A packet costs about 1 ms, plus 1 ms per `bytes`. */
const GLOBAL_RATE = { perSecond: 100, burst: 400, bytes: 1024 } as const
/**
 * Duplicate responses are dropped within this window. 100 nodes send 1000 per second, and the fastest would always
 * exhaust the rate limit.
 */
const DEDUPLICATION = { ms: 8000, remembered: 2048 } as const

/** The link-local mDNS multicast group. */
const GROUP = '224.0.0.251'

/**
 * Discovers LAN peers by mDNS. Unlike libp2p, reports every sighting, so that a lost peer is rediscovered.
 * @param where defaults to the standard mDNS address and port
 */
export function localDiscovery(
  onDiscovered: (peer: PeerInfo) => void,
  where?: Pick<MulticastDNSInit, 'ip' | 'port'>
): (components: MulticastDNSComponents) => PeerDiscovery & Startable {
  return components => {
    const service = mdns(where)(components) as PeerDiscovery & Startable
    service.addEventListener('peer', event => onDiscovered(event.detail))
    const start = service.start.bind(service)
    // The library does not expose its socket, but creates it synchronously in `start`.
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

/** Filters packets to those from LAN nodes; the library would also accept packets from the internet. */
function guard(socket: Socket, group = GROUP): void {
  const bind = socket.bind.bind(socket)
  // Bind to the group, since sources can be spoofed. Only Linux can send from such a socket.
  if (process.platform === 'linux')
    Object.assign(socket, { bind: (port: number, _all: unknown, done: () => void) => bind(port, group, done) })
  const packets = new HostRates(LIMITS.mdnsPacketRate)
  const all = new TokenBucket(GLOBAL_RATE.perSecond, GLOBAL_RATE.burst, performance.now())
  const answeredAt = new BoundedMap<string, number>(DEDUPLICATION.remembered)
  const accepts = (packet: Buffer, { address }: RemoteInfo, now = performance.now()): boolean => {
    if (!isNodeMdnsPacket(packet)) return false
    const key = createHash('sha256').update(address).update(packet).digest('base64')
    if (now - (answeredAt.get(key) ?? -Infinity) < DEDUPLICATION.ms) return false
    if (!packets.of(address, now).tryTake(now) || !all.tryTake(now, 1 + packet.length / GLOBAL_RATE.bytes)) return false
    const isResponse = packet.readUInt16BE(4) === 0
    if (isResponse) answeredAt.set(key, now)
    return isOnLocalNetwork(address)
  }
  const emit = socket.emit.bind(socket) as (name: string | symbol, ...args: unknown[]) => boolean
  socket.emit = (name: string | symbol, ...args: unknown[]) =>
    (name !== 'message' || accepts(...(args as [Buffer, RemoteInfo]))) && emit(name, ...args)
}

/** Whether an IPv4 address is private or in one of this machine's subnets. */
export function isOnLocalNetwork(ip: string, interfaces = networkInterfaces): boolean {
  if (scopeOf(ip) !== 'public') return true
  const networks = new BlockList()
  for (const { family, address, cidr } of Object.values(interfaces()).flatMap(own => own ?? []))
    if (family === 'IPv4' && cidr !== null) networks.addSubnet(address, Number(cidr.split('/')[1]))
  return networks.check(ip)
}

const HEADER_BYTES = 12
/** Enough for 100 addresses. */
const PACKET_BYTES = 16 * 1024
const LABEL_BYTES = 63
const [PTR, TXT] = [12, 16]
/** Fixed fields after a record's name: type, class, TTL and data length. */
const RECORD_BYTES = 10

/**
 * Accepts only what nodes send: one question, or PTR and TXT records that fill the packet exactly. The library loops
 * on a truncated TXT record, so one kilobyte could exhaust memory.
 */
export function isNodeMdnsPacket(packet: Buffer): boolean {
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

/** Infinity for a truncated or compressed name; nodes do not use compression. */
function endOfName(packet: Buffer, start: number): number {
  for (let at = start; ;) {
    const length = packet[at] ?? Infinity
    if (length > LABEL_BYTES) return Infinity
    at += 1 + length
    if (length === 0) return at
  }
}
