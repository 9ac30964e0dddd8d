import { createRequire } from 'node:module'
import { isIP } from 'node:net'
import { AbstractMultiaddrConnection, type SendResult } from '@libp2p/utils'
import { type Static, Type } from '@sinclair/typebox'
import type { DataChannel, PeerConnection } from 'node-datachannel'
import type { Uint8ArrayList } from 'uint8arraylist'
import { checkOwner } from '../../fs/ownership.ts'
import { abortable, raceTimeout } from '../../util/deadline.ts'
import { builtProgram } from '../../util/program-files.ts'
import type { DialAddress } from '../addresses.ts'
import type { Link } from './link.ts'

const PACKAGE = 'node-datachannel'
const MAX_CANDIDATES = 8
const MAX_MESSAGE_BYTES = 256 * 1024
/** What a paused peer may still send. Beyond it the link returns to the relay, which has flow control. */
const MAX_UNREAD_BYTES = 1024 * 1024
/** Sending stops above `high` queued bytes and continues below `low`. */
const SEND_QUEUE = { high: 512 * 1024, low: 128 * 1024 } as const
/** How long to wait for the relay's STUN response. A firewall may drop it. */
const GATHER_MS = 2000

const IceText = (minLength: number) => Type.String({ minLength, maxLength: 256, pattern: '^[A-Za-z0-9+/]+$' })

/** What one end tells the other. The native library never parses a peer's text: `sdpOf` writes it from these fields. */
export const Description = Type.Object({
  ufrag: IceText(4),
  password: IceText(22),
  /** SHA-256 of the DTLS certificate */
  fingerprint: Type.String({ pattern: '^[0-9A-F]{2}(:[0-9A-F]{2}){31}$' }),
  /** UDP addresses */
  candidates: Type.Array(
    Type.Object({
      ip: Type.String({ maxLength: 45, pattern: '^[0-9a-f.:]+$' }),
      port: Type.Integer({ minimum: 1, maximum: 65_535 })
    }),
    { maxItems: MAX_CANDIDATES }
  )
})
export type Description = Static<typeof Description>

type Library = Pick<typeof import('node-datachannel'), 'PeerConnection'>

/**
 * Loads the native library, which is an optional dependency.
 * @throws if it is not installed for this platform
 */
export function loadWebRtc(): Library {
  const require = createRequire(builtProgram('index.js'))
  // Node searches all parent directories for a missing package, and in /tmp another user could plant one.
  for (const directory of require.resolve.paths(PACKAGE) ?? []) checkOwner(directory)
  return require(PACKAGE) as Library
}

/** One reliable, ordered WebRTC data channel as the carrier of a link. */
export class WebRtcCarrier extends AbstractMultiaddrConnection {
  readonly #peer: PeerConnection
  readonly #channel: DataChannel
  readonly #candidates: DialAddress[] = []
  readonly #gathered = Promise.withResolvers<void>()
  /** resolves when the channel opens or the carrier closes */
  readonly #settled = Promise.withResolvers<void>()

  /** @param stun the relay's address. The library has no default servers, and is given no other. */
  constructor(library: Library, { remoteAddr, direction, log }: Link, stun: DialAddress) {
    super({ remoteAddr, direction, log, maxMessageSize: MAX_MESSAGE_BYTES, maxReadBufferLength: MAX_UNREAD_BYTES })
    this.#peer = new library.PeerConnection('nightshift', {
      iceServers: isIP(stun.ip) === 4 ? [`stun:${stun.ip}:${stun.port}`] : [],
      disableAutoNegotiation: true,
      maxMessageSize: MAX_MESSAGE_BYTES
    })
    this.#peer.onLocalCandidate(line => this.#addCandidate(line))
    this.#peer.onGatheringStateChange(state => {
      if (state === 'complete') this.#gathered.resolve()
    })
    this.#peer.onStateChange(state => {
      if (['disconnected', 'failed', 'closed'].includes(state)) this.abort(new Error(`the direct route is ${state}`))
    })
    this.#peer.onDataChannel(extra => {
      extra.close()
      this.abort(new Error('the peer opened a second data channel'))
    })
    this.#channel = this.#peer.createDataChannel('link', { negotiated: true, id: 0 })
    this.#channel.setBufferedAmountLowThreshold(SEND_QUEUE.low)
    this.#channel.onBufferedAmountLow(() => void this.safeDispatchEvent('drain'))
    this.#channel.onOpen(() => this.#settled.resolve())
    this.#channel.onClosed(() => this.abort(new Error('the data channel was closed')))
    this.#channel.onError(why => this.abort(new Error(why)))
    this.#channel.onMessage(data => {
      if (typeof data === 'string') this.abort(new Error('the peer sent text'))
      else this.onData(data instanceof Uint8Array ? data : new Uint8Array(data))
    })
  }

  /** Finds this end's addresses. The listener calls `connect` first. */
  async describe(): Promise<Description> {
    this.#peer.setLocalDescription(this.direction === 'outbound' ? 'offer' : 'answer')
    await raceTimeout(this.#gathered.promise, GATHER_MS, undefined)
    const sdp = this.#peer.localDescription()?.sdp ?? ''
    const attribute = (name: string): string => new RegExp(`^a=${name}(\\S+)`, 'm').exec(sdp)?.[1] ?? ''
    return {
      ufrag: attribute('ice-ufrag:'),
      password: attribute('ice-pwd:'),
      fingerprint: attribute('fingerprint:sha-256 '),
      candidates: this.#candidates.slice(0, MAX_CANDIDATES)
    }
  }

  /** Starts sending connectivity checks to the other end's addresses. */
  connect(remote: Description): void {
    const type = this.direction === 'outbound' ? 'answer' : 'offer'
    this.#peer.setRemoteDescription(sdpOf(remote, type), type)
  }

  async opened(signal: AbortSignal): Promise<void> {
    await abortable(this.#settled.promise, signal)
    if (this.status !== 'open') throw new Error('there is no direct route')
  }

  sendData(data: Uint8ArrayList): SendResult {
    this.#channel.sendMessageBinary(data.subarray())
    return { sentBytes: data.byteLength, canSendMore: this.#channel.bufferedAmount() < SEND_QUEUE.high }
  }

  async sendClose(): Promise<void> {
    this.sendReset()
    await Promise.resolve()
  }

  sendReset(): void {
    this.#settled.resolve()
    this.#channel.close()
    this.#peer.close()
  }

  sendPause(): void {
    // A data channel cannot be paused. Stream windows bound an honest peer, and the read buffer's limit any other.
  }

  sendResume(): void {
    // See sendPause.
  }

  #addCandidate(line: string): void {
    const [, ip = '', port, type] = / UDP \d+ (\S+) (\d+) typ (\w+)/i.exec(line) ?? []
    if (isIP(ip) === 0 || ip.includes('%')) return
    const candidate = { ip, port: Number(port) }
    if (type === 'host') return void this.#candidates.push(candidate)
    // The public address comes last, and matters most on a machine with many interfaces.
    this.#candidates.unshift(candidate)
    this.#gathered.resolve()
  }
}

/** The priority of a host candidate (RFC 8445). Later ones rank higher, so that a LAN is preferred to its NAT. */
const CANDIDATE_PRIORITY = 2_122_317_000

function sdpOf({ ufrag, password, fingerprint, candidates }: Description, type: 'offer' | 'answer'): string {
  return [
    'v=0',
    'o=- 0 0 IN IP4 0.0.0.0',
    's=-',
    't=0 0',
    'm=application 9 UDP/DTLS/SCTP webrtc-datachannel',
    'c=IN IP4 0.0.0.0',
    'a=mid:0',
    `a=setup:${type === 'offer' ? 'actpass' : 'active'}`,
    `a=ice-ufrag:${ufrag}`,
    `a=ice-pwd:${password}`,
    `a=fingerprint:sha-256 ${fingerprint}`,
    'a=sctp-port:5000',
    `a=max-message-size:${MAX_MESSAGE_BYTES}`,
    ...candidates.map(
      ({ ip, port }, i) => `a=candidate:${i + 1} 1 UDP ${CANDIDATE_PRIORITY + i} ${ip} ${port} typ host`
    ),
    ''
  ].join('\r\n')
}
