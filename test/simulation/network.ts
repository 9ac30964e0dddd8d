import { createHash } from 'node:crypto'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { freshState } from '../../src/coordinator/restore.ts'
import type { Job, JobRecord } from '../../src/coordinator/job-state.ts'
import type { CoordinatorConfig, CoordinatorState } from '../../src/coordinator/state.ts'
import { RESULTS } from '../../src/coordinator/tables.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { balance, escrowAccount, MINT, peerAccount, userAccount } from '../../src/ledger/accounts.ts'
import { EMPTY_LEDGER, Ledger } from '../../src/ledger/ledger.ts'
import { resultHash } from '../../src/model/files.ts'
import type { Write } from '../../src/model/services.ts'
import { jobEnded } from '../../src/model/states.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { Message } from '../../src/protocol/control.ts'
import {
  type TaskResult,
  type WorkerEffect,
  type WorkerEvent,
  type WorkerState,
  WorkerTurn
} from '../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../src/worker/worker.ts'
import { namedSigner } from '../support/signer.ts'
import { SimulatedEventQueue } from './agenda.ts'
import { checkBooks } from './channels.ts'
import { skipKeepAlives, TICK_MS, tickIntervalMs } from './idle-time.ts'
import { inputsOf, taskRef } from './jobs.ts'
import { SeededRandom } from './random.ts'
import { fileOf, newWorkerState, Slots, taskMsOf, type WorkerBehaviour } from './simulated-worker.ts'
import { SimulatedResults } from './simulated-results.ts'
import { type IoOptions, SimulatedCoordinatorIo } from './coordinator-io.ts'

const COORDINATOR = 'coordinator'

/** One run of a task on a worker. */
export interface SimulatedRun {
  readonly worker: string
  readonly id: AttemptId
  readonly ms: number
  /** its lease allows a warm process */
  readonly isWarm: boolean
  /** when it ends, unless its machine sleeps again */
  endsAt: number
  /** the time that it had left when it was cancelled or its machine died */
  leftMs?: number
  result?: TaskResult
}

/** An in-process network: production cores on a virtual clock, transport and sandbox, deterministic per seed. */
export class SimulatedNetwork {
  readonly random: SeededRandom
  readonly coordinator: CoordinatorState
  readonly workers = new Map<
    string,
    { readonly state: WorkerState; readonly behaviour: WorkerBehaviour; alive: boolean }
  >()
  readonly trace = createHash('sha256')
  readonly executions = new Map<string, number>()
  /** Completed tasks per worker. */
  readonly ran: Map<string, number>
  /** The coordinator's log messages. */
  readonly notes: string[] = []
  now = 1_000_000
  readonly #events = new SimulatedEventQueue()
  readonly #io: SimulatedCoordinatorIo
  readonly #unchecked: boolean
  readonly #results: SimulatedResults
  #ticking = false
  /** The usual length of a task, if idle time is skipped; see idle-time.ts. */
  readonly #longTaskMs: number | undefined
  /** Identifies the tick that is due next. */
  #nextTick = 0
  /** When a task or reference run last ended, or a worker came or went. */
  #busyAt = 0
  /** The latest tick of each worker that has had no event since. */
  readonly #idleSince = new Map<string, number>()
  readonly #onRun: (run: SimulatedRun) => void
  readonly #lastDelivery = new Map<string, number>()
  readonly #lostReveals = new Map<string, number>()
  readonly #running = new Map<string, SimulatedRun>()
  /** When each sleeping worker wakes. */
  readonly #wakesAt = new Map<string, number>()
  /** tasks that ended while their worker was disconnected, and report when it is back */
  readonly #endedAway = new Map<string, (() => void)[]>()
  readonly #slots = new Map<string, Slots>()
  /** Verdicts of all result checks. */
  readonly resultChecks: string[] = []

  readonly #disk = new Map<string, string>()
  readonly #onBatch: (writes: readonly Write[]) => void
  /** Drops every receipt in transit. */
  withholdReceipts = false
  /** Newer incarnations reported to the coordinator. */
  readonly superseded: number[] = []

  constructor(
    seed: number,
    options: Pick<CoordinatorConfig, 'ownOnly'> &
      IoOptions & {
        platforms?: readonly string[]
        trusted?: readonly string[]
        incarnation?: number
        unchecked?: boolean
        numericClass?: string
        keepJobsMs?: number
        onBatch?: (writes: readonly Write[]) => void
        onRun?: (run: SimulatedRun) => void
      } = {}
  ) {
    this.#longTaskMs = options.longTaskMs
    this.#onRun = options.onRun ?? (() => undefined)
    this.#io = new SimulatedCoordinatorIo(this, options, key => this.#disk.get(key))
    this.#onBatch = options.onBatch ?? (() => undefined)
    this.#unchecked = options.unchecked === true
    // see fresh-seeds.ts
    this.random = new SeededRandom(seed + Number(process.env['NIGHTSHIFT_SEED_OFFSET'] ?? 0))
    this.#results = new SimulatedResults(options, this.#io.resultKinds, this.random)
    this.ran = this.#results.ran
    const config = {
      trusted: new Set(options.trusted ?? []),
      ownOnly: options.ownOnly === true,
      user: 'local',
      defaultBudget: 1_000_000_000n,
      leaseTtlMs: 10_000,
      keepJobsMs: options.keepJobsMs ?? 0,
      platforms: options.platforms ?? ['wasm'],
      numericClass: options.numericClass ?? '',
      containers: { egress: false, pinsCpus: true, runtimes: [] }
    }
    this.coordinator = freshState(
      { signer: namedSigner(COORDINATOR), bootId: Buffer.from(this.random.bytes(16)).toString('hex') },
      options.incarnation ?? 1,
      config,
      new Ledger(EMPTY_LEDGER)
    )
    const { writes } = this.coordinator.ledger.apply({
      key: 'opening',
      at: this.now,
      incarnation: 1,
      transfers: [{ kind: 'direct', debit: MINT, credit: userAccount('local'), amount: 1_000_000_000_000n, ref: {} }]
    })
    this.#persist(writes)
  }

  addWorker(name: string, behaviour: WorkerBehaviour): void {
    this.takeWorker(name, newWorkerState(name, behaviour), behaviour)
  }

  /** Connects a worker that may have worked for this coordinator before. */
  takeWorker(name: string, state: WorkerState, behaviour: WorkerBehaviour): void {
    state.coordinators.clear()
    this.workers.set(name, { alive: true, behaviour, state })
    this.#slots.set(name, new Slots(behaviour.slots))
    this.#later(1, () => {
      this.reconnect(name)
      for (const end of this.#endedAway.get(name)?.splice(0) ?? []) end()
    })
    if (behaviour.diesAt !== undefined) this.#at(behaviour.diesAt, () => this.kill(name))
  }

  /** Ends a worker without notice. */
  kill(name: string): void {
    const worker = this.workers.get(name)
    if (worker !== undefined) worker.alive = false
    for (const [key, run] of this.#running) if (run.worker === name) this.#cancel(key)
    this.#disconnect(name)
  }

  /** Suspends a worker's machine: its connection ends, and its tasks continue afterwards. */
  sleep(name: string, ms: number): void {
    const worker = this.workers.get(name)
    if (worker?.alive !== true) return
    this.onWorker(name, { kind: 'peer-down', peer: COORDINATOR })
    this.workers.delete(name)
    this.#disconnect(name)
    for (const run of this.#running.values()) if (run.worker === name) run.endsAt += ms
    this.#slots.get(name)?.postpone(this.now, ms)
    this.#wakesAt.set(name, this.now + ms)
    this.#later(ms, () => {
      this.#wakesAt.delete(name)
      this.workers.set(name, worker)
      this.onWorker(name, { kind: 'tick' })
      this.reconnect(name)
    })
  }

  /** Runs a step of a scenario at this virtual time. */
  schedule(at: number, step: () => void): void {
    this.#at(at, step)
  }

  #disconnect(name: string): void {
    this.noteBusy()
    this.onCoordinator({ kind: 'peer-down', peer: name })
  }

  reconnect(name: string): void {
    this.noteBusy()
    const network = this.workers.get(name)?.behaviour.network
    this.onCoordinator({ kind: 'peer-up', peer: name, role: 'worker', ...(network === undefined ? {} : { network }) })
    this.onWorker(name, { kind: 'peer-up', peer: COORDINATOR, role: 'coordinator' })
  }

  worker(name: string): WorkerState {
    const worker = this.workers.get(name)
    if (worker === undefined) throw new Error(`there is no worker ${name}`)
    return worker.state
  }

  /** Delivers a coordinator message to a worker. */
  deliver(name: string, message: Message): void {
    this.onWorker(name, { kind: 'message', peer: COORDINATOR, message })
  }

  /** Advances virtual time, whether or not a job is running. */
  quiet(ms: number): void {
    this.#tickOnce()
    this.#until(this.now + ms, () => false)
  }

  submit(record: JobRecord, chunks: number, inputBytes = 100_000): void {
    this.onCoordinator({ kind: 'submit', record })
    this.onCoordinator({ kind: 'chunks', jobId: record.id, run: 1, first: 0, inputs: inputsOf(chunks, inputBytes) })
    this.onCoordinator({ kind: 'partitioned', jobId: record.id, run: 1, task: taskRef(record, chunks) })
  }

  /**
   * Runs until every job satisfies `isDone` (by default, has ended) or `maxMs` of virtual time pass. Checks the ledger
   * after every event.
   */
  run(maxMs: number, isDone: (job: Job) => boolean = job => jobEnded(job.record.state)): void {
    this.#tickOnce()
    this.#until(this.now + maxMs, () => [...this.coordinator.jobs.values()].every(isDone))
  }

  #tickOnce(): void {
    if (!this.#ticking) this.#tick(TICK_MS)
    this.#ticking = true
  }

  #until(end: number, done: () => boolean): void {
    while (!done()) {
      const { next } = this.#events
      if (next === undefined || next.at > end) {
        this.#advanceTo(end)
        return
      }
      this.#events.take()
      this.#advanceTo(Math.max(this.now, next.at))
      next.run()
      this.#check()
    }
  }

  #advanceTo(at: number): void {
    if (this.#longTaskMs !== undefined && at - this.now > TICK_MS) {
      const connected = [...this.workers].flatMap(([name, { alive, state }]) => (alive ? [[name, state] as const] : []))
      skipKeepAlives(this.coordinator, new Map(connected), at - this.now, this.#longTaskMs)
    }
    this.now = at
  }

  earned(worker: string): bigint {
    return balance(this.coordinator.ledger.account(peerAccount(worker)))
  }

  /** The contents of the coordinator's store. */
  written(): readonly Write[] {
    return [...this.#disk].map(([key, value]) => ({ key, value }))
  }

  /** Chunks with a wrong accepted result. Paid results are only in the store. */
  wrong(jobId: string): readonly number[] {
    return (this.coordinator.jobs.get(jobId)?.chunks ?? []).flatMap(({ index, state, value }) => {
      const stored = this.#disk.get(RESULTS.key([jobId, index]))
      const accepted = stored === undefined ? value : resultHash({ exitCode: 0, files: RESULTS.decode(stored) })
      if (accepted === undefined) return state === 'DECIDED' ? [index] : []
      const right = resultHash({ exitCode: 0, files: [fileOf(index, false, '')] })
      return accepted === right || this.#io.resultKinds.get(accepted) === 'right' ? [] : [index]
    })
  }

  escrow(jobId: string): bigint {
    return balance(this.coordinator.ledger.account(escrowAccount(jobId)))
  }

  onCoordinator(event: CoordinatorEvent): void {
    const turn = new Turn(this.coordinator, this.now)
    handleCoordinatorEvent(turn, event)
    finishCoordinatorTurn(turn)
    this.#persist(turn.writes())
    for (const effect of turn.effects) if (effect.kind === 'superseded') this.superseded.push(effect.incarnation)
    for (const { peer, message } of turn.sends)
      this.#send(`to ${peer}`, message, copy => {
        this.onWorker(peer, { kind: 'message', peer: COORDINATOR, message: copy })
      })
    for (const effect of turn.effects) this.#io.run(effect)
  }

  onWorker(name: string, event: WorkerEvent): void {
    const worker = this.workers.get(name)
    if (worker === undefined || !worker.alive) return
    this.#idleSince.delete(name)
    const turn = new WorkerTurn(worker.state, this.now)
    handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    for (const { message } of turn.sends) {
      const { hides, attests } = worker.behaviour
      if (message.reveal !== undefined && attests !== undefined)
        message.reveal.attestation = Uint8Array.from(attests(message.reveal.attestation))
      if (hides !== true || message.reveal === undefined)
        this.#send(`from ${name}`, message, copy => {
          this.#fromWorker(name, copy)
        })
    }
    for (const effect of turn.effects) this.#workerEffect(name, worker.behaviour, effect)
  }

  #fromWorker(name: string, message: Message): void {
    if (message.heartbeat !== undefined && this.workers.get(name)?.behaviour.isSilent?.() === true)
      message.heartbeat.live = []
    const attempt = message.reveal?.attempt
    const lost = this.#lostReveals.get(name) ?? 0
    if (attempt === undefined || lost >= (this.workers.get(name)?.behaviour.losesReveals ?? 0)) {
      this.onCoordinator({ kind: 'message', peer: name, message })
      return
    }
    this.#lostReveals.set(name, lost + 1)
    this.onCoordinator({ kind: 'reveal-coming', peer: name, attempt })
    this.#later(40_000, () => {
      this.onCoordinator({ kind: 'reveal-lost', peer: name, attempt })
    })
  }

  #workerEffect(name: string, behaviour: WorkerBehaviour, effect: WorkerEffect): void {
    if (effect.kind === 'cancel') this.#cancel(`${name}/${effect.key}`)
    if (effect.kind !== 'run') return
    const { id } = effect.task
    const key = `${name}/${effect.key}`
    const isWarm = effect.task.warm === true
    const setupMs = isWarm && !this.#io.processes.has(name, id.jobId) ? (behaviour.setupMs ?? 0) : 0
    const earlier = isWarm ? this.#io.processes.run(name, id) : []
    const ms = taskMsOf(behaviour, id.jobId) + setupMs
    const run: SimulatedRun = {
      worker: name,
      id,
      ms,
      isWarm,
      endsAt: (this.#slots.get(name) as Slots).take(this.now, ms)
    }
    this.#running.set(key, run)
    this.#onRun(run)
    this.executions.set(`${id.jobId}/${id.chunk}`, (this.executions.get(`${id.jobId}/${id.chunk}`) ?? 0) + 1)
    const end = (): void => {
      if (this.#running.get(key) !== run) return
      if (run.endsAt > this.now) return this.#at(run.endsAt, end)
      if (!this.workers.has(name)) return void this.#endedAway.set(name, [...(this.#endedAway.get(name) ?? []), end])
      this.#running.delete(key)
      this.noteBusy()
      if (behaviour.asksForPay === true) this.#fromWorker(name, { settleRequest: {} })
      run.result = this.#results.of(name, behaviour, id, { earlier, setupMs })
      this.onWorker(name, { kind: 'task-done', key: effect.key, result: run.result, content: [] })
    }
    this.#at(run.endsAt, end)
  }

  #cancel(key: string): void {
    const run = this.#running.get(key)
    if (run === undefined) return
    this.#running.delete(key)
    run.leftMs = Math.min(run.ms, Math.max(0, run.endsAt - (this.#wakesAt.get(run.worker) ?? this.now)))
    if (this.#longTaskMs !== undefined) this.#slots.get(run.worker)?.release(run.endsAt)
  }

  /** Delivers after a random delay, in order per direction, as one TCP stream does. */
  #send(direction: string, message: Message, deliver: (copy: Message) => void): void {
    if (this.withholdReceipts && message.receipt !== undefined) return
    const copy = structuredClone(message)
    const at = Math.max(this.#lastDelivery.get(direction) ?? 0, this.now + 2 + Math.floor(this.random.fraction() * 3))
    this.#lastDelivery.set(direction, at)
    this.#at(at, () => deliver(copy))
  }

  #persist(writes: readonly Write[]): void {
    if (writes.length > 0) this.#onBatch(writes)
    for (const { key, value } of writes) {
      this.trace.update(`${key}=${value ?? ''}\n`)
      if (value === undefined) this.#disk.delete(key)
      else this.#disk.set(key, value)
    }
  }

  #tick(afterMs: number): void {
    const id = ++this.#nextTick
    this.#later(afterMs, () => {
      if (id !== this.#nextTick) return
      const taskMs = this.#longTaskMs
      if (taskMs === undefined) {
        this.onCoordinator({ kind: 'tick' })
        for (const name of this.workers.keys()) this.onWorker(name, { kind: 'tick' })
        return this.#tick(TICK_MS)
      }
      // a gap between ticks would look like a pause of the process
      if (this.coordinator.tickedAt !== undefined) this.coordinator.tickedAt = this.now
      this.onCoordinator({ kind: 'tick' })
      for (const name of this.workers.keys()) {
        if (this.now - (this.#idleSince.get(name) ?? -Infinity) < taskMs / 10) continue
        this.onWorker(name, { kind: 'tick' })
        this.#idleSince.set(name, this.now)
      }
      this.#tick(tickIntervalMs(this.now - this.#busyAt, taskMs))
    })
  }

  /** Ticks follow sooner again, unless the next is due soon anyway. */
  noteBusy(): void {
    if (this.#longTaskMs === undefined || !this.#ticking) return
    const intervalMs = tickIntervalMs(0, this.#longTaskMs)
    if (this.now - this.#busyAt < intervalMs) return
    this.#busyAt = this.now
    this.#tick(intervalMs)
  }

  #later(ms: number, run: () => void): void {
    this.#at(this.now + ms, run)
  }
  #at(at: number, run: () => void): void {
    this.#events.add(at, run)
  }

  #check(): void {
    if (this.#unchecked) return
    checkBooks(this.coordinator, this.workers.values())
  }
}
