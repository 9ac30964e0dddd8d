import { createHash } from 'node:crypto'
import { isIP } from 'node:net'
import { NightshiftError } from '../model/errors.ts'
import { type JoinCode, readJoinCode } from './join-code.ts'

// A join token is `nsjoin.SECRET[.NETWORK-KEY]@HOST:PORT[,HOST:PORT…]`, with 64 hex digits per key. Unlike a join code
// it is plain text, so that a deployment tool can generate it before the coordinator exists.

const PREFIX = 'nsjoin.'
const FORMAT = /^nsjoin\.([0-9a-f]{64})(?:\.([0-9a-f]{64}))?@(\S{1,4096})$/
export const JOIN_TOKEN_SECRET_BYTES = 32

export function isJoinToken(text: string): boolean {
  return text.trimStart().startsWith(PREFIX)
}

export function joinTokenId(secret: Uint8Array): string {
  return createHash('sha256').update(secret).digest('hex').slice(0, 16)
}

export function writeJoinToken({ secret, networkKey, addresses }: Omit<JoinCode, 'endsAt'>): string {
  const keys = [secret, networkKey].flatMap(key => (key === undefined ? [] : Buffer.from(key).toString('hex')))
  const hosts = addresses.flatMap(address => {
    const [, kind, host, port] = /^\/(ip[46]|dns[46]?)\/([^/]+)\/tcp\/(\d+)$/.exec(address) ?? []
    return kind === undefined ? [] : kind === 'ip6' ? `[${host}]:${port}` : `${host}:${port}`
  })
  return `${PREFIX}${keys.join('.')}@${hosts.join(',')}`
}

/** @throws NS_E_JOIN */
export function readJoinToken(text: string): JoinCode {
  const [, secretHex, networkKey, hosts = ''] = FORMAT.exec(text.trim()) ?? []
  const addresses = hosts.split(',').map(hostPortToMultiaddr)
  if (secretHex === undefined || !addresses.every(address => address !== undefined))
    throw new NightshiftError('NS_E_JOIN', 'the join token is malformed', {
      remedy: 'copy the whole line that "nightshift join-token create NAME" prints'
    })
  const secret = Buffer.from(secretHex, 'hex')
  return {
    addresses,
    endsAt: 0,
    secret,
    tokenId: joinTokenId(secret),
    ...(networkKey === undefined ? {} : { networkKey: Buffer.from(networkKey, 'hex') })
  }
}

export function readJoinCredential(text: string): JoinCode {
  return isJoinToken(text) ? readJoinToken(text) : readJoinCode(text)
}

/** Converts `192.0.2.7:4001`, `[2001:db8::7]:4001` or `head.example.org:4001`; undefined for other text. */
export function hostPortToMultiaddr(text: string): string | undefined {
  const [, ipv6, host = '', port] = /^(?:\[([\da-f:.]+)\]|([\w.-]+)):(\d{1,5})$/i.exec(text) ?? []
  if (!(Number(port) > 0 && Number(port) <= 65_535)) return undefined
  if (ipv6 !== undefined) return isIP(ipv6) === 6 ? `/ip6/${ipv6}/tcp/${port}` : undefined
  return `/${isIP(host) === 4 ? 'ip4' : 'dns'}/${host}/tcp/${port}`
}
