import { createSocket, type RemoteInfo, type Socket } from 'node:dgram'
import type { Connection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { LIMITS } from '../../model/limits.ts'
import type { Logger } from '../../util/logger.ts'
import { endpointOf, isRelayed, resolvedRemoteAddress } from '../addresses.ts'
import { HostRates } from '../limits/host-rates.ts'

// The part of STUN (RFC 8489) that tells a host its public UDP address. IPv6 has no NAT to discover.

const HEADER_BYTES = 20
const BINDING = { request: 0x0001, success: 0x0101 } as const
const MAGIC_COOKIE = 0x2112a442
const XOR_MAPPED_ADDRESS = 0x0020
const IPV4_FAMILY = 1
const RESPONSE_BYTES = HEADER_BYTES + 12

/** Returns undefined for anything but a binding request, and for one that is smaller than its response. */
export function stunResponse(request: Buffer, from: Pick<RemoteInfo, 'address' | 'port'>): Buffer | undefined {
  const isBindingRequest =
    request.length >= RESPONSE_BYTES &&
    request.readUInt16BE(0) === BINDING.request &&
    request.readUInt16BE(2) === request.length - HEADER_BYTES &&
    request.readUInt32BE(4) === MAGIC_COOKIE
  if (!isBindingRequest) return undefined
  const ip = Buffer.from(from.address.split('.').map(Number)).readUInt32BE()
  const response = Buffer.alloc(RESPONSE_BYTES)
  response.writeUInt16BE(BINDING.success, 0)
  response.writeUInt16BE(RESPONSE_BYTES - HEADER_BYTES, 2)
  request.copy(response, 4, 4, HEADER_BYTES)
  response.writeUInt16BE(XOR_MAPPED_ADDRESS, 20)
  response.writeUInt16BE(8, 22)
  response.writeUInt16BE(IPV4_FAMILY, 24)
  response.writeUInt16BE(from.port ^ (MAGIC_COOKIE >>> 16), 26)
  response.writeUInt32BE((ip ^ MAGIC_COOKIE) >>> 0, 28)
  return response
}

interface StunInit {
  /** the relay's listen addresses, with their actual ports */
  readonly listening: readonly Multiaddr[]
  readonly connections: () => readonly Connection[]
  readonly log: Logger
}

/** How long the set of connected hosts is reused, so that a flood does not scan all connections for each packet. */
const HOSTS_FRESH_MS = 100

/**
 * Answers STUN on the UDP ports that match a relay's TCP ports. Only hosts with a connection get an answer, so a forged
 * source address reaches nobody else.
 * @returns a function that stops it
 */
export function serveStun({ listening, connections, log }: StunInit): () => void {
  const rates = new HostRates(LIMITS.stunRequestRate)
  let hosts = { at: -Infinity, ips: new Set<string | undefined>() }
  const isConnected = (ip: string, now: number): boolean => {
    if (now - hosts.at > HOSTS_FRESH_MS) {
      const direct = connections().filter(({ remoteAddr }) => !isRelayed(remoteAddr))
      hosts = { at: now, ips: new Set(direct.map(connection => endpointOf(resolvedRemoteAddress(connection))?.ip)) }
    }
    return hosts.ips.has(ip)
  }
  const listen = (ip: string, port: number): Socket => {
    const socket = createSocket('udp4').unref()
    socket.on('error', ({ message: why }) => log.warn({ ip, port, why }, 'no STUN here: peers will stay on the relay'))
    socket.on('message', (request, from) => {
      const now = performance.now()
      const response = from.port === 0 ? undefined : stunResponse(request, from)
      if (response === undefined || !isConnected(from.address, now) || !rates.of(from.address, now).tryTake(now)) return
      socket.send(response, from.port, from.address, () => undefined)
    })
    return socket.bind(port, ip)
  }
  // One socket per address, so that a response leaves from the address that was asked.
  const sockets = listening
    .filter(address => address.toString().startsWith('/ip4/') && !isRelayed(address))
    .flatMap(address => endpointOf(address) ?? [])
    .map(({ ip, port }) => listen(ip, port))
  return () => {
    for (const socket of sockets.splice(0)) socket.close()
  }
}
