import { createHash } from 'node:crypto'
import { multiaddr } from '@multiformats/multiaddr'
import { fromString } from 'uint8arrays/from-string'
import { toString } from 'uint8arrays/to-string'
import { NightshiftError } from '../model/errors.ts'

/** What a machine needs to join a coordinator as an own worker. */
export interface JoinCode {
  /** where the coordinator listens, most useful first; a relayed address ends with its peer id */
  readonly addresses: readonly string[]
  /** expiry, in epoch seconds; 0 for a join token */
  readonly endsAt: number
  /** set for a join token, see join-token.ts */
  readonly tokenId?: string
  /** proves that the coordinator issued the code */
  readonly secret: Uint8Array
  /** 32-byte key of a private network; absent for a public one */
  readonly networkKey?: Uint8Array
}

export const JOIN_SECRET_BYTES = 16
const NETWORK_KEY_BYTES = 32
const CHECKSUM_BYTES = 4
/** Values of the leading format byte. New formats must use new values. */
const FORMAT = { open: 1, private: 2 } as const
const MAX_ADDRESSES = 8
const MAX_ADDRESS_BYTES = 255
/** Longer than any valid code. */
const MAX_CHARS = 3000

/**
 * Encodes as base58, which a double click selects whole and which has no lookalike characters. A trailing checksum
 * distinguishes a typo from a wrong code.
 */
export function writeJoinCode({ addresses, endsAt, secret, networkKey }: JoinCode): string {
  const time = Buffer.alloc(4)
  time.writeUInt32BE(endsAt)
  const encoded = addresses.slice(0, MAX_ADDRESSES).map(address => multiaddr(address).bytes)
  const content = Buffer.concat([
    Buffer.of(networkKey === undefined ? FORMAT.open : FORMAT.private),
    time,
    secret,
    ...(networkKey === undefined ? [] : [networkKey]),
    ...encoded.filter(({ length }) => length <= MAX_ADDRESS_BYTES).flatMap(bytes => [Buffer.of(bytes.length), bytes])
  ])
  return toString(Buffer.concat([content, checksumOf(content)]), 'base58btc')
}

/**
 * Parses a pasted code, ignoring whitespace.
 * @throws NS_E_JOIN if it is truncated or mistyped
 */
export function readJoinCode(text: string): JoinCode {
  const bytes = bytesOf(text.replaceAll(/\s/g, ''))
  const content = bytes.subarray(0, -CHECKSUM_BYTES)
  if (bytes.length <= CHECKSUM_BYTES || !checksumOf(content).equals(bytes.subarray(-CHECKSUM_BYTES)))
    throw malformedCode()
  const [format] = content
  if (format !== FORMAT.open && format !== FORMAT.private)
    throw new NightshiftError('NS_E_JOIN', 'this join code is of a newer version of Nightshift', {
      remedy: 'install the version that the other machine has'
    })
  let at = 5
  const take = (length: number): Buffer => {
    const part = content.subarray(at, at + length)
    at += length
    if (part.length < length) throw malformedCode()
    return part
  }
  const secret = take(JOIN_SECRET_BYTES)
  const networkKey = format === FORMAT.private ? take(NETWORK_KEY_BYTES) : undefined
  const addresses: string[] = []
  while (at < content.length) addresses.push(addressOf(take(take(1)[0] ?? 0)))
  return { addresses, endsAt: content.readUInt32BE(1), secret, ...(networkKey === undefined ? {} : { networkKey }) }
}

/** The addresses of a code, each ending with the coordinator's peer id. */
export function coordinatorAddresses({ addresses }: Pick<JoinCode, 'addresses'>, peer: string): string[] {
  return addresses.map(address => `${address.replace(/\/p2p\/\w+$/, '')}/p2p/${peer}`)
}

function bytesOf(text: string): Buffer {
  if (text.length > MAX_CHARS) throw malformedCode()
  try {
    return Buffer.from(fromString(text, 'base58btc'))
  } catch {
    throw malformedCode()
  }
}

function addressOf(bytes: Uint8Array): string {
  try {
    return multiaddr(bytes).toString()
  } catch {
    throw malformedCode()
  }
}

function checksumOf(content: Uint8Array): Buffer {
  return createHash('sha256').update(content).digest().subarray(0, CHECKSUM_BYTES)
}

function malformedCode(): NightshiftError {
  return new NightshiftError('NS_E_JOIN', 'this is not a whole join code: a part is missing, or was mistyped', {
    remedy: 'copy the whole line that "nightshift up" printed; "nightshift join --new" prints one there again'
  })
}
