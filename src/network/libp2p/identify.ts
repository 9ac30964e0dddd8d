import {
  type Identify,
  identify,
  type IdentifyComponents,
  type IdentifyPush,
  identifyPush,
  type IdentifyPushComponents
} from '@libp2p/identify'
import type { IdentifyResult, Peer, StreamHandler } from '@libp2p/interface'
import { unref } from '#timers'
import { TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'

/** Exchanges addresses and protocols on connect. */
export function identifyService(components: IdentifyComponents): Identify {
  const { events } = components
  const dispatch = events.dispatchEvent.bind(events)
  events.dispatchEvent = event => {
    if (event.type === 'peer:identify') {
      const { detail } = event as CustomEvent<IdentifyResult>
      // Deduplicate: libp2p reloads the peer record for each mention of the DHT protocol, and there can be hundreds.
      detail.protocols = [...new Set(detail.protocols)]
    }
    return dispatch(event)
  }
  // Ignore untrusted observed addresses, which libp2p would advertise in place of our own.
  return Object.assign(identify()(components), { maybeAddObservedAddress: () => undefined })
}

export const DHT_PROTOCOL = '/nightshift/kad/1.0.0'

/** Protocols that only DHT participants support. A record recreated after eviction has just the second. */
const DHT_PARTICIPANT_PROTOCOLS = ['/ipfs/id/push/1.0.0', DHT_PROTOCOL]

/** False for a node that opted out of discovery with `--no-dht`. */
export function isDhtParticipant({ protocols }: Peer): boolean {
  return DHT_PARTICIPANT_PROTOCOLS.some(name => protocols.includes(name))
}

/** Outbound pushes. Each costs milliseconds per peer, and an untrusted relay or DHT peer can trigger them. */
const OUTBOUND_PUSH_RATE = { perSecond: 1 / 60, burst: 8, gatherMs: 1000 } as const

/** libp2p internals missing from its public types. */
interface PushInternals {
  handleProtocol: StreamHandler
  readonly sendPushMessage: () => Promise<void>
}

/** Rate-limited identify push, which announces changes of address or DHT mode. */
export function identifyPushService(local: boolean): (components: IdentifyPushComponents) => IdentifyPush {
  const changes = new HostRates(LIMITS.identifyPushRate, { local })
  return components => {
    const service = identifyPush()(components) as IdentifyPush & PushInternals
    const own = new TokenBucket(OUTBOUND_PUSH_RATE.perSecond, OUTBOUND_PUSH_RATE.burst, performance.now())
    let due: NodeJS.Timeout | undefined
    const sendPush = (): void => {
      due = undefined
      void service.sendPushMessage()
    }
    service.push = async () => {
      due ??= unref(setTimeout(sendPush, Math.max(OUTBOUND_PUSH_RATE.gatherMs, own.take(1, performance.now()))))
      await Promise.resolve()
    }
    const handlePush = service.handleProtocol
    service.handleProtocol = async (stream, connection) => {
      const now = performance.now()
      if (changes.of(hostAt(connection.remoteAddr), now).tryTake(now)) await handlePush(stream, connection)
      else stream.abort(new Error('per-host identify push rate exceeded'))
    }
    return service
  }
}
