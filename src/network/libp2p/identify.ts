import {
  type Identify,
  identify,
  type IdentifyComponents,
  type IdentifyPush,
  identifyPush,
  type IdentifyPushComponents
} from '@libp2p/identify'
import type { IdentifyResult, Peer, StreamHandler } from '@libp2p/interface'
import { TokenBucket } from '../../limits/rate.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'

/** Tells peers the addresses and protocols of this node when they connect, and asks for theirs. */
export function identifyService(components: IdentifyComponents): Identify {
  const { events } = components
  const dispatch = events.dispatchEvent.bind(events)
  events.dispatchEvent = event => {
    if (event.type === 'peer:identify') {
      const { detail } = event as CustomEvent<IdentifyResult>
      // libp2p reads all that it knows of a peer each time that it names the DHT, and it can do so hundreds of times
      detail.protocols = [...new Set(detail.protocols)]
    }
    return dispatch(event)
  }
  // libp2p would keep addresses that strangers say are this node's: it would ask others to dial them, not its own
  return Object.assign(identify()(components), { maybeAddObservedAddress: () => undefined })
}

/** What the nodes of the directory speak. */
export const DHT_PROTOCOL = '/nightshift/kad/1.0.0'

/** Only nodes that take part in the directory speak these. A record that was pushed out comes back with the second. */
const OF_LISTED = ['/ipfs/id/push/1.0.0', DHT_PROTOCOL]

/** False for a node with `--no-dht`, which does not want to be found. */
export function isListed({ protocols }: Peer): boolean {
  return OF_LISTED.some(name => protocols.includes(name))
}

/** Of the nodes of one host. Each takes ten milliseconds and more, and a node has a few when it starts. */
const CHANGES = { perSecond: 2, atOnce: 64 } as const
/** Of this node. Each takes milliseconds for each peer, and a stranger can cause them, as a relay or in the DHT. */
const OWN_CHANGES = { perSecond: 1 / 60, atOnce: 8, gatherMs: 1000 } as const

/** libp2p's class has these properties, its type does not. */
interface Pushing {
  handleProtocol: StreamHandler
  readonly sendPushMessage: () => Promise<void>
}

/** Tells connected peers when addresses or the part in the DHT change, and hears the same of them. */
export function identifyPushService(local: boolean): (components: IdentifyPushComponents) => IdentifyPush {
  const changes = new HostRates(CHANGES, { local })
  return components => {
    const service = identifyPush()(components) as IdentifyPush & Pushing
    const own = new TokenBucket(OWN_CHANGES.perSecond, OWN_CHANGES.atOnce, performance.now())
    let due: NodeJS.Timeout | undefined
    const tell = (): void => {
      due = undefined
      void service.sendPushMessage()
    }
    service.push = async () => {
      due ??= setTimeout(tell, Math.max(OWN_CHANGES.gatherMs, own.take(1, performance.now()))).unref()
      await Promise.resolve()
    }
    const hear = service.handleProtocol
    service.handleProtocol = async (stream, connection) => {
      const now = performance.now()
      if (changes.of(hostAt(connection.remoteAddr), now).tryTake(now)) await hear(stream, connection)
      else stream.abort(new Error('the peers of one host change too often'))
    }
    return service
  }
}
