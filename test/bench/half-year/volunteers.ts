// Volunteers who come and go. Each runs the real worker core, with its own key; only its tasks are simulated.
import { hash } from 'node:crypto'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { taskOf } from '../../../src/coordinator/scheduling/task.ts'
import { NightshiftError } from '../../../src/model/errors.ts'
import { resultHash } from '../../../src/model/files.ts'
import { type AttemptId, provenanceHashesOf } from '../../../src/model/task.ts'
import { DAY_MS, HOUR_MS } from '../../../src/model/units.ts'
import { keyFromSeed } from '../../../src/network/identity.ts'
import type { Hello, Message } from '../../../src/protocol/control.ts'
import { nodeSigner } from '../../../src/protocol/signing.ts'
import type { Transport } from '../../../src/protocol/transport.ts'
import { paidBy } from '../../../src/worker/billing/accounts.ts'
import { initialWorkerState, type WorkerEvent, type WorkerState, WorkerTurn } from '../../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../../src/worker/worker.ts'
import { skipKeepAlives } from '../../simulation/idle-time.ts'
import { tasksBeforeLeaving } from '../../simulation/lab/costs.ts'
import { SeededRandom } from '../../simulation/random.ts'
import { newWorkerState } from '../../simulation/simulated-worker.ts'
import type { VirtualClock, VirtualCoordinator } from './coordinator.ts'

export const TASK_MS = HOUR_MS
/** One in this many forges every result. */
const FORGER_INTERVAL = 50

/** A job's input has this line for each chunk, and the app copies it. */
export const lineOf = (jobName: string, chunk: number): string => `${jobName} chunk ${chunk}\n`

interface Volunteer {
  readonly peer: string
  readonly arrival: number
  readonly state: WorkerState
  /** its hours of every day */
  readonly fromMs: number
  readonly dailyMs: number
  /** lent time until it leaves for good */
  leftMs: number
  isAwake: boolean
  readonly runs: Map<string, { readonly id: AttemptId; leftMs: number }>
  /** its results by hash, until its core forgets them */
  readonly files: Map<string, Uint8Array>
}

export class Volunteers {
  coordinator!: VirtualCoordinator
  arrivals = 0
  /** by key: what the receipts of those who have left prove */
  readonly #paidToLeavers = new Map<string, bigint>()
  readonly #present = new Map<string, Volunteer>()
  readonly #random = new SeededRandom(1)
  readonly #clock: VirtualClock

  constructor(clock: VirtualClock, count: number) {
    this.#clock = clock
    for (let i = 0; i < count; i++) this.#arrive()
  }

  readonly fetch: Transport['fetch'] = async (peer, { sha256 }, into) => {
    const volunteer = this.#present.get(peer)
    const content = volunteer?.isAwake === true ? volunteer.files.get(sha256) : undefined
    if (content === undefined) throw new NightshiftError('NS_E_UNREACHABLE', `${peer} is away`)
    await into.put(content, { expect: sha256 })
  }

  /** By key: the total of the receipts that each has. */
  receipts(): ReadonlyMap<string, bigint> {
    const { self } = this.coordinator.state
    const ofPresent = [...this.#present].map(([peer, { state }]) => [peer, paidBy(state, self)] as const)
    return new Map([...this.#paidToLeavers, ...ofPresent])
  }

  /** Moves the clock. Tasks advance on the machines that are awake, and machines sleep, wake, leave and arrive. */
  advance(ms: number): void {
    const awake = [...this.#present.values()].filter(({ isAwake }) => isAwake)
    skipKeepAlives(this.coordinator.state, new Map(awake.map(it => [it.peer, it.state])), ms, TASK_MS)
    this.#clock.now += ms
    for (const volunteer of awake) {
      volunteer.leftMs -= ms
      for (const [key, run] of volunteer.runs)
        if ((run.leftMs -= ms) < TASK_MS / 100) this.#finish(volunteer, key, run.id)
      this.#handle(volunteer, { kind: 'tick' })
    }
  }

  /** @param isAnyoneAwake false to disconnect all, as a restart of the coordinator does */
  comeAndGo(isAnyoneAwake = true): void {
    for (const volunteer of [...this.#present.values()]) {
      const { peer, fromMs, dailyMs, leftMs, state } = volunteer
      const isAwake = isAnyoneAwake && leftMs > 0 && (this.#clock.now - fromMs) % DAY_MS < dailyMs
      if (isAwake !== volunteer.isAwake) this.#setAwake(volunteer, isAwake)
      if (leftMs > 0) continue
      this.#paidToLeavers.set(peer, paidBy(state, this.coordinator.state.self))
      this.#present.delete(peer)
      this.#arrive()
    }
  }

  /** Delivers messages until neither side has any. */
  async exchange(): Promise<void> {
    const { coordinator } = this
    for (await coordinator.idle(); coordinator.outbox.length > 0; await coordinator.idle())
      for (const { peer, message } of coordinator.outbox.splice(0)) {
        const volunteer = this.#present.get(peer)
        if (volunteer?.isAwake !== true) continue
        this.#handle(volunteer, { kind: 'message', peer: coordinator.state.self, message: structuredClone(message) })
      }
  }

  #arrive(): void {
    const [arrival, random] = [this.arrivals++, this.#random]
    const seed = random.bytes(32)
    const peer = peerIdFromPrivateKey(keyFromSeed(seed)).toString()
    const { config, offered } = newWorkerState(peer, { taskMs: TASK_MS, slots: 1, isLender: true })
    const names = { name: `machine ${arrival}`, publicName: `volunteer ${arrival}` }
    this.#present.set(peer, {
      peer,
      arrival,
      state: initialWorkerState(nodeSigner(peer, seed), { ...config, ...names }, offered),
      fromMs: Math.round(random.fraction() * DAY_MS),
      dailyMs: (4 + 6 * random.fraction()) * HOUR_MS,
      leftMs: tasksBeforeLeaving(arrival) * TASK_MS,
      isAwake: false,
      runs: new Map(),
      files: new Map()
    })
  }

  #setAwake(volunteer: Volunteer, isAwake: boolean): void {
    const { events, state } = this.coordinator
    volunteer.isAwake = isAwake
    if (!isAwake) {
      events.onPeerDown(volunteer.peer, 'asleep')
      return this.#handle(volunteer, { kind: 'peer-down', peer: state.self })
    }
    events.onPeerUp(volunteer.peer, { role: 'worker', agent: '' } as Hello, `host ${volunteer.arrival}`, undefined)
    this.#handle(volunteer, { kind: 'tick' })
    this.#handle(volunteer, { kind: 'peer-up', peer: state.self, role: 'coordinator' })
  }

  #finish(volunteer: Volunteer, key: string, { jobId, chunk }: AttemptId): void {
    volunteer.runs.delete(key)
    const record = this.coordinator.state.jobs.get(jobId)?.record
    if (record === undefined) return
    const isForger = volunteer.arrival % FORGER_INTERVAL === FORGER_INTERVAL - 1
    const content = Buffer.from(lineOf(isForger ? volunteer.peer : record.spec.name, chunk))
    const file = { path: 'copy', size: content.length, sha256: hash('sha256', content) }
    volunteer.files.set(file.sha256, content)
    const result = {
      ok: true,
      value: resultHash({ exitCode: 0, files: [file] }),
      files: [file],
      ran: provenanceHashesOf(taskOf(record.spec, record.chunkCount)),
      usage: { wallMs: TASK_MS, cpuMs: TASK_MS, peakMemoryBytes: 0 },
      nonce: this.#random.bytes(32).toHex()
    } as const
    this.#handle(volunteer, { kind: 'task-done', key, result, content: [file.sha256] })
  }

  #handle(volunteer: Volunteer, event: WorkerEvent): void {
    const turn = new WorkerTurn(volunteer.state, this.#clock.now)
    handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    const messages = turn.sends.map(({ message }) => this.#withContent(volunteer, structuredClone(message)))
    if (volunteer.isAwake && messages.length > 0)
      void this.coordinator.events.onFrame({ peer: volunteer.peer, messages })
    for (const effect of turn.effects) {
      if (effect.kind === 'run') volunteer.runs.set(effect.key, { id: effect.task.id, leftMs: TASK_MS })
      if (effect.kind === 'cancel') volunteer.runs.delete(effect.key)
      if (effect.kind === 'forget') for (const sha256 of effect.hashes) volunteer.files.delete(sha256)
    }
  }

  /** A worker sends a small result with its reveal. */
  #withContent({ files }: Volunteer, message: Message): Message {
    for (const { content } of message.reveal?.files ?? [])
      if (content !== undefined) content.inline = Uint8Array.from(files.get(content.sha256.toHex()) ?? [])
    return message
  }
}
