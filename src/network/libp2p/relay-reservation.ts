import { RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import { type Connection, type Listener, type ListenerEvents, TypedEventEmitter } from '@libp2p/interface'
import type { ConnectionManager } from '@libp2p/interface-internal'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
// the package does not export this file
import { HopMessage, Status } from '../../../node_modules/@libp2p/circuit-relay-v2/dist/src/pb/index.js'
import { LIMITS } from '../../model/limits.ts'
import { deadline } from '../../util/deadline.ts'
import { endpointOf, isRelayed, scopeOf } from '../addresses.ts'
import { finish, framed, StreamReader, toError, write } from '../stream-io.ts'

const RESPONSE = { ms: 5000, bytes: 16 * 1024 } as const
/** Renewal attempts per reservation lifetime, to tolerate a busy relay. */
const RENEWALS = 6
/** Addresses announced per relay. Peers try eight, which must span several relays. */
const MAX_ADDRESSES = 2
/** Addresses parsed per response. A full response would take 200 ms. */
const MAX_PARSED_ADDRESSES = 32

export type OnNotRenewed = (relay: string, why: Error) => void

/**
 * A relay reservation tied to its connection. In libp2p's own store a reservation can outlive it by weeks, and one
 * relay's response drops the requests queued for others.
 */
export class RelayReservationListener extends TypedEventEmitter<ListenerEvents> implements Listener {
  /** set while the reservation is active; `expires` is in epoch milliseconds */
  held: { readonly connection: Connection; readonly expires: number } | undefined
  readonly #connections: Pick<ConnectionManager, 'openConnection'>
  readonly #onNotRenewed: OnNotRenewed
  readonly #stop = new AbortController()
  #addresses: Multiaddr[] = []
  #timer: NodeJS.Timeout | undefined
  readonly #end = (): void => {
    if (this.#stop.signal.aborted) return
    this.#stop.abort(new Error('the relay reservation has ended'))
    clearInterval(this.#timer)
    this.held?.connection.removeEventListener('close', this.#end)
    this.held = undefined
    this.#addresses = []
    this.safeDispatchEvent('close')
  }

  constructor(connections: Pick<ConnectionManager, 'openConnection'>, onNotRenewed: OnNotRenewed) {
    super()
    this.#onNotRenewed = onNotRenewed
    this.#connections = connections
  }

  async listen(address: Multiaddr): Promise<void> {
    try {
      const signal = deadline(RESPONSE.ms, this.#stop.signal)
      const connection = await this.#connections.openConnection(address.decapsulate('/p2p-circuit'), { signal })
      if (isRelayed(connection.remoteAddr)) throw new Error('the relay is behind another')
      await this.#reserve(connection)
      const renew = (): void => {
        this.#reserve(connection).catch((error: unknown) => {
          if (this.held !== undefined) this.#onNotRenewed(connection.remotePeer.toString(), toError(error))
          if (Date.now() >= (this.held?.expires ?? 0)) this.#end()
        })
      }
      if (this.held !== undefined) this.#timer = setInterval(renew, LIMITS.relayReservationMs / RENEWALS).unref()
    } catch (error) {
      this.#end()
      throw error
    }
  }

  getAddrs(): Multiaddr[] {
    return this.#addresses
  }

  updateAnnounceAddrs(): void {
    // All addresses come from the relay.
  }

  async close(): Promise<void> {
    this.#end()
    await Promise.resolve()
  }

  async #reserve(connection: Connection): Promise<void> {
    const addresses = addressesAt(connection, await requestReservation(connection, this.#stop.signal))
    this.#stop.signal.throwIfAborted()
    if (connection.status !== 'open') throw new Error('the relay is gone')
    if (addresses.length === 0) throw new Error('the relay names no address')
    if (this.held === undefined) connection.addEventListener('close', this.#end)
    this.held = { connection, expires: Date.now() + LIMITS.relayReservationMs }
    this.#addresses = addresses
    this.safeDispatchEvent('listening')
  }
}

/** Requests a reservation and returns the relay's advertised addresses. */
async function requestReservation(connection: Connection, stop: AbortSignal): Promise<readonly Uint8Array[]> {
  const signal = deadline(RESPONSE.ms, stop)
  const stream = await connection.newStream(RELAY_V2_HOP_CODEC, { signal })
  try {
    const reader = new StreamReader(stream, RESPONSE.bytes)
    await write(stream, framed(HopMessage.encode({ type: HopMessage.Type.RESERVE })), signal)
    const response = HopMessage.decode((await reader.readMessage(RESPONSE.bytes, signal)) ?? new Uint8Array())
    if (response.status !== Status.OK) throw new Error(`the relay refuses: ${response.status ?? 'no status given'}`)
    await finish(stream, signal)
    return response.reservation?.addrs.slice(0, MAX_PARSED_ADDRESSES) ?? []
  } catch (error) {
    stream.abort(toError(error))
    throw toError(error)
  }
}

/** The address we reached the relay at, then its advertised addresses of the same scope. */
function addressesAt({ remoteAddr, remotePeer }: Connection, advertised: readonly Uint8Array[]): Multiaddr[] {
  const endpoints = new Set(
    [remoteAddr.bytes, ...advertised].flatMap(bytes => relayEndpointOf(bytes, remotePeer.toString()) ?? [])
  )
  const all = [...endpoints].map(hostPort => `${hostPort}/p2p/${remotePeer.toString()}/p2p-circuit`)
  const reachOf = (address = ''): string | undefined => {
    const endpoint = endpointOf(multiaddr(address))
    return endpoint === undefined ? undefined : scopeOf(endpoint.ip)
  }
  const reached = reachOf(all[0])
  return all
    .filter(address => reachOf(address) === reached)
    .slice(0, MAX_ADDRESSES)
    .map(address => multiaddr(address))
}

/** The relay's host and port, or undefined for other addresses, many of which cause uncaught errors in libp2p. */
function relayEndpointOf(bytes: Uint8Array, relay: string): string | undefined {
  try {
    const [, hostPort, id = relay] = RELAY_ENDPOINT.exec(multiaddr(bytes).toString()) ?? []
    return hostPort === undefined || id !== relay ? undefined : multiaddr(hostPort).toString()
  } catch {
    return undefined
  }
}

const RELAY_ENDPOINT = /^(\/(?:ip[46]|dns[46]?)\/[\w.:-]+\/tcp\/\d+)(?:\/p2p\/(\w+))?$/
