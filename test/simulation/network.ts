import { createHash } from 'node:crypto'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import type { CoordinatorEffect } from '../../src/coordinator/effects.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { freshState } from '../../src/coordinator/restore.ts'
import type { Job, JobRecord } from '../../src/coordinator/job-state.ts'
import type { CoordinatorConfig, CoordinatorState } from '../../src/coordinator/state.ts'
import { RESULTS } from '../../src/coordinator/tables.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { balance, escrowAccount, MINT, peerAccount, userAccount } from '../../src/ledger/accounts.ts'
import { EMPTY_LEDGER, Ledger } from '../../src/ledger/ledger.ts'
import { BASE_CREDIT } from '../../src/ledger/payment-channel.ts'
import { resultHash } from '../../src/model/files.ts'
import type { Write } from '../../src/model/services.ts'
import { jobEnded } from '../../src/model/states.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { Message } from '../../src/protocol/control.ts'
import {
  initialWorkerState,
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
import { inputsOf, paidRead, taskRef } from './jobs.ts'
import { SeededRandom } from './random.ts'
import { failure, fileOf, Slots, success, taskMsOf, type WorkerBehaviour } from './simulated-worker.ts'
import { judgeResults, type ResultKind } from './verdicts.ts'
import { findJob } from '../../src/coordinator/jobs.ts'

const COORDINATOR = 'coordinator'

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
  readonly ran = new Map<string, number>()
  /** The coordinator's log messages. */
  readonly notes: string[] = []
  now = 1_000_000
  readonly #events = new SimulatedEventQueue()
  /** Hashes of results whose files the coordinator has fetched. */
  readonly #fetched = new Set<string>()
  /** The latest cancellation of each fetch. */
  readonly #stopped = new Map<string, object>()
  readonly #fetchMs: number
  readonly #unchecked: boolean
  /** Selects the chunks whose result differs on every run. */
  readonly #erratic: (chunk: number) => boolean
  #ticking = false
  readonly #lastDelivery = new Map<string, number>()
  readonly #failures = new Map<string, number>()
  readonly #lostReveals = new Map<string, number>()
  readonly #running = new Map<string, boolean>()
  /** tasks that ended while their worker was disconnected, and report when it is back */
  readonly #endedAway = new Map<string, (() => void)[]>()
  readonly #slots = new Map<string, Slots>()
  /** How the app's result checker would classify each result hash. */
  readonly #resultKinds = new Map<string, ResultKind>()
  readonly #resultCheckerIsBroken: boolean
  /** `WorkerBehaviour.bits` for reference runs. */
  readonly #bits: string | undefined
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
    options: Pick<CoordinatorConfig, 'ownOnly'> & {
      platforms?: readonly string[]
      trusted?: readonly string[]
      fetchMs?: number
      incarnation?: number
      unchecked?: boolean
      erratic?: (chunk: number) => boolean
      numericClass?: string
      brokenResultChecker?: boolean
      bits?: string
      keepJobsMs?: number
      onBatch?: (writes: readonly Write[]) => void
    } = {}
  ) {
    this.#bits = options.bits
    this.#resultCheckerIsBroken = options.brokenResultChecker === true
    this.#onBatch = options.onBatch ?? (() => undefined)
    this.#fetchMs = options.fetchMs ?? 5
    this.#unchecked = options.unchecked === true
    this.#erratic = options.erratic ?? (() => false)
    this.random = new SeededRandom(seed)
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
    const hardware = {
      cores: behaviour.cores ?? 4,
      cpuModel: 'sim',
      arch: 'x64',
      platform: 'linux',
      memoryMiB: 8192,
      memoryAvailableMiB: 8192,
      diskFreeMiB: 10_000,
      gpus: []
    }
    this.takeWorker(
      name,
      initialWorkerState(
        namedSigner(name),
        {
          slots: behaviour.slots ?? 1,
          priceLevel: behaviour.priceLevel ?? 1000,
          isolation: 'namespaces',
          operator: behaviour.operator ?? '',
          hardware,
          memoryMiB: 8192,
          cores: hardware.cores,
          creditLimit: BASE_CREDIT,
          numericClass: behaviour.numericClass ?? ''
        },
        { platforms: [behaviour.platform ?? 'wasm'], runtimes: [], egress: false, pinsCpus: true }
      ),
      behaviour
    )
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
    if (behaviour.diesAt !== undefined) {
      this.#at(behaviour.diesAt, () => {
        const worker = this.workers.get(name)
        if (worker !== undefined) worker.alive = false
        this.onCoordinator({ kind: 'peer-down', peer: name })
      })
    }
  }

  reconnect(name: string): void {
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
    if (!this.#ticking) this.#tick()
    this.#ticking = true
  }

  #until(end: number, done: () => boolean): void {
    while (!done()) {
      const { next } = this.#events
      if (next === undefined || next.at > end) {
        this.now = end
        return
      }
      this.#events.take()
      this.now = Math.max(this.now, next.at)
      next.run()
      this.#check()
    }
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
      return accepted === right || this.#resultKinds.get(accepted) === 'right' ? [] : [index]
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
    for (const effect of turn.effects) this.#coordinatorEffect(effect)
  }

  onWorker(name: string, event: WorkerEvent): void {
    const worker = this.workers.get(name)
    if (worker === undefined || !worker.alive) return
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

  /** Fetch time from the fastest source. */
  #timeToFetch({ value, from }: { readonly value: string; readonly from: readonly string[] }): number {
    const times = from.map(peer => this.workers.get(peer)?.behaviour.sendsMs ?? 0)
    return this.#fetchMs + (this.#fetched.has(value) ? 0 : Math.min(...times))
  }

  #coordinatorEffect(effect: CoordinatorEffect): void {
    if (effect.kind === 'note') this.notes.push(effect.text)
    if (effect.kind === 'run-reference') {
      const { attempt } = effect
      const own = fileOf(attempt.chunk, this.#erratic(attempt.chunk), `${COORDINATOR}/${attempt.epoch}`)
      const files = [this.#bits === undefined ? own : fileOf(attempt.chunk, true, `bits ${this.#bits}`)]
      this.#resultKinds.set(resultHash({ exitCode: 0, files }), 'right')
      const outcome = { ok: true, value: resultHash({ exitCode: 0, files }), files } as const
      this.#later(500, () => this.onCoordinator({ kind: 'reference-done', attempt, outcome }))
    } else if (effect.kind === 'fetch-results') {
      const unavailableAt = effect.from.filter(peer => {
        const worker = this.workers.get(peer)
        return worker?.alive !== true || worker.behaviour.withholds === true
      })
      const { jobId, chunk, value } = effect
      const stored = unavailableAt.length < effect.from.length
      const stops = this.#stopped.get(`${jobId}/${chunk}/${value}`)
      this.#later(this.#timeToFetch(effect), () => {
        if (this.#stopped.get(`${jobId}/${chunk}/${value}`) !== stops) return
        if (stored) this.#fetched.add(value)
        this.onCoordinator({ kind: 'results-stored', jobId, chunk, value, stored, unavailableAt })
      })
    } else if (effect.kind === 'stop-fetch') {
      this.#stopped.set(`${effect.jobId}/${effect.chunk}/${effect.value}`, effect)
    } else if (effect.kind === 'check-results') {
      const { jobId, chunk, results } = effect
      const values = results.map(({ value }) => value)
      const unavailableAt = results
        .flatMap(({ from }) => from)
        .filter(peer => this.workers.get(peer)?.alive === false || this.workers.get(peer)?.behaviour.withholds === true)
      const kinds = values.map(value => this.#resultKinds.get(value) ?? 'wrong')
      const judged = judgeResults(
        findJob(this.coordinator, jobId),
        this.#resultCheckerIsBroken ? ['unreadable'] : kinds
      )
      this.resultChecks.push(judged.verdict)
      this.#later(Math.max(...results.map(result => this.#timeToFetch(result))), () => {
        const found = unavailableAt.length > 0 ? {} : judged
        this.onCoordinator({ kind: 'results-checked', jobId, chunk, values, unavailableAt, ...found })
      })
    } else if (effect.kind === 'read-paid') {
      const read = paidRead(effect, key => this.#disk.get(key))
      this.#later(5, () => this.onCoordinator(read))
    } else if (effect.kind === 'assemble') {
      this.#later(5, () => {
        this.onCoordinator({ kind: 'assembled', jobId: effect.jobId, outputs: 0 })
      })
    }
  }

  #workerEffect(name: string, behaviour: WorkerBehaviour, effect: WorkerEffect): void {
    if (effect.kind === 'cancel') this.#running.set(`${name}/${effect.key}`, false)
    if (effect.kind !== 'run') return
    const { chunk, jobId } = effect.task.id
    const key = `${name}/${effect.key}`
    this.#running.set(key, true)
    this.executions.set(`${jobId}/${chunk}`, (this.executions.get(`${jobId}/${chunk}`) ?? 0) + 1)
    const end = (): void => {
      if (this.#running.get(key) !== true) return
      if (!this.workers.has(name)) return void this.#endedAway.set(name, [...(this.#endedAway.get(name) ?? []), end])
      if (behaviour.asksForPay === true) this.#fromWorker(name, { settleRequest: {} })
      this.onWorker(name, {
        kind: 'task-done',
        key: effect.key,
        result: this.#resultOf(name, behaviour, effect.task.id),
        content: []
      })
    }
    this.#at((this.#slots.get(name) as Slots).take(this.now, taskMsOf(behaviour, jobId)), end)
  }

  #resultOf(name: string, behaviour: WorkerBehaviour, { jobId, chunk, epoch }: AttemptId): TaskResult {
    const failed = this.#failures.get(name) ?? 0
    if (
      behaviour.failsWith !== undefined &&
      (behaviour.failsOn ?? chunk) === chunk &&
      failed < (behaviour.failures ?? Infinity)
    ) {
      this.#failures.set(name, failed + 1)
      return failure(behaviour.failsWith)
    }
    const ran = this.ran.get(name) ?? 0
    this.ran.set(name, ran + 1)
    const task = { chunk, epoch, ran }
    if (behaviour.breaks?.(task) === true) return failure('node')
    const lie = typeof behaviour.lies === 'function' ? behaviour.lies(task) : behaviour.lies === true
    const own = this.#erratic(chunk)
      ? [fileOf(chunk, true, `${name}/${epoch}`)]
      : [fileOf(chunk, lie, behaviour.coalition ?? `${name}/${epoch}`)]
    const bits = behaviour.bits === undefined || lie ? own : [fileOf(chunk, true, `bits ${behaviour.bits}`)]
    const files = behaviour.shows?.(bits) ?? bits
    this.#resultKinds.set(
      resultHash({ exitCode: 0, files }),
      behaviour.garbles === true ? 'unreadable' : !lie ? 'right' : behaviour.missesNarrowly === true ? 'near' : 'wrong'
    )
    return success(files, behaviour.claimsMs ?? taskMsOf(behaviour, jobId), this.random.bytes(32), behaviour.platform)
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

  #tick(): void {
    this.#later(250, () => {
      this.onCoordinator({ kind: 'tick' })
      for (const name of this.workers.keys()) this.onWorker(name, { kind: 'tick' })
      this.#tick()
    })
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
