import * as varint from 'uint8-varint'

/** of a protobuf message */
export const field = (id: number, bytes: Uint8Array): Uint8Array[] => [
  varint.encode((id << 3) | 2),
  varint.encode(bytes.length),
  bytes
]

/** A hash that names a peer, or a part of an address, with so many bytes. */
export const longPart = (code: number, length: number): Buffer =>
  Buffer.concat([varint.encode(code), varint.encode(length), Buffer.alloc(length, 'a')])

const SHA2_256 = 0x12
export const LONG_ID = longPart(SHA2_256, 2000)
