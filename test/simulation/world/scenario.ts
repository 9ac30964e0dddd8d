import type { Prng } from '../../../src/cluster/chaos/prng.ts'
import {
  ATTACKERS,
  BYZANTINE_COORDINATORS,
  type CoordinatorBehaviour,
  HONEST,
  HONEST_COORDINATOR,
  type WorkerBehaviour
} from './behaviours.ts'
import { NO_MESSAGE_FAULTS, type MessageFaults } from './network.ts'
import type { AppShape } from './truth.ts'
import type { WorkerShape } from './worker.ts'

/** A budget, in units, that may not cover a whole job. */
export const SMALL_BUDGET = 10n ** 6n

export interface PlannedJob {
  readonly at: number
  readonly coordinator: string
  readonly chunks: number
  /** Unset for adaptive replication. */
  readonly replicas: number | undefined
  /** In percent; default 99. Lower values prove workers after a few results, so they run audited batches. */
  readonly confidence?: number
  readonly checkerConfig?: { readonly sampled: boolean; readonly plausibility_only?: boolean } | undefined
  readonly budget: bigint
  readonly jobTimeoutS: number
  readonly allowPartial: boolean
  readonly estimateS: number
  readonly app: AppShape
  /** default 10 */
  readonly taskTimeoutS?: number
  /** set if the app saves checkpoints */
  readonly checkpointIntervalS?: number
  /** When the user aborts the job, or retries it if it has failed. */
  readonly abortAt?: number
  readonly retryAt?: number
}

export interface PlannedCoordinator {
  readonly name: string
  readonly behaviour: CoordinatorBehaviour
  /** can run the app itself, for disputes */
  readonly runsReference: boolean
  readonly trusted: readonly string[]
  /** Own workers. */
  readonly own?: readonly string[]
}

/** How often each kind of fault is injected during the fault phase. */
export interface FaultPlan {
  readonly weather: MessageFaults
  readonly partitions: number
  readonly crashes: number
  readonly slowDisks: number
  readonly brokenDisks: number
  readonly clockJumps: number
  readonly pauses: number
  readonly drains: number
  /** long ones, of every kind in `ABSENCES`; default 0 */
  readonly absences?: number
}

/** Everything a seed decides before the first event. */
export interface Scenario {
  readonly faultsForMs: number
  readonly tickMs: number
  readonly coordinators: readonly PlannedCoordinator[]
  readonly workers: readonly (WorkerShape & { readonly name: string })[]
  readonly jobs: readonly PlannedJob[]
  readonly troubles: FaultPlan
  /** set if the user steers jobs at random; see steering.ts */
  readonly steering?: Prng
}

export const NO_FAULTS: FaultPlan = {
  weather: NO_MESSAGE_FAULTS,
  partitions: 0,
  crashes: 0,
  slowDisks: 0,
  brokenDisks: 0,
  clockJumps: 0,
  pauses: 0,
  drains: 0
}

/**
 * Generates a network and its faults. Each seed enables a different subset of faults and attackers (swarm testing).
 */
export function scenarioOf(dice: Prng): Scenario {
  const maybe = (probability: number, make: () => number): number => (dice.chance(probability) ? make() : 0)
  const faultsForMs = dice.whole(15_000, 60_000)
  const honest = dice.whole(2, 5)
  const attackers = dice.chance(0.35) ? 0 : dice.whole(1, 4)
  const shared = dice.chance(0.3) ? dice.pick(ATTACKERS) : undefined
  const workers = [
    ...Array.from({ length: honest }, (_, i) => ({ name: `w${i + 1}`, ...shapeOf(dice, HONEST) })),
    ...Array.from({ length: attackers }, (_, i) => {
      const behaviour = shared ?? dice.pick(ATTACKERS)
      return { name: `x${i + 1}-${behaviour.name}`, ...shapeOf(dice, behaviour) }
    })
  ]
  const coordinators: PlannedCoordinator[] = Array.from({ length: dice.chance(0.75) ? 1 : 2 }, (_, i) => ({
    name: `c${i + 1}`,
    behaviour: HONEST_COORDINATOR,
    runsReference: dice.chance(0.7),
    trusted: dice.chance(0.2) ? ['w1'] : [],
    // Derived from an existing draw, so the rest of the seed's scenario is unaffected.
    own: [[], ['w2'], ['w1', 'w2']][faultsForMs % 3] ?? []
  }))
  if (dice.chance(0.2))
    coordinators.push({ name: 'z1', behaviour: dice.pick(BYZANTINE_COORDINATORS), runsReference: true, trusted: [] })
  return {
    faultsForMs,
    tickMs: dice.pick([250, 500, 1000]),
    coordinators,
    workers,
    jobs: coordinators.flatMap(({ name, runsReference }) =>
      Array.from({ length: dice.whole(1, 2) }, () =>
        withBatches(withResultChecker(jobOf(dice, name, faultsForMs, honest), runsReference))
      )
    ),
    troubles: {
      weather: dice.chance(0.5)
        ? NO_MESSAGE_FAULTS
        : {
            drop: maybe(0.4, () => dice.fraction() * 0.1),
            delay: maybe(0.4, () => dice.fraction() * 0.1),
            duplicate: maybe(0.4, () => dice.fraction() * 0.2),
            reorder: maybe(0.4, () => dice.fraction() * 0.3),
            corrupt: maybe(0.2, () => dice.fraction() * 0.01)
          },
      partitions: maybe(0.3, () => dice.whole(1, 4)),
      crashes: maybe(0.5, () => dice.whole(1, 8)),
      slowDisks: maybe(0.2, () => dice.whole(1, 3)),
      brokenDisks: maybe(0.2, () => dice.whole(1, 3)),
      clockJumps: maybe(0.2, () => dice.whole(1, 4)),
      pauses: maybe(0.25, () => dice.whole(1, 4)),
      drains: maybe(0.15, () => dice.whole(1, 2))
    }
  }
}

/** A scenario with tasks that are long enough to span absences, and in most jobs with checkpoints. */
export function longScenarioOf(dice: Prng): Scenario {
  const scenario = scenarioOf(dice)
  const ownersOf = (worker: string): string[] =>
    scenario.coordinators.filter(({ own }) => own?.includes(worker) === true).map(({ name }) => name)
  return {
    ...scenario,
    faultsForMs: 3 * scenario.faultsForMs,
    tickMs: 1000,
    workers: scenario.workers.map(worker => ({ ...worker, own: ownersOf(worker.name), hasOwner: true })),
    jobs: scenario.jobs.map(job => ({
      ...job,
      chunks: Math.min(job.chunks, 8),
      taskTimeoutS: 100,
      estimateS: dice.pick([0.001, 20]),
      app: { ...job.app, taskMs: 20_000 },
      ...(dice.chance(0.6) ? { checkpointIntervalS: 4 } : {})
    })),
    troubles: { ...scenario.troubles, absences: dice.whole(4, 16) }
  }
}

function shapeOf(dice: Prng, behaviour: WorkerBehaviour): WorkerShape {
  return {
    behaviour,
    slots: dice.pick([1, 1, 2, 4]),
    speed: dice.pick([0.3, 1, 1, 2]),
    operator: dice.chance(0.1) ? 'farm' : ''
  }
}

function jobOf(dice: Prng, coordinator: string, faultsForMs: number, honest: number): PlannedJob {
  const chunks = dice.pick([1, 2, dice.whole(3, 12), dice.whole(3, 12), dice.whole(10, 30)])
  const taskMs = dice.pick([5, 100, 500, 2000])
  const at = dice.chance(0.5) ? 0 : dice.whole(0, Math.floor(faultsForMs / 2))
  return {
    at,
    coordinator,
    chunks,
    replicas: dice.chance(0.5) ? undefined : Math.min(honest, dice.pick([1, 2, 2, 3])),
    budget: dice.chance(0.9) ? 10n ** 11n : SMALL_BUDGET,
    jobTimeoutS: dice.chance(0.1) ? dice.whole(5, 60) : 0,
    allowPartial: dice.chance(0.2),
    estimateS: dice.chance(0.8) ? taskMs / 1000 : 0.001,
    app: {
      taskMs,
      files: dice.pick([0, 1, 1, 2]),
      fileBytes: dice.pick([100, 20_000]),
      inputBytes: dice.pick([100, 100_000]),
      // derived from existing draws
      isWarm: chunks % 3 === 0,
      distinct: dice.chance(0.2) ? 2 : chunks,
      broken: new Set(dice.chance(0.1) ? [dice.whole(0, chunks - 1)] : [])
    },
    ...(dice.chance(0.05) ? { abortAt: at + dice.whole(0, faultsForMs) } : {}),
    ...(dice.chance(0.2) ? { retryAt: at + dice.whole(0, faultsForMs) } : {})
  }
}

/**
 * Gives some apps a result checker, if the coordinator can run it. Derived from existing draws, so the rest of the
 * seed's scenario is unaffected.
 */
function withResultChecker(job: PlannedJob, runsReference: boolean): PlannedJob {
  const judged = runsReference
    ? ([undefined, 'fuzzy', undefined, 'self-checked'] as const)[(job.at + job.chunks + job.app.taskMs) % 4]
    : undefined
  if (judged === undefined) return job
  if (judged === 'fuzzy') return { ...job, app: { ...job.app, judged } }
  const checkerConfig = [undefined, { sampled: true }, { sampled: true, plausibility_only: true }][job.at % 3]
  return { ...job, app: { ...job.app, judged }, replicas: undefined, checkerConfig }
}

/**
 * Lowers the confidence of half the adaptive jobs, so that workers are proven early and audit batches also meet
 * faults. Half of the others sample at 99 %, and the rest check every result. Derived from existing draws.
 */
function withBatches(job: PlannedJob): PlannedJob {
  const isPlain = job.replicas === undefined && job.app.judged === undefined
  const soon = job.checkerConfig !== undefined || (isPlain && (job.at + job.chunks + job.app.taskMs) % 2 === 0)
  if (soon) return { ...job, confidence: job.chunks % 2 === 0 ? 80 : 90 }
  return job.chunks % 2 === 0 ? { ...job, confidence: 99 } : job
}
