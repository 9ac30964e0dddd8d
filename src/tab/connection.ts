import { noise } from '@chainsafe/libp2p-noise'
import { ConnectionFailedError, type PrivateKey } from '@libp2p/interface'
import { webSockets } from '@libp2p/websockets'
import { createLibp2p } from 'libp2p'
import { delay } from '#timers'
import manifest from '../../package.json' with { type: 'json' }
import { errorMessage } from '../model/errors.ts'
import type { BlobStore, Clock, Random, Signer } from '../model/services.ts'
import { secretsClient } from '../network/app-secrets.ts'
import { BlobClient } from '../network/blob-client.ts'
import { type Authorize, BlobServer } from '../network/blob-server.ts'
import { ConnectedPeers } from '../network/connected-peers.ts'
import { Backlogs, UNTRUSTED_MESSAGE_RATE } from '../network/control/session.ts'
import { ControlStreams } from '../network/control/streams.ts'
import { boundedMuxer } from '../network/libp2p/muxer.ts'
import { HostRates } from '../network/limits/host-rates.ts'
import { Bans, PeerFault } from '../network/peer-faults.ts'
import { Pings } from '../network/pings.ts'
import { webSocketAddress } from '../network/web/websocket-address.ts'
import type { Transport, TransportEvents } from '../protocol/transport.ts'
import { type Backoff, backoff } from '../util/backoff.ts'
import { deadline } from '../util/deadline.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { Logger } from '../util/logger.ts'
import type { WorkerSettings } from './messages.ts'
import { PROTOCOL_VERSION } from '../model/versions.ts'

const REDIAL: Backoff = { firstMs: 500, maxMs: 30_000 }
const DIAL_TIMEOUT_MS = 15_000
const CHECK_MS = 500

interface ConnectionInit {
  readonly settings: WorkerSettings
  readonly privateKey: PrivateKey
  readonly signer: Signer
  readonly blobs: BlobStore
  readonly authorize: Authorize
  readonly events: TransportEvents
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export interface LabConnection extends Pick<
  Transport,
  'send' | 'sendBehind' | 'fetch' | 'secrets' | 'disconnect' | 'close'
> {
  /** Dials, and redials until it is closed. */
  readonly start: () => void
  /** why the latest dial failed, unless a later one succeeded */
  readonly dialError: () => string | undefined
}

/**
 * A tab's one connection, with the streams of a node's transport. It accepts no other peer, and the lab has served its
 * code, so the limits for untrusted hosts are off.
 */
export async function openConnection(init: ConnectionInit): Promise<LabConnection> {
  const { settings, signer, events, clock, random, log } = init
  const node = await createLibp2p<{ ping: Pings }>({
    privateKey: init.privateKey,
    transports: [webSockets()],
    connectionEncrypters: [noise()],
    streamMuxers: [boundedMuxer({}, { local: true })],
    // the default for browsers refuses private addresses and plain WebSockets
    connectionGater: { denyDialMultiaddr: () => false },
    connectionMonitor: { enabled: false },
    services: { ping: components => new Pings(components) }
  })
  const [rates, permits] = [new HostRates(UNTRUSTED_MESSAGE_RATE), new Limiter(1)]
  const instance = Math.floor(random.fraction() * 2 ** 31)
  const control = new ControlStreams({
    node,
    random,
    log,
    bans: new Bans(clock, () => true),
    ready: Promise.resolve(),
    context: {
      self: signer.self,
      hello: () => ({
        version: PROTOCOL_VERSION,
        role: 'worker',
        agent: `nightshift/${manifest.version}`,
        sentAt: Date.now(),
        instance
      }),
      clock,
      untrustedWeight: () => 0,
      ratesOf: () => rates,
      decodePermitsOf: () => permits,
      backlogs: new Backlogs(),
      countFrame: () => undefined
    },
    onFault: () => undefined,
    isDuplicate: () => Promise.resolve(false),
    isHeldUp: () => false,
    isUseful: () => true,
    events: {
      onUp: session => {
        connected.add(session)
        events.onPeerUp(session.peer, session.hello, undefined, undefined)
      },
      onDown: ({ peer }, why) => {
        connected.delete(peer)
        events.onPeerDown(peer, why)
      },
      onFrame: async frame => await events.onFrame(frame)
    }
  })
  const connected = new ConnectedPeers({ node, clock, onDead: ({ peer }) => control.close(peer, 'no sign of life') })
  const client = new BlobClient(node)
  const onFault = (peer: string, fault: PeerFault): void => control.punish(peer, fault)
  const { blobs, authorize } = init
  await control.start()
  await new BlobServer({ node, log, blobs, authorize, local: true, isAllowlisted: () => true, onFault }).start()

  const closing = new AbortController()
  const address = webSocketAddress(new URL(settings.url), settings.coordinator)
  let dialError: string | undefined
  const stayConnected = async (): Promise<void> => {
    for (let failures = 1; ; failures++) {
      try {
        const connection = await node.dial(address, { signal: deadline(DIAL_TIMEOUT_MS, closing.signal) })
        dialError = undefined
        while (connection.status === 'open') await delay(CHECK_MS, closing.signal)
        if (Date.now() - connection.timeline.open > REDIAL.maxMs) failures = 1
      } catch (error) {
        // a WebSocket gives no reason for a failure
        dialError =
          error instanceof ConnectionFailedError ? 'it is offline, or has refused the connection' : errorMessage(error)
      }
      await delay(backoff(REDIAL, failures, random.fraction()), closing.signal)
    }
  }
  return {
    start: () => void stayConnected().catch(() => undefined),
    dialError: () => dialError,
    send: (peer, message) => control.send(peer, message),
    sendBehind: async (peer, message, signal) => await control.sendBehind(peer, message, signal),
    fetch: async (peer, ref, into, signal) => await client.fetch(peer, ref, into, signal),
    secrets: secretsClient(node),
    disconnect: (peer, why) => onFault(peer, new PeerFault('MISBEHAVED', why)),
    close: async () => {
      closing.abort()
      connected.stop()
      client.close()
      await control.stop()
      await node.stop()
    }
  }
}
