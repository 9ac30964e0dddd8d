import type { PeerId } from '@libp2p/interface'
import type { AddressManager, TransportManager } from '@libp2p/interface-internal'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { endpointOf, isRelayed, dialTargetOf } from '../addresses.ts'

interface Components {
  readonly peerId: PeerId
  readonly addressManager: AddressManager
  readonly transportManager: TransportManager
}

/**
 * The addresses of this node, and which of them peers are told. libp2p tells peers a public address only once it is
 * confirmed, every other at once.
 */
export class OwnAddresses {
  readonly #components: Components
  #disproven: ReadonlySet<string> = new Set()

  constructor(components: Components) {
    this.#components = components
  }

  /** For a person to choose from: listened on, announced, seen by peers, and through a relay. */
  all(): string[] {
    const { peerId } = this.#components
    const all = this.#known().map(address => {
      return address.getComponents().at(-1)?.value === peerId.toString()
        ? address.toString()
        : `${address.toString()}/p2p/${peerId.toString()}`
    })
    return [...new Set(all)]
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

  /** Tells peers an address that one of them could dial. */
  confirm(address: string): void {
    const { addressManager } = this.#components
    const confirmed = multiaddr(address)
    addressManager.addObservedAddr(confirmed)
    addressManager.confirmObservedAddr(confirmed)
  }

  /** No longer tells peers these addresses, which could not be dialled; replaces the list of the call before. */
  withdraw(addresses: readonly string[]): void {
    this.#disproven = new Set(addresses.map(address => dialTargetOf(multiaddr(address))))
    for (const address of addresses) this.#components.addressManager.removeObservedAddr(multiaddr(address))
  }

  /** libp2p's filter for the addresses it tells peers. */
  announced(addresses: Multiaddr[]): Multiaddr[] {
    return addresses.filter(address => isRelayed(address) || !this.#disproven.has(dialTargetOf(address)))
  }

  #known(): Multiaddr[] {
    return this.#components.addressManager.getAddressesWithMetadata().map(({ multiaddr: known }) => known)
  }
}
