import { errorMessage, NightshiftError } from '../model/errors.ts'

/** Why a peer is unreachable, and how to fix it. */
export interface DialFailure {
  readonly why: string
  readonly remedy?: string
}

/** Neither the direct route nor the proxy has led to a peer. */
export class ProxyDialError extends NightshiftError {
  constructor(cause: unknown) {
    super('NS_E_UNREACHABLE', `there is no direct connection, and ${errorMessage(cause)}`, {
      remedy:
        cause instanceof NightshiftError ? cause.remedy : 'check that the node runs, and that HTTPS_PROXY is right',
      cause
    })
  }
}

const HANDSHAKE_ERRORS = [
  'EncryptionFailedError',
  'UnexpectedEOFError',
  'InvalidDataLengthError',
  'InvalidDataLengthLengthError',
  'InvalidMessageError',
  'ProtocolError',
  'UnsupportedProtocolError',
  'StreamResetError',
  'StreamClosedError'
]
/** The Noise error for a remote key that does not match the peer id in the address. */
const IDENTITY_MISMATCH = /identity key .* does not match expected/
const BY_CODE: Readonly<Record<string, DialFailure>> = {
  ECONNREFUSED: {
    why: 'nothing listens there',
    remedy:
      'check that the node is running at this address and port: ' + '"nightshift status" prints them on its machine'
  },
  ENOTFOUND: { why: 'unknown host name', remedy: 'check how the name is spelled' },
  EAI_AGAIN: { why: 'the name could not be looked up', remedy: 'check that this machine is connected to a network' },
  EHOSTUNREACH: { why: 'no route to host', remedy: 'check that it is on and in a reachable network' },
  ENETUNREACH: { why: 'the network is unreachable', remedy: 'check that this machine is connected to a network' }
}

/**
 * Explains a dial error. A wrong network key looks like a dropped connection, so the remedy covers both.
 * @param inPrivate this node is in a private network
 * @param seconds the dial timeout
 */
export function explainDialError(error: unknown, inPrivate: boolean, seconds: number): DialFailure {
  const { code, name, errors } = error as { code?: string; name?: string; errors?: readonly unknown[] }
  if (errors?.[0] !== undefined) return explainDialError(errors[0], inPrivate, seconds)
  if (error instanceof ProxyDialError) return { why: error.message, remedy: error.remedy }
  if (name === 'TimeoutError' || name === 'AbortError' || code === 'ETIMEDOUT') {
    return {
      why: `no answer within ${seconds} s`,
      remedy: 'check that the machine is on and that no firewall blocks the port'
    }
  }
  if (IDENTITY_MISMATCH.test(errorMessage(error))) {
    return {
      why: 'the remote peer id does not match the address',
      remedy: 'ask its owner for the address again: "nightshift status" prints it on its machine'
    }
  }
  if (isHandshakeFailure(error)) {
    return {
      why: `the connection was closed during the handshake (${errorMessage(error)})`,
      remedy: inPrivate
        ? 'it may have another network key, or none: both nodes need the same file as --network-key'
        : 'it may be part of a private network, which needs --network-key, or be no node at all'
    }
  }
  const known = code === undefined ? undefined : BY_CODE[code]
  return known === undefined ? { why: errorMessage(error) } : { ...known, why: `${known.why} (${code})` }
}

/** Whether the connection was accepted but closed during the handshake. */
export function isHandshakeFailure(error: unknown): boolean {
  const { code, name = '' } = error as { code?: string; name?: string }
  return code === 'ECONNRESET' || HANDSHAKE_ERRORS.includes(name)
}
