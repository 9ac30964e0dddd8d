import { setTimeout as delay } from 'node:timers/promises'
import type { Connection, Libp2p } from '@libp2p/interface'
import type { OpenConnectionOptions } from '@libp2p/interface-internal'
import type { Multiaddr } from '@multiformats/multiaddr'
import { CONFIGURED_DIAL_PRIORITY, routeOf, ROUTES } from './libp2p/dial-queue.ts'
import { toError } from './stream-io.ts'
import { ProxyDialError } from './dial-errors.ts'

/** How long a route is tried alone before the next one starts. */
const HEAD_START_MS = 1000

/**
 * Dials the addresses that the user gave for one peer, racing its LAN, public and relayed routes (Happy Eyeballs).
 * libp2p tries one address at a time, so two that drop packets would use up the timeout before it reaches a relay.
 * A relayed address must end with the peer's id.
 * @throws the error of the last route
 */
export async function dialRoutes(
  node: Pick<Libp2p, 'dial'>,
  addresses: readonly Multiaddr[],
  options: OpenConnectionOptions & { readonly signal: AbortSignal }
): Promise<Connection> {
  const routes = ROUTES.map(route => addresses.filter(it => routeOf(it) === route)).filter(route => route.length > 0)
  const connected = new AbortController()
  const signal = routes.length === 1 ? options.signal : AbortSignal.any([options.signal, connected.signal])
  const configured: OpenConnectionOptions = { ...options, signal, priority: CONFIGURED_DIAL_PRIORITY }
  const dials: Promise<Connection>[] = []
  const dialInTurn = async (route: Multiaddr[], earlier: readonly Promise<Connection>[]): Promise<Connection> => {
    if (earlier.length > 0) {
      await Promise.race([Promise.allSettled(earlier), delay(earlier.length * HEAD_START_MS, undefined, { signal })])
      // Let a success of the earlier route cancel this one.
      await delay(0, undefined, { signal })
    }
    return await node.dial(route, configured)
  }
  for (const route of routes) dials.push(dialInTurn(route, [...dials]))
  try {
    return await Promise.any(dials)
  } catch (error) {
    const last: unknown = (error as AggregateError).errors.at(-1)
    // libp2p's error for several addresses hides what the proxy has answered.
    const ofProxy = last instanceof AggregateError ? last.errors.find(it => it instanceof ProxyDialError) : undefined
    throw toError(ofProxy ?? last ?? new Error('it has no address'))
  } finally {
    connected.abort(new Error('another route has connected'))
  }
}
