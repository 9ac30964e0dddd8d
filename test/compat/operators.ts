import { recordOf } from '../../src/worker/billing/accounts.ts'
import type { Books } from '../../src/compat/bank/books.ts'
import { type Bank, loadBank } from '../../src/compat/bank/coordinator.ts'
import { encodeNetting, openNetting, type SignedNetting, signOwnership } from '../../src/compat/bank/documents.ts'
import { answer, finishNetting, propose } from '../../src/compat/bank/netting.ts'
import { type BankedAccount, loadPayee } from '../../src/compat/bank/worker.ts'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { attachExtension } from '../../src/coordinator/extension.ts'
import { loadCoordinator } from '../../src/coordinator/restore.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { balance, MINT, peerAccount } from '../../src/ledger/accounts.ts'
import { highest } from '../../src/ledger/payment-channel.ts'
import type { SignedReceipt } from '../../src/ledger/payment-receipt.ts'
import { encodeBody } from '../../src/protocol/codec.ts'
import { Message } from '../../src/protocol/control.ts'
import { coordinatorAccounts } from '../../src/worker/reports.ts'
import { loadWorker } from '../../src/worker/restore.ts'
import { type WorkerEvent, type WorkerState, WorkerTurn } from '../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../src/worker/worker.ts'
import { Prng } from '../../src/cluster/chaos/prng.ts'
import { SimulatedDisk } from '../simulation/world/disk.ts'
import { namedSigner } from '../support/signer.ts'

const newDisk = (): SimulatedDisk =>
  new SimulatedDisk(new Prng(1), {
    after: () => undefined,
    touch: () => undefined,
    dies: () => false,
    onApplied: () => undefined
  })

abstract class Node {
  readonly name: string
  disk = newDisk()
  protected readonly world: Operators

  constructor(name: string, world: Operators) {
    this.name = name
    this.world = world
  }

  protected async commit(turn: Turn | WorkerTurn): Promise<void> {
    await this.disk.batch(turn.writes())
    for (const { peer, message } of turn.sends) this.world.mail.push([this.name, peer, encodeBody(message)])
  }
}

export class Coordinator extends Node {
  state!: CoordinatorState
  bank!: Bank

  async start({ diskLost = false } = {}): Promise<void> {
    if (diskLost) this.disk = newDisk()
    const config = { trusted: new Set<string>(), user: 'local', defaultBudget: 1n, leaseTtlMs: 10_000, platforms: [] }
    this.state = await loadCoordinator(this.disk, { signer: namedSigner(this.name), bootId: '0'.repeat(32) }, config, 0)
    this.bank = await loadBank(this.state, this.disk)
    attachExtension(this.state, this.bank)
  }

  async transact<A extends unknown[], T>(decide: (turn: Turn, books: Books, ...args: A) => T, ...args: A): Promise<T> {
    const turn = new Turn(this.state, this.world.now)
    const result = decide(turn, this.bank.books, ...args)
    finishCoordinatorTurn(turn)
    await this.commit(turn)
    return result
  }

  async handle(event: CoordinatorEvent): Promise<void> {
    await this.transact(turn => handleCoordinatorEvent(turn, event))
  }

  async pay(worker: string, amount: bigint): Promise<void> {
    const holdId = String(this.state.ledger.head.seq).padStart(32, '0')
    const hold = { kind: 'hold', holdId, debit: MINT, credit: peerAccount(worker), amount, ref: {} } as const
    await this.transact(turn => {
      turn.book({ key: `hold:${holdId}`, transfers: [hold] })
      turn.book({ key: `post:${holdId}`, transfers: [{ kind: 'post', holdId, ref: {} }] })
    })
    await this.world.deliver()
  }

  balance(account: string): bigint {
    return balance(this.state.ledger.account(account))
  }

  async propose(limit?: bigint): Promise<SignedNetting> {
    const peer = this.name === 'A' ? 'B' : 'A'
    const receivables = this.world.workers.flatMap(({ name, owner, receipt }) =>
      owner === this.name && receipt ? [{ receipt, ownership: signOwnership(owner, namedSigner(name)) }] : []
    )
    return await this.transact(propose, peer, receivables, limit)
  }

  async answer(signed: SignedNetting, accepted = true): Promise<SignedNetting> {
    return (await this.transact(answer, openNetting(encodeNetting(signed), this.state.signer), accepted))!
  }

  async finish(signed: SignedNetting): Promise<SignedNetting> {
    return (await this.transact(finishNetting, openNetting(encodeNetting(signed), this.state.signer)))!
  }
}

class Worker extends Node {
  readonly owner = this.name.charAt(0).toUpperCase()
  readonly payer = this.owner === 'A' ? 'B' : 'A'
  state!: WorkerState

  async start(): Promise<void> {
    const size = { cores: 4, memoryMiB: 1024 }
    const hardware = {
      ...size,
      platform: 'linux',
      arch: 'x64',
      cpuModel: '',
      memoryAvailableMiB: 1,
      diskFreeMiB: 1,
      gpus: []
    }
    this.state = await loadWorker(
      this.disk,
      namedSigner(this.name),
      { ...size, hardware, slots: 1, priceLevel: 1000, isolation: 'namespaces', operator: '', creditLimit: 1n << 60n },
      { platforms: ['wasm'], runtimes: [], egress: false }
    )
    this.state.extension = await loadPayee(this.state, this.disk, this.owner)
  }

  async handle(event: WorkerEvent): Promise<void> {
    const turn = new WorkerTurn(this.state, this.world.now)
    handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    await this.commit(turn)
  }

  get receipt(): SignedReceipt | undefined {
    return highest(recordOf(this.state, this.payer).channel)
  }

  get netted(): string {
    return (coordinatorAccounts(this.state, 0)[0] as BankedAccount).netted
  }
}

/** The real cores of two coordinators and a bank. The workers of each coordinator work for the other. */
export class Operators {
  readonly A: Coordinator = new Coordinator('A', this)
  readonly B: Coordinator = new Coordinator('B', this)
  readonly bank: Coordinator = new Coordinator('bank', this)
  readonly b1: Worker = new Worker('b1', this)
  readonly workers: Worker[] = [this.b1, ...['b2', 'a1', 'a2'].map(name => new Worker(name, this))]
  mail: [from: string, to: string, message: Uint8Array][] = []
  now = 0

  /** A owes b1 70 units, and B owes a1 50. */
  static async open(): Promise<Operators> {
    const world = new Operators()
    await world.restart()
    await world.A.pay('b1', 70n)
    await world.B.pay('a1', 50n)
    return world
  }

  /** All nodes start again from their disks. Messages in flight are lost. */
  async restart(): Promise<void> {
    this.mail = []
    this.now += 2000
    for (const node of [this.A, this.B, this.bank, ...this.workers]) await node.start()
    for (const worker of this.workers) {
      await this[worker.payer].handle({ kind: 'peer-up', peer: worker.name, role: 'worker' })
      await worker.handle({ kind: 'peer-up', peer: worker.payer, role: 'coordinator' })
    }
    await this.deliver()
  }

  async deliver(): Promise<void> {
    for (let next = this.mail.shift(); next !== undefined; next = this.mail.shift()) {
      const [peer, to, bytes] = next
      const node = [this.A, this.B, ...this.workers].find(({ name }) => name === to)
      await node?.handle({ kind: 'message', peer, message: Message.decode(bytes) })
    }
  }
}
