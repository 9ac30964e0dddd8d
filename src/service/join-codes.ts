import { createHmac } from 'node:crypto'
import { hostname } from 'node:os'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Clock } from '../model/services.ts'
import { advertisedAddresses } from '../network/advertised.ts'
import { JOIN_SECRET_BYTES, type JoinCode, writeJoinCode } from '../network/join-code.ts'
import type { JoinHandler } from '../network/join-protocol.ts'
import type { ServiceKey } from './service-key.ts'

interface JoinContext {
  readonly key: ServiceKey
  readonly clock: Clock
  readonly coordinator: Pick<CoordinatorAccess, 'addresses' | 'addOwnMachine'>
  /** the name that the owner has given this machine */
  readonly machineName?: () => string | undefined
  /** key of the coordinator's private network */
  readonly networkKey?: Uint8Array
}

/**
 * Codes that enrol machines as own workers. A code is reusable until it expires. Its secret is derived from its expiry
 * and the service key, so codes need no storage and survive restarts.
 */
export class JoinCodes implements JoinHandler {
  readonly #context: JoinContext

  constructor(context: JoinContext) {
    this.#context = context
  }

  get name(): string {
    return this.#context.machineName?.() ?? hostname()
  }

  create(lifeMs: number): { readonly code: string; readonly endsAt: number } {
    const endsAt = Math.ceil((this.#context.clock.now() + lifeMs) / 1000)
    const network = this.network()
    // A relay must be told whom to connect to.
    const ownId = /\/p2p\/\w+$/.exec(this.#context.coordinator.addresses()[0] ?? '')?.[0] ?? ''
    const addresses = network.addresses.map(address => (address.endsWith('/p2p-circuit') ? address + ownId : address))
    const code = writeJoinCode({ ...network, addresses, endsAt, secret: this.secretFor(endsAt) })
    return { code, endsAt: endsAt * 1000 }
  }

  /** How a joining machine reaches this coordinator. */
  network(): Pick<JoinCode, 'addresses' | 'networkKey'> {
    const { coordinator, networkKey } = this.#context
    return { addresses: advertisedAddresses(coordinator.addresses()), networkKey }
  }

  secretFor(endsAt: number): Uint8Array {
    const key = this.#context.key.for('join')
    return createHmac('sha256', key).update(String(endsAt)).digest().subarray(0, JOIN_SECRET_BYTES)
  }

  async accept(peer: string, { endsAt, name }: { readonly endsAt: number; readonly name: string }): Promise<void> {
    this.requireUnexpired(endsAt)
    await this.#context.coordinator.addOwnMachine(peer, name)
  }

  /** @throws NS_E_JOIN */
  requireUnexpired(endsAt: number): void {
    if (endsAt * 1000 < this.#context.clock.now())
      throw new NightshiftError(
        'NS_E_JOIN',
        `this join code expired at ${new Date(endsAt * 1000).toLocaleString('en-GB')}`
      )
  }
}
