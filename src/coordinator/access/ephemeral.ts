import { addEphemeralWorker, revokeEphemeralWorkers, workersOfToken } from '../ephemeral.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'

/** The membership of ephemeral workers. Changes resolve once durable. */
export class EphemeralAccess {
  readonly #io: CoordinatorIo

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  has(peer: string): boolean {
    return this.#io.state.ephemeral.has(peer)
  }

  ofToken(token: string): readonly { readonly peer: string; readonly name: string }[] {
    const { state } = this.#io
    return workersOfToken(state, token).map(peer => ({ peer, name: state.machines.get(peer)?.name ?? '' }))
  }

  async add(peer: string, name: string, token: string | undefined): Promise<void> {
    await this.#io.request({ kind: 'transaction', apply: turn => addEphemeralWorker(turn, peer, name, token) })
  }

  /** Disconnects the workers too. They reconnect, are refused, and exit. */
  async revoke(token: string): Promise<void> {
    await this.#io.request({ kind: 'transaction', apply: turn => revokeEphemeralWorkers(turn, token) })
    for (const peer of workersOfToken(this.#io.state, token)) this.#io.transport.hangUp(peer)
  }
}
