import type { PeerInfo } from '@libp2p/interface'
import type { Reachability } from '../../model/machine.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import type { ControlSession } from '../control/session.ts'
import type { NetworkNode } from '../libp2p/node.ts'
import { isToPublicRelay } from '../libp2p/public-relays.ts'
import { DialBackServer } from './dial-back.ts'
import { DhtDiscovery } from './dht-discovery.ts'
import { PeerExchange } from './peer-exchange.ts'
import { ReachabilityCheck } from './reachability.ts'
import { RelayKeeper } from './relay.ts'
import type { NetworkContext } from '../context.ts'

/** How long a worker searches for a lost coordinator, which may have moved. */
const LOST_SEARCH_MS = 10 * 60_000
const MAX_LOST = 64

interface ReachInit extends NetworkContext<
  'clock' | 'random' | 'log' | 'policy' | 'local' | 'protector' | 'isConfigured'
> {
  readonly node: NetworkNode
  readonly role: 'coordinator' | 'worker'
  /** the user has named a relay, which is then used even if this node can be dialled */
  readonly hasNamedRelay: boolean
  readonly sessions: () => readonly ControlSession[]
  readonly onFound: (peer: PeerInfo) => void
}

/**
 * Reachability and discovery. Falls back to a relay if the node cannot be dialled, and finds coordinators through the
 * DHT and peer exchange.
 */
export class Reach {
  readonly #init: ReachInit
  readonly #dialBack: DialBackServer
  readonly #check: ReachabilityCheck
  readonly #relay: RelayKeeper
  readonly #exchange: PeerExchange
  readonly #dhtDiscovery: DhtDiscovery | undefined
  /** when each lost coordinator was lost */
  readonly #lostAt = new BoundedMap<string, number>(MAX_LOST)
  readonly #onOwnAddresses = (): void => this.#publish(this.#check.view().dialable)

  constructor(init: ReachInit) {
    this.#init = init
    const { node, role, local, protector, policy, clock, random, log } = init
    const { own, relays, dht, ping: pings } = node.services
    const onFound = ({ id, multiaddrs }: PeerInfo): void =>
      init.onFound({ id, multiaddrs: policy.selectDialable(multiaddrs) })
    this.#dialBack = new DialBackServer({ node, clock, log, local, protector })
    this.#check = new ReachabilityCheck({
      clock,
      random,
      log,
      local,
      connections: () => node.getConnections().filter(connection => !isToPublicRelay(connection)),
      isConfigured: init.isConfigured,
      own,
      onChange: dialable => this.#publish(dialable)
    })
    this.#relay = new RelayKeeper({ node, pings, own, relays, isConfigured: init.isConfigured, clock, log })
    const coordinators = (): string[] => this.#coordinators().map(({ peer }) => peer)
    this.#exchange = new PeerExchange({ node, clock, log, policy, coordinators, onFound })
    if (dht === undefined) return
    const seeks = {
      satisfied: () => init.sessions().length > 0 && !this.#hasLostCoordinator(),
      ask: () => this.#askCoordinators()
    }
    this.#dhtDiscovery = new DhtDiscovery({ node, dht, random, log, onFound, ...(role === 'worker' ? { seeks } : {}) })
  }

  view(): Reachability {
    const relay = this.#relay.view()
    return { ...this.#check.view(), ...(relay === undefined ? {} : { relay }) }
  }

  peerUp({ peer, connection }: ControlSession): void {
    this.#lostAt.delete(peer)
    this.#check.poll()
    if (this.#dhtDiscovery !== undefined && this.#init.role === 'worker' && connection.direction === 'outbound')
      void this.#exchange.ask(connection)
  }

  peerDown({ peer, hello }: ControlSession): void {
    if (hello.role !== 'coordinator' || this.#init.role !== 'worker') return
    this.#lostAt.set(peer, this.#init.clock.now())
    this.#dhtDiscovery?.seekNow()
  }

  /** Registers protocol handlers; call before the node starts. */
  async serve(): Promise<void> {
    await this.#dialBack.start()
    await this.#exchange.start()
  }

  /** Starts discovery; call after the node has started. */
  start(): void {
    this.#check.start()
    this.#relay.start()
    if (this.#init.hasNamedRelay) this.#relay.want(true)
    this.#init.node.addEventListener('self:peer:update', this.#onOwnAddresses)
    this.#dhtDiscovery?.start()
  }

  async stop(): Promise<void> {
    this.#check.stop()
    this.#init.node.removeEventListener('self:peer:update', this.#onOwnAddresses)
    await this.#dhtDiscovery?.stop()
    await this.#relay.stop()
    this.#dialBack.stop()
    this.#exchange.stop()
  }

  #coordinators(): readonly ControlSession[] {
    return this.#init.sessions().filter(({ hello }) => hello.role === 'coordinator')
  }

  #hasLostCoordinator(): boolean {
    const since = this.#init.clock.now() - LOST_SEARCH_MS
    for (const [peer, at] of this.#lostAt) if (at < since) this.#lostAt.delete(peer)
    return this.#lostAt.size > 0
  }

  #askCoordinators(): void {
    const missed = this.#hasLostCoordinator()
    for (const { connection } of this.#coordinators()) void this.#exchange.ask(connection, { missed })
  }

  /** Advertises this node at confirmed addresses. */
  #publish(dialable: boolean | 'unknown'): void {
    // Workers dial out, so only a coordinator needs a relay.
    if (this.#init.role === 'coordinator' && dialable !== 'unknown' && !this.#init.hasNamedRelay)
      this.#relay.want(!dialable || this.#check.hasFailedDial)
    this.#dhtDiscovery?.setReach(dialable === true, dialable === true || this.#relay.view() !== undefined)
  }
}
