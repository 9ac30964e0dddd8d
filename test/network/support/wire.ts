import * as varint from 'uint8-varint'

/** Encodes a length-delimited protobuf field. */
export const field = (id: number, bytes: Uint8Array): Uint8Array[] => [
  varint.encode((id << 3) | 2),
  varint.encode(bytes.length),
  bytes
]

/** A multihash or multiaddr component of `length` bytes. */
export const longPart = (code: number, length: number): Buffer =>
  Buffer.concat([varint.encode(code), varint.encode(length), Buffer.alloc(length, 'a')])

const SHA2_256 = 0x12
export const LONG_ID = longPart(SHA2_256, 2000)

const lengthPrefixed = (text: string): Buffer => Buffer.concat([Uint8Array.of(text.length), Buffer.from(text)])
const dnsName = (name: string): Buffer => Buffer.concat(`${name}.`.split('.').map(lengthPrefixed))

/** Encodes a DNS record. `length` is the declared data length. */
export const dnsRecord = (name: Buffer, type: number, data: Buffer, length = data.length): Buffer =>
  Buffer.concat([name, Uint8Array.of(0, type, 0, 1, 0, 0, 0, 120, length >> 8, length & 0xff), data])

export const [PTR, TXT] = [12, 16]

/** An mDNS announcement with optional extra records. */
export function announcement(address: string, ...more: readonly Buffer[]): Buffer {
  return Buffer.concat([
    Uint8Array.of(0, 0, 0x84, 0, 0, 0, 0, 2 + more.length, 0, 0, 0, 0),
    dnsRecord(dnsName('_p2p._udp.local'), PTR, dnsName('other._p2p._udp.local')),
    dnsRecord(dnsName('other._p2p._udp.local'), TXT, lengthPrefixed(`dnsaddr=${address}`)),
    ...more
  ])
}
