// A real coordinator with its API and storage. Only its clock, its periodic timers and its network are replaced.
import { createRequire } from 'node:module'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { serveCoordinator, type ServedCoordinator } from '../../../src/api/coordinator.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import type { Turn } from '../../../src/coordinator/turn.ts'
import { steadyClock, systemClock } from '../../../src/node/system-services.ts'
import type { Message } from '../../../src/protocol/control.ts'
import type { Transport, TransportEvents } from '../../../src/protocol/transport.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { idleTransport } from '../../support/idle-transport.ts'
import { Api } from '../../support/nodes.ts'

/** The time of this whole process's nodes. */
export class VirtualClock {
  now: number
  /** how far the date is wrong */
  aheadMs = 0

  constructor(now: number) {
    this.now = now
    const elapsed = (): number => this.now - now
    Object.assign(systemClock, steadyClock({ date: () => this.now + this.aheadMs, elapsed, uptime: elapsed }))
  }
}

let databaseCalls = 0

/** Node does not list LevelDB's work among its active resources. */
function countDatabaseCalls(): void {
  const binding = createRequire(import.meta.url)('classic-level/binding.js') as Record<
    string,
    (...args: unknown[]) => unknown
  >
  for (const [name, call] of Object.entries(binding))
    binding[name] = (...args: unknown[]): unknown => {
      const result: unknown = call(...args)
      if (!(result instanceof Promise)) return result
      databaseCalls++
      return result.finally(() => databaseCalls--)
    }
}
countDatabaseCalls()

const hasFileCalls = (): boolean => process.getActiveResourcesInfo().some(name => /^FSReq|^CloseReq/.test(name))

const TICK_MS = 250

export class VirtualCoordinator {
  api!: Api
  state!: CoordinatorState
  events!: TransportEvents
  /** what it has sent since this was last emptied */
  readonly outbox: { readonly peer: string; readonly message: Message }[] = []
  readonly #timers: { readonly run: () => void; readonly ms: number }[] = []
  #node!: ServedCoordinator
  #isInTurn = false
  #turns = 0

  /** Starts as `nightshift invite --auto-topup --allow-inner-sources` does. */
  static async start(dataDir: string, fetch: Transport['fetch']): Promise<VirtualCoordinator> {
    const self = new VirtualCoordinator()
    const { setInterval } = globalThis
    globalThis.setInterval = ((run: () => void, ms: number) => {
      self.#timers.push({ run, ms })
      return setInterval(() => undefined, ms)
    }) as typeof setInterval
    self.#node = await serveCoordinator({
      dataDir,
      ...{ listen: [], peers: [], mdns: false, profile: 'open', apiPort: 0, trusted: [] },
      ...{ autoTopup: true, allowInnerSources: true, keepJobsDays: 30, admit: 'anyone' },
      log: createLogger('error'),
      openTransport: async ({ events }) => {
        self.events = events
        return { ...idleTransport(''), fetch, send: (peer, message) => self.outbox.push({ peer, message }) > 0 }
      },
      onTurn: (_, turn, phase) => {
        self.state = (turn as Turn).state
        self.#isInTurn = phase !== 'sent'
        self.#turns++
      }
    }).finally(() => (globalThis.setInterval = setInterval))
    void self.#node.failed.then(error => {
      throw error
    })
    self.api = await Api.of(dataDir)
    return self
  }

  tick(): void {
    // a gap between ticks would look like a pause of the process
    if (this.state.tickedAt !== undefined) this.state.tickedAt = systemClock.now()
    for (const { run, ms } of this.#timers) if (ms === TICK_MS) run()
  }

  /** Runs its other timers once: those of the disk, the list of problems and, if `maxMs` allows, the ledger. */
  runTimers(maxMs: number): void {
    for (const { run, ms } of this.#timers) if (ms > TICK_MS && ms <= maxMs) run()
  }

  /** Resolves when it has nothing to decide, to read or to write. */
  async idle(): Promise<void> {
    for (let calm = 0; calm < 2;) {
      const turns = this.#turns
      await nextTurn()
      const isBusy = this.#isInTurn || turns !== this.#turns || databaseCalls > 0 || hasFileCalls()
      calm = isBusy ? 0 : calm + 1
    }
  }

  async close(): Promise<void> {
    await this.#node.close()
  }
}
