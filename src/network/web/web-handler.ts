import type { Socket } from 'node:net'

/** libp2p's TCP listener, for connections that reach it through a WebSocket. */
export interface PeerListener {
  /** Charges the host's connection rate. */
  readonly admits: (host: string) => boolean
  readonly accept: (socket: Socket) => void
}

export type WebProtocol = 'http' | 'tls'

/** Serves browsers on the port of libp2p. */
export interface WebHandler {
  /** While this is false, the port speaks libp2p only. */
  readonly isOpen: () => boolean
  /** The multiple of the per-host limits that a host gets. */
  readonly allowanceOf: (host: string) => number
  /** Takes over a paused socket. Returns false if its host is over a limit. */
  readonly accept: (socket: Socket, protocol: WebProtocol, peers: PeerListener) => boolean
}

/** The record type of a TLS handshake. libp2p's preamble begins with 0x13, and an admission ticket with "n". */
const TLS_HANDSHAKE = 0x16

/** Tells browsers from peers by the first byte that they send. HTTP methods are in capitals. */
export function webProtocolOf([first = 0]: Uint8Array): WebProtocol | undefined {
  if (first === TLS_HANDSHAKE) return 'tls'
  return /[A-Z]/.test(String.fromCodePoint(first)) ? 'http' : undefined
}
