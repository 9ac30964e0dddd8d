import { BASE_CREDIT } from '../../../src/ledger/payment-channel.ts'
import { PROFILE_RULES } from '../../../src/model/owner-rules.ts'
import type { Write } from '../../../src/model/services.ts'
import { attemptKey } from '../../../src/model/task.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { loadWorker } from '../../../src/worker/restore.ts'
import { type WorkerConfig, type WorkerEvent, type WorkerState, WorkerTurn } from '../../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../../src/worker/worker.ts'
import type { WorkerBehaviour } from './behaviours.ts'
import { SimulatedProcess } from './process.ts'
import { SimulatedSandbox } from './sandbox.ts'
import { simulatedSigner } from './signer.ts'
import { auditWorker } from './worker-audit.ts'
import type { World } from './world.ts'

const HARDWARE = {
  cores: 8,
  cpuModel: 'sim',
  arch: 'x64',
  platform: 'linux',
  memoryMiB: 8192,
  memoryAvailableMiB: 8192,
  diskFreeMiB: 10_000,
  gpus: []
}

export interface WorkerShape {
  readonly slots: number
  /** 1 is the reference machine, 0.5 takes twice as long */
  readonly speed: number
  readonly operator: string
  readonly behaviour: WorkerBehaviour
  /** the coordinators that it regards as its owner's */
  readonly own?: readonly string[]
  /** it has owner rules, without which it cannot be paused */
  readonly hasOwner?: boolean
  readonly creditLimit?: bigint
}

/** A worker core with a simulated sandbox and result storage. */
export class SimulatedWorker extends SimulatedProcess<WorkerEvent, WorkerTurn> {
  state: WorkerState | undefined
  readonly shape: WorkerShape
  readonly #config: WorkerConfig
  readonly #blobs = new Set<string>()
  /** price of every attempt it was ever leased, by coordinator */
  readonly leased = new Map<string, Map<string, bigint>>()
  #sandbox = new SimulatedSandbox(this, this.#blobs)

  constructor(world: World, name: string, shape: WorkerShape) {
    super(world, name)
    this.shape = shape
    this.#config = {
      slots: shape.slots,
      priceLevel: 1000,
      isolation: 'namespaces',
      operator: shape.operator,
      hardware: HARDWARE,
      memoryMiB: 8192,
      cores: 8,
      own: new Set(shape.own),
      creditLimit: shape.creditLimit ?? BASE_CREDIT
    }
    const { garble } = shape.behaviour
    world.network.join(name, {
      alive: () => this.alive,
      pausedUntil: () => this.pausedUntil,
      onUp: peer => {
        this.post({ kind: 'peer-up', peer, role: 'coordinator' })
      },
      onDown: peer => {
        this.post({ kind: 'peer-down', peer })
      },
      onMessage: (peer, message) => {
        this.#noteLease(peer, message)
        if (message.verdict?.accepted === false) shape.behaviour.onRejected?.(this, peer)
        this.post({ kind: 'message', peer, message })
      },
      ...(garble === undefined ? {} : { garble: bytes => garble(bytes, world.dice) })
    })
  }

  /** Whether it would serve this result file or checkpoint. */
  gives(sha256: string): boolean {
    return this.alive && this.shape.behaviour.withholds !== true && this.#blobs.has(sha256)
  }

  /** Suspends the process together with its tasks. */
  sleep(ms: number): void {
    const sandbox = this.#sandbox
    sandbox.setFrozen('sleep', true)
    this.pause(ms)
    this.later(1, () => sandbox.setFrozen('sleep', false))
  }

  protected override get tickMs(): number {
    return this.world.workerTickMs ?? this.world.tickMs
  }

  protected async load(): Promise<void> {
    this.#sandbox = new SimulatedSandbox(this, this.#blobs)
    this.state = await loadWorker(this.disk, simulatedSigner(this.name), this.#config, {
      platforms: ['wasm'],
      runtimes: [],
      egress: false
    })
    if (this.shape.hasOwner === true) this.state.owner.rules = PROFILE_RULES.always
  }

  protected begin(now: number): WorkerTurn {
    if (this.state === undefined) throw new Error('the worker is not loaded')
    return new WorkerTurn(this.state, now)
  }

  protected step(turn: WorkerTurn, event: WorkerEvent): void {
    handleWorkerEvent(turn, event)
  }
  protected finish(turn: WorkerTurn): void {
    finishWorkerTurn(turn)
  }
  protected mayRefuse(): boolean {
    return false
  }
  protected onStarted(): void {
    /* it waits for coordinators */
  }
  protected onEnded(): void {
    this.state = undefined
    this.#sandbox.close()
  }

  protected onApplied(_: readonly Write[]): void {
    /* its state is checked in memory */
  }
  protected onTurn(turn: WorkerTurn): void {
    if (this.world.auditsTurns) auditWorker(this.world, this, turn.state)
  }
  protected outgoing(peer: string, message: Message): readonly Message[] {
    return this.shape.behaviour.outgoing?.(this, peer, message) ?? [message]
  }

  protected effects(turn: WorkerTurn): void {
    for (const effect of turn.effects) this.world.guard(() => this.#sandbox.apply(effect))
  }

  #noteLease(peer: string, { lease }: Message): void {
    if (lease?.attempt === undefined) return
    const prices = this.leased.get(peer) ?? new Map<string, bigint>()
    this.leased.set(peer, prices)
    prices.set(attemptKey(lease.attempt), lease.price)
  }
}
