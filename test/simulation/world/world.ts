import { Prng } from '../../../src/cluster/chaos/prng.ts'
import type { AttemptId } from '../../../src/model/task.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { HONEST, type WorkerBehaviour } from './behaviours.ts'
import { SimulatedCoordinator } from './coordinator.ts'
import { SimulatedNetwork } from './network.ts'
import type { Progress } from './sandbox.ts'
import type { PlannedCoordinator } from './scenario.ts'
import { Schedule } from './schedule.ts'
import { Eavesdropper } from './seen.ts'
import { Stats } from './stats.ts'
import type { Trace } from './trace.ts'
import { Violation } from './violation.ts'
import { SimulatedWorker, type WorkerShape } from './worker.ts'

const START = 1_800_000_000_000
const MAX_REENTRIES = 3

/** Discrete-event simulation of nodes, network and clock. Each event's immediate effects finish before the next. */
export class World {
  now = START
  tickMs = 250
  /** default: `tickMs` */
  workerTickMs: number | undefined
  leaseTtlMs = 10_000
  /** whether the invariants that need a scan are checked after every turn */
  auditsTurns = true
  damagesCheckpoints = false
  /** all time that tasks have run */
  taskMs = 0
  /** the task time that went into each finished attempt's result, on all machines */
  readonly resultMs = new Map<string, number>()
  /** every checkpoint that was ever saved, by hash */
  readonly checkpoints = new Map<string, Progress>()
  /** the timeouts that a user has set by an update, by the hash of the task specification */
  readonly timeouts = new Map<string, number>()
  /** True once fault injection has ended. */
  calm = false
  events = 0
  readonly dice: Prng
  readonly trace: Trace
  readonly stats = new Stats()
  readonly seen = new Eavesdropper()
  readonly network: SimulatedNetwork
  /** The coalition's decision whether to cheat, by `jobId/chunk`. */
  readonly plots = new Map<string, boolean>()
  readonly coordinators: SimulatedCoordinator[] = []
  readonly workers: SimulatedWorker[] = []
  readonly #schedule = new Schedule()
  readonly #memories = new Map<string, { peer: string; message: Message }[]>()
  readonly #behaviours = new Map<string, WorkerBehaviour>()
  /** Every third seed schedules its few workers as a large pool. */
  readonly #isLargePool: boolean
  #touched = false
  #failure: Violation | undefined
  #reentries = 0

  constructor(seed: number, trace: Trace) {
    this.dice = new Prng(seed)
    this.trace = trace
    this.#isLargePool = seed % 3 === 0
    this.network = new SimulatedNetwork(this)
  }

  /** milliseconds since the beginning */
  get elapsed(): number {
    return this.now - START
  }

  addCoordinator(plan: PlannedCoordinator): void {
    const coordinator = new SimulatedCoordinator(
      this,
      plan.name,
      {
        trusted: new Set(plan.trusted),
        own: plan.own ?? [],
        user: 'local',
        defaultBudget: 10n ** 9n,
        leaseTtlMs: this.leaseTtlMs,
        platforms: plan.runsReference ? ['wasm', 'host'] : ['host'],
        ...(this.#isLargePool ? { maxSmallPool: 0 } : {}),
        // often enough for the journal to be pruned within a seed
        checkpointEvery: 20
      },
      plan.behaviour
    )
    this.coordinators.push(coordinator)
    coordinator.boot()
  }

  /** Adds a worker connected to every coordinator. */
  addWorker(name: string, shape: WorkerShape): void {
    const worker = new SimulatedWorker(this, name, shape)
    this.workers.push(worker)
    this.#behaviours.set(name, shape.behaviour)
    worker.boot()
    for (const coordinator of this.coordinators) this.network.introduce(coordinator.name, name)
  }

  coordinator(name: string): SimulatedCoordinator | undefined {
    return this.coordinators.find(one => one.name === name)
  }

  worker(name: string): SimulatedWorker | undefined {
    return this.workers.find(one => one.name === name)
  }

  behaviourOf(worker: string): WorkerBehaviour | undefined {
    return this.#behaviours.get(worker)
  }

  /** The messages that an attacker has sent. */
  readonly memory = (name: string): { peer: string; message: Message }[] => {
    const kept = this.#memories.get(name) ?? []
    this.#memories.set(name, kept)
    return kept
  }

  /** Replaces a detected attacker with a new identity. */
  reenter(worker: SimulatedWorker): void {
    if (this.#reentries >= MAX_REENTRIES || !worker.alive) return
    const name = `${worker.name.replace(/'+$/, '')}${"'".repeat(++this.#reentries)}`
    this.after(1, () => {
      if (!worker.alive) return
      worker.leave('was caught')
      this.addWorker(name, worker.shape)
    })
  }

  onExecution(coordinator: string, { jobId, chunk }: AttemptId): void {
    this.stats.count('execution')
    const job = this.coordinator(coordinator)?.state?.jobs.get(jobId)?.record.state
    if (this.trace !== undefined && job === 'COMPLETED')
      this.trace.add(`${this.now} ${jobId}/${chunk} runs after the end of its job`)
  }

  get honestWorkers(): readonly SimulatedWorker[] {
    return this.workers.filter(worker => worker.shape.behaviour === HONEST)
  }

  after(ms: number, run: () => void): void {
    this.#schedule.add(this.now + ms, run)
  }

  at(at: number, run: () => void): void {
    this.#schedule.add(at, run)
  }

  /** Marks pending microtasks, which run before the next event. */
  touch(): void {
    this.#touched = true
  }

  fail(error: unknown): void {
    this.#failure ??=
      error instanceof Violation
        ? error
        : new Violation('nothing breaks', error instanceof Error ? (error.stack ?? error.message) : String(error))
  }

  /** Runs a check whose failure stops the simulation. */
  guard(check: () => void): void {
    try {
      check()
    } catch (error) {
      this.fail(error)
    }
  }

  /**
   * Advances until `done` or the virtual time `until`.
   * @throws Violation for the first violated invariant
   */
  async run(until: number, done: () => boolean = () => false): Promise<void> {
    while (this.now < until && !done()) {
      const next = this.#schedule.next()
      if (next === undefined || next.at > until) {
        if (next !== undefined) this.#schedule.add(next.at, next.run)
        this.now = until
        return
      }
      this.now = Math.max(this.now, next.at)
      this.events++
      next.run()
      if (this.#touched) {
        this.#touched = false
        await new Promise<void>(resolve => {
          setImmediate(resolve)
        })
      }
      if (this.#failure !== undefined) throw this.#failure
    }
  }
}
