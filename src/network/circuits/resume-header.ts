import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'

// The first bytes on a carrier that continues a link: magic, link id, sequence number, the dialler's received count,
// and an HMAC. The relay sees them, so the sequence number keeps it from replaying them.

const MAGIC = Buffer.from('nsresume')
const ID_BYTES = 16
const KEY_BYTES = 32
export const COUNT_BYTES = 6
const OFFSET = { id: 8, sequence: 24, received: 30, mac: 36 } as const
export const MAGIC_BYTES = MAGIC.length
export const HEADER_BYTES = OFFSET.mac + 32
export const TICKET_BYTES = ID_BYTES + KEY_BYTES

/** A link's id and key, which the dialler sends over the encrypted connection. */
export type ResumeTicket = Buffer

export interface ResumeRequest {
  readonly sequence: number
  readonly received: number
}

export function newTicket(): ResumeTicket {
  return randomBytes(TICKET_BYTES)
}

export function idOfTicket(ticket: ResumeTicket): string {
  return ticket.toString('hex', 0, ID_BYTES)
}

export function idOfHeader(header: Buffer): string {
  return header.toString('hex', OFFSET.id, OFFSET.sequence)
}

export function startsWithMagic(bytes: Buffer): boolean {
  return MAGIC.equals(bytes.subarray(0, MAGIC_BYTES))
}

export function encodeCount(count: number): Buffer {
  const bytes = Buffer.alloc(COUNT_BYTES)
  bytes.writeUIntBE(count, 0, COUNT_BYTES)
  return bytes
}

export function decodeCount(bytes: Uint8Array): number {
  return Buffer.from(bytes.subarray(0, COUNT_BYTES)).readUIntBE(0, COUNT_BYTES)
}

export function encodeHeader(ticket: ResumeTicket, { sequence, received }: ResumeRequest): Buffer {
  const text = Buffer.concat([MAGIC, ticket.subarray(0, ID_BYTES), encodeCount(sequence), encodeCount(received)])
  return Buffer.concat([text, macOf(ticket, text)])
}

/** Returns undefined unless the header was made with this ticket. */
export function decodeHeader(ticket: ResumeTicket, header: Buffer): ResumeRequest | undefined {
  const mac = macOf(ticket, header.subarray(0, OFFSET.mac))
  if (!timingSafeEqual(mac, header.subarray(OFFSET.mac, HEADER_BYTES))) return undefined
  return {
    sequence: decodeCount(header.subarray(OFFSET.sequence)),
    received: decodeCount(header.subarray(OFFSET.received))
  }
}

function macOf(ticket: ResumeTicket, text: Uint8Array): Buffer {
  return createHmac('sha256', ticket.subarray(ID_BYTES)).update(text).digest()
}
