import type { PeerId } from '@libp2p/interface'
import type { AddressManager, NodeAddress, TransportManager } from '@libp2p/interface-internal'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { endpointOf, isRelayed, dialTargetOf, scopeOf, withPeer } from '../addresses.ts'

interface Components {
  readonly peerId: PeerId
  readonly addressManager: AddressManager
  readonly transportManager: TransportManager
}

/** libp2p internals missing from its public types. */
interface AddressManagerInternals {
  readonly transportAddresses: { get: (address: Multiaddr, ttl: number) => NodeAddress }
  readonly _updatePeerStoreAddresses: () => void
}

/**
 * This node's addresses and which are announced. libp2p announces a public address only once confirmed, and others
 * immediately.
 */
export class OwnAddresses {
  readonly #components: Components
  #unreachable: ReadonlySet<string> = new Set()
  /** Addresses observed by peers. Kept here because libp2p would retain every one ever reported. */
  #observed: readonly Multiaddr[] = []

  constructor(components: Components) {
    this.#components = components
    const { transportAddresses } = components.addressManager as AddressManager & AddressManagerInternals
    const get = transportAddresses.get.bind(transportAddresses)
    // A circuit address is valid while we listen on it. libp2p tracks this permanently by host and port, so a relay
    // could claim another relay's endpoint, or ours, and invalidate it by leaving.
    transportAddresses.get = (address, ttl) =>
      isRelayed(address)
        ? { multiaddr: address, verified: true, type: 'transport', expires: Date.now() + ttl }
        : get(address, ttl)
  }

  /**
   * All addresses, for display: listening, announced, relayed and observed.
   * @param options.isSure omit observed addresses, which peers can forge
   */
  all({ isSure = false } = {}): string[] {
    const all = [...this.#known(), ...(isSure ? [] : this.#observed)]
    return [...new Set(all.map(address => this.#withId(address).toString()))]
  }

  /** Direct TCP addresses. */
  listening(): Multiaddr[] {
    return this.#known().filter(address => !isRelayed(address) && endpointOf(address) !== undefined)
  }

  /** The addresses of this node's own listeners, without announced ones. */
  bound(): Multiaddr[] {
    return this.#components.transportManager.getAddrs()
  }

  relayed(): Multiaddr[] {
    return this.#known().filter(isRelayed)
  }

  /** Listens on one more address. Throws when that fails. */
  async listen(address: string): Promise<void> {
    await this.#components.transportManager.listen([multiaddr(address)])
  }

  /** Announces addresses that a peer dialled successfully, replacing the previous list. */
  confirm(addresses: readonly string[]): void {
    const addressManager = this.#components.addressManager as AddressManager & AddressManagerInternals
    const own = new Set(this.listening().map(dialTargetOf))
    const observed: Multiaddr[] = []
    for (const address of addresses.map(text => multiaddr(text))) {
      if (own.has(dialTargetOf(address))) addressManager.confirmObservedAddr(address)
      else if (scopeOf(endpointOf(address)?.ip ?? '') === 'public') observed.push(address)
    }
    if (observed.join() === this.#observed.join()) return
    this.#observed = observed
    addressManager._updatePeerStoreAddresses()
  }

  /** Stops announcing unreachable addresses, replacing the previous list. */
  withdraw(addresses: readonly string[]): void {
    this.#unreachable = new Set(addresses.map(address => dialTargetOf(multiaddr(address))))
    for (const address of addresses) this.#components.addressManager.removeObservedAddr(multiaddr(address))
  }

  /** libp2p's `announceFilter`. */
  announced(addresses: Multiaddr[]): Multiaddr[] {
    return [
      ...addresses.filter(address => isRelayed(address) || !this.#unreachable.has(dialTargetOf(address))),
      ...this.#observed.map(address => this.#withId(address))
    ]
  }

  #withId(address: Multiaddr): Multiaddr {
    return withPeer(address, this.#components.peerId.toString())
  }

  #known(): Multiaddr[] {
    return this.#components.addressManager.getAddressesWithMetadata().map(({ multiaddr: known }) => known)
  }
}
