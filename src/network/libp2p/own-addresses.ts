import type { PeerId } from '@libp2p/interface'
import type { AddressManager, NodeAddress, TransportManager } from '@libp2p/interface-internal'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { endpointOf, isRelayed, dialTargetOf, scopeOf, withPeer } from '../addresses.ts'

interface Components {
  readonly peerId: PeerId
  readonly addressManager: AddressManager
  readonly transportManager: TransportManager
}

/** libp2p's class has these properties, its type does not. */
interface Announcing {
  readonly transportAddresses: { get: (address: Multiaddr, ttl: number) => NodeAddress }
  readonly _updatePeerStoreAddresses: () => void
}

/**
 * The addresses of this node, and which of them peers are told. libp2p tells peers a public address only once it is
 * confirmed, every other at once.
 */
export class OwnAddresses {
  readonly #components: Components
  #disproven: ReadonlySet<string> = new Set()
  /** Where peers say that they see this node. libp2p would keep all that a stranger ever named. */
  #seen: readonly Multiaddr[] = []

  constructor(components: Components) {
    this.#components = components
    const { transportAddresses } = components.addressManager as AddressManager & Announcing
    const get = transportAddresses.get.bind(transportAddresses)
    // one at a relay counts while it is listened on. libp2p would note that for good, and by host and port alone: a
    // relay could name those of another, or of this node, and take them with it when it leaves
    transportAddresses.get = (address, ttl) =>
      isRelayed(address)
        ? { multiaddr: address, verified: true, type: 'transport', expires: Date.now() + ttl }
        : get(address, ttl)
  }

  /**
   * For a person to choose from: listened on, announced, through a relay, and seen by peers.
   * @param options.isSure without those that peers have seen: a stranger can name one of theirs
   */
  all({ isSure = false } = {}): string[] {
    const all = [...this.#known(), ...(isSure ? [] : this.#seen)]
    return [...new Set(all.map(address => this.#withId(address).toString()))]
  }

  /** With a TCP port of this machine. */
  listening(): Multiaddr[] {
    return this.#known().filter(address => !isRelayed(address) && endpointOf(address) !== undefined)
  }

  relayed(): Multiaddr[] {
    return this.#known().filter(isRelayed)
  }

  /** Listens on one more address. Throws when that fails. */
  async listen(address: string): Promise<void> {
    await this.#components.transportManager.listen([multiaddr(address)])
  }

  /** Tells peers the addresses that one of them could dial; replaces the list of the call before. */
  confirm(addresses: readonly string[]): void {
    const addressManager = this.#components.addressManager as AddressManager & Announcing
    const own = new Set(this.listening().map(dialTargetOf))
    const seen: Multiaddr[] = []
    for (const address of addresses.map(text => multiaddr(text))) {
      if (own.has(dialTargetOf(address))) addressManager.confirmObservedAddr(address)
      else if (scopeOf(endpointOf(address)?.ip ?? '') === 'public') seen.push(address)
    }
    if (seen.join() === this.#seen.join()) return
    this.#seen = seen
    addressManager._updatePeerStoreAddresses()
  }

  /** No longer tells peers these addresses, which could not be dialled; replaces the list of the call before. */
  withdraw(addresses: readonly string[]): void {
    this.#disproven = new Set(addresses.map(address => dialTargetOf(multiaddr(address))))
    for (const address of addresses) this.#components.addressManager.removeObservedAddr(multiaddr(address))
  }

  /** libp2p's filter for the addresses it tells peers. */
  announced(addresses: Multiaddr[]): Multiaddr[] {
    return [
      ...addresses.filter(address => isRelayed(address) || !this.#disproven.has(dialTargetOf(address))),
      ...this.#seen.map(address => this.#withId(address))
    ]
  }

  #withId(address: Multiaddr): Multiaddr {
    return withPeer(address, this.#components.peerId.toString())
  }

  #known(): Multiaddr[] {
    return this.#components.addressManager.getAddressesWithMetadata().map(({ multiaddr: known }) => known)
  }
}
