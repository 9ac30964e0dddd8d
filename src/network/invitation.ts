import { createHash } from 'node:crypto'
import { multiaddr } from '@multiformats/multiaddr'
import { fromString } from 'uint8arrays/from-string'
import { toString } from 'uint8arrays/to-string'
import { NightshiftError } from '../model/errors.ts'
import { type Contact, coordinatorName, INVITATION_PREFIX, LOGIN_CODE_PREFIX } from '../model/invitation.ts'

// Both an invitation and a login code are a prefix, then in base58: a format byte, length-prefixed fields and a
// checksum. The fields are the id, the name, the peer id, the network key (empty if there is none) and the addresses.

/** A contact, and the id under which the coordinator knows the invitation. In a login code the id is a secret. */
export interface Invitation extends Contact {
  /** hex */
  readonly id: string
}

type Prefix = typeof INVITATION_PREFIX | typeof LOGIN_CODE_PREFIX

const FORMAT = 1
const LENGTH_BYTES = 2
const CHECKSUM_BYTES = 4
const MAX_ADDRESSES = 8
/** Longer than any valid text. Decoding base58 takes quadratic time. */
const MAX_CHARS = 5000

/** An invitation may be published, so it never carries a network key. */
export function writeInvitation(invitation: Omit<Invitation, 'networkKey'>): string {
  return write(INVITATION_PREFIX, { ...invitation, networkKey: undefined })
}

export function writeLoginCode(code: Invitation): string {
  return write(LOGIN_CODE_PREFIX, code)
}

/** @throws NS_E_INVITATION */
export function readInvitation(text: string): Invitation {
  return { ...read(INVITATION_PREFIX, text), networkKey: undefined }
}

/** @throws NS_E_INVITATION */
export function readLoginCode(text: string): Invitation {
  return read(LOGIN_CODE_PREFIX, text)
}

function write(prefix: Prefix, { id, name, peer, networkKey = '', addresses }: Invitation): string {
  const fields = [
    Buffer.from(id, 'hex'),
    Buffer.from(name),
    multiaddr(`/p2p/${peer}`).bytes,
    Buffer.from(networkKey, 'hex'),
    ...addresses.slice(0, MAX_ADDRESSES).map(address => multiaddr(address).bytes)
  ]
  const framed = fields.flatMap(field => [Buffer.of(field.length >> 8, field.length & 0xff), field])
  const content = Buffer.concat([Buffer.of(FORMAT), ...framed])
  return prefix + toString(Buffer.concat([content, checksumOf(prefix, content)]), 'base58btc')
}

/** Ignores whitespace, since mail programs wrap long lines. */
function read(prefix: Prefix, pasted: string): Invitation {
  const text = pasted.replaceAll(/\s/g, '')
  if (!text.startsWith(prefix))
    throw new NightshiftError('NS_E_INVITATION', `this is not an invitation: one begins with "${INVITATION_PREFIX}"`, {
      remedy:
        'ask the coordinator\'s operator for what "nightshift invite" prints; a join code is for "nightshift join"'
    })
  const content = checkedContent(prefix, text.slice(prefix.length))
  if (content[0] !== FORMAT)
    throw new NightshiftError('NS_E_INVITATION', `this ${nounOf(prefix)} is of a newer version of Nightshift`, {
      remedy: 'install the version that the coordinator has'
    })
  try {
    return parseFields(splitFields(content.subarray(1)))
  } catch {
    throw malformed(prefix)
  }
}

function checkedContent(prefix: Prefix, text: string): Buffer {
  if (text.length > MAX_CHARS || !/^[1-9A-HJ-NP-Za-km-z]+$/.test(text)) throw malformed(prefix)
  const bytes = Buffer.from(fromString(text, 'base58btc'))
  const content = bytes.subarray(0, -CHECKSUM_BYTES)
  if (!checksumOf(prefix, content).equals(bytes.subarray(-CHECKSUM_BYTES))) throw malformed(prefix)
  return content
}

function splitFields(bytes: Buffer): Buffer[] {
  const fields: Buffer[] = []
  let start = 0
  while (start < bytes.length) {
    const end = start + LENGTH_BYTES + bytes.readUInt16BE(start)
    if (end > bytes.length) throw new RangeError('a field is truncated')
    fields.push(bytes.subarray(start + LENGTH_BYTES, end))
    start = end
  }
  return fields
}

function parseFields([id, name, peerAddress, networkKey, ...addresses]: readonly Buffer[]): Invitation {
  const peer = /^\/p2p\/(\w+)$/.exec(multiaddr(peerAddress).toString())?.[1]
  if (id === undefined || name === undefined || peer === undefined || networkKey === undefined)
    throw new RangeError('a field is missing')
  if (addresses.length === 0 || addresses.length > MAX_ADDRESSES) throw new RangeError('too few or too many addresses')
  return {
    id: id.toString('hex'),
    name: coordinatorName(name.toString()),
    peer,
    networkKey: networkKey.length === 0 ? undefined : networkKey.toString('hex'),
    addresses: addresses.map(address => multiaddr(address).toString())
  }
}

function checksumOf(prefix: Prefix, content: Uint8Array): Buffer {
  return createHash('sha256').update(prefix).update(content).digest().subarray(0, CHECKSUM_BYTES)
}

function nounOf(prefix: Prefix): string {
  return prefix === INVITATION_PREFIX ? 'invitation' : 'login code'
}

function malformed(prefix: Prefix): NightshiftError {
  return new NightshiftError('NS_E_INVITATION', `this ${nounOf(prefix)} is incomplete or mistyped`, {
    remedy: `copy all of it, from "${prefix}" to the end of the line`
  })
}
