import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { derivePrng, type Prng } from '../../../src/cluster/chaos/prng.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { available, escrowAccount } from '../../../src/ledger/accounts.ts'
import { jobEnded } from '../../../src/model/states.ts'
import { unfairTo } from '../../../src/worker/verification/coordinator-fairness.ts'
import { simulatedJob } from '../jobs.ts'
import { auditDelivered } from './channel-audit.ts'
import type { Submission } from './coordinator.ts'
import { auditJournal } from './journal-audit.ts'
import { auditReceipts } from './receipt-audit.ts'
import { longScenarioOf, type PlannedJob, type Scenario, scenarioOf, SMALL_BUDGET } from './scenario.ts'
import type { Stats } from './stats.ts'
import { Trace } from './trace.ts'
import { stopFaults, scheduleFaults } from './troubles.ts'
import { must, Violation } from './violation.ts'
import type { SimulatedWorker } from './worker.ts'
import { World } from './world.ts'
import { resumeAll, scheduleSteering } from './steering.ts'

/**
 * Virtual time after the last fault within which every job must end or report a stall. It allows a hoarder to hold
 * every chunk once until its lease expires.
 */
const LIVENESS_MS = 1_800_000
/** A job that stays stalled this long after the faults counts as permanently stalled. */
const STALLED_MS = 60_000
/** Time for crashed nodes to restart and the last messages to arrive. */
const QUIET_MS = 20_000

/** Every Nth seed has long tasks, long absences and checkpoints. */
const LONG_SEED_INTERVAL = 8

export interface SeedResult {
  readonly seed: number
  readonly digest: string
  readonly events: number
  readonly virtualMs: number
  readonly stats: Stats
  readonly violation?: {
    readonly invariant: string
    readonly what: string
    readonly event: number
    readonly recent: readonly string[]
  }
}

/** Runs one seed's whole network: with faults, then without, until every job has ended. Never rejects. */
export async function runSeed(seed: number, print?: (line: string) => void): Promise<SeedResult> {
  const planned = seed % LONG_SEED_INTERVAL === 0 ? longScenarioOf : scenarioOf
  const steering = derivePrng(seed, 'steering')
  return await runScenario(seed, dice => ({ ...planned(dice), ...(steering.chance(0.6) ? { steering } : {}) }), print)
}

/** Like `runSeed`, for a custom scenario. The seed determines all remaining randomness. */
export async function runScenario(
  seed: number,
  planned: (dice: Prng) => Scenario,
  print?: (line: string) => void
): Promise<SeedResult> {
  const trace = new Trace(print)
  const world = new World(seed, trace)
  const scenario = planned(world.dice)
  const result = (): SeedResult => ({
    seed,
    digest: trace.digest(),
    events: world.events,
    virtualMs: world.elapsed,
    stats: world.stats
  })
  try {
    await play(world, scenario)
    return result()
  } catch (error) {
    const { invariant, message } =
      error instanceof Violation
        ? error
        : new Violation('the simulation itself works', (error as Error).stack ?? String(error))
    return { ...result(), violation: { invariant, what: message, event: world.events, recent: trace.recent() } }
  }
}

async function play(world: World, scenario: Scenario): Promise<void> {
  world.tickMs = scenario.tickMs
  for (const plan of scenario.coordinators) world.addCoordinator(plan)
  for (const { name, ...shape } of scenario.workers) world.addWorker(name, shape)
  scenario.jobs.forEach((job, i) => {
    planJob(world, job, i)
  })
  scheduleFaults(world, scenario.troubles, scenario.faultsForMs)
  if (scenario.steering !== undefined) scheduleSteering(world, scenario.steering, scenario.faultsForMs)
  await world.run(world.now + scenario.faultsForMs)
  stopFaults(world)
  world.tickMs = 1000
  await awaitEnds(world)
  await world.run(world.now + QUIET_MS)
  // Allow lost messages to be retransmitted.
  await world.run(world.now + 30_000)
  checkEnd(world, scenario)
  for (const coordinator of world.coordinators) if (coordinator.behaviour.honest) await auditReceipts(coordinator)
  for (const coordinator of world.coordinators) await auditJournal(coordinator)
}

function planJob(world: World, plan: PlannedJob, index: number): void {
  const coordinator = world.coordinator(plan.coordinator)
  if (coordinator === undefined) return
  const record = simulatedJob(
    `j-${String.fromCharCode(97 + index).repeat(16)}`,
    {
      replicas: plan.replicas,
      taskTimeout: plan.taskTimeoutS ?? 10,
      jobTimeout: plan.jobTimeoutS,
      allowPartial: plan.allowPartial,
      estimate: plan.estimateS,
      confidence: plan.confidence
    },
    plan.budget,
    {
      ...(plan.app.judged === undefined
        ? {}
        : { determinism: plan.app.judged, comparator: 'like.wasm', checker: 'check.wasm' }),
      ...(plan.checkerConfig === undefined ? {} : { checker_config: plan.checkerConfig }),
      ...(plan.checkpointIntervalS === undefined
        ? { platform_config: plan.app.isWarm === true ? { warm: true } : {} }
        : { platform_config: { checkpoint: { interval: plan.checkpointIntervalS } } })
    }
  )
  const submission: Submission = { record, app: plan.app, chunks: plan.chunks, accepted: false }
  world.after(plan.at + 1, () => {
    coordinator.submit(submission)
  })
  for (const [kind, at] of [
    ['abort', plan.abortAt],
    ['retry', plan.retryAt]
  ] as const) {
    if (at === undefined) continue
    world.after(at, () => {
      const known = coordinator.state?.jobs.get(record.id)
      if (
        known === undefined ||
        coordinator.paused ||
        (kind === 'retry') !== (known.record.state === 'FAILED') ||
        known.record.state === 'COMPLETED'
      )
        return
      world.trace.add(`${world.now} ${kind} of ${record.id}`)
      coordinator.request({ kind, jobId: record.id }, () => undefined)
    })
  }
}

/** Waits until every job has ended or stalled for `STALLED_MS`. */
async function awaitEnds(world: World): Promise<void> {
  const heldSince = new Map<string, number>()
  const done = (): boolean =>
    world.coordinators.every(
      coordinator =>
        !coordinator.behaviour.honest ||
        [...coordinator.submissions.values()].every(({ record: { id } }) => {
          const record = coordinator.state?.jobs.get(id)?.record
          if (record === undefined) return false
          if (jobEnded(record.state)) return true
          if (record.state !== 'STALLED') heldSince.delete(id)
          else if (!heldSince.has(id)) heldSince.set(id, world.now)
          return world.now - (heldSince.get(id) ?? world.now) > STALLED_MS
        })
    )
  const end = world.now + LIVENESS_MS
  while (!done() && world.now < end) {
    resumeAll(world)
    await world.run(world.now + 1000)
  }
  if (done()) return
  for (const { submissions, state } of world.coordinators.filter(one => one.behaviour.honest)) {
    for (const {
      record: { id }
    } of submissions.values()) {
      const job = state?.jobs.get(id)
      const ends = job !== undefined && (jobEnded(job.record.state) || job.record.state === 'STALLED')
      must(
        ends,
        'every job ends',
        () =>
          `${LIVENESS_MS / 1000} s after the last fault ${id} is ` +
          (job === undefined || state === undefined ? 'not there' : describe(state, job))
      )
    }
  }
}

function checkEnd(world: World, { troubles }: Scenario): void {
  countRefusals(world)
  const lossless = Object.values({ ...troubles, weather: 0, ...troubles.weather }).every(value => value === 0)
  for (const coordinator of world.coordinators) {
    const { state, audit, submissions } = coordinator
    if (state === undefined || !coordinator.behaviour.honest) continue
    for (const {
      app,
      record: { id }
    } of submissions.values()) {
      const record = state.jobs.get(id)?.record
      const why =
        record?.state === 'FAILED'
          ? ` ${record.error?.code ?? '?'}${app.broken.size > 0 ? ' of a broken app' : ''}`
          : record?.state === 'STALLED'
            ? ` ${record.reason?.code ?? '?'}`
            : ''
      must(
        record?.state !== 'STALLED' || (record.reason?.text ?? '') !== '',
        'a job that waits says what for',
        () => id
      )
      const forMoney =
        record?.state === 'STALLED' &&
        (record.reason?.code === 'BUDGET_EXHAUSTED' || record.reason?.code === 'PRICE_TOO_HIGH')
      must(
        !forMoney || record.budget <= SMALL_BUDGET,
        'a job waits only for what it lacks',
        () => `${id} with ${record?.budget ?? 0n} units: ${record?.reason?.text ?? ''}`
      )
      world.stats.count(`job ${record?.state ?? 'unknown'}${why}`)
    }
    world.stats.count('wrong chunks accepted', audit.wrong.size)
    for (const incident of state.incidents) {
      const { name = '?', lies } = world.behaviourOf(incident.worker) ?? {}
      must(
        name !== 'honest' || incident.reason.code !== 'WRONG_RESULT' || audit.outvoted(incident.jobId, incident.chunk),
        'a right result is struck only where liars have a quorum',
        () => `${incident.worker}, ${incident.jobId}/${incident.chunk}: ${incident.reason.text}`
      )
      world.stats.count(`strike ${incident.reason.code} of ${lies === true ? 'attackers' : name}`)
    }
    for (const worker of world.honestWorkers) {
      const view = worker.state?.coordinators.get(coordinator.name)
      must(
        view?.admitted === true || view?.rejection !== undefined,
        'who is there works or says why not',
        () =>
          `${worker.name} ${view === undefined ? 'is not connected to' : 'has no answer from'} ` +
          `${coordinator.name} long after the last fault`
      )
      if (view?.admitted === true) checkNoCheckpointsLeft(worker, state)
      if (view?.rejection !== undefined)
        world.stats.count(`honest worker refuses its coordinator: ${view.rejection.code}`)
      else if (worker.state !== undefined) auditDelivered(state, worker.state)
    }
    if (!lossless) continue
    for (const worker of world.honestWorkers) {
      const believed = worker.state?.earnings.get(coordinator.name)?.amount ?? 0n
      const granted = audit.entitled.get(worker.name) ?? 0n
      must(
        believed === granted,
        'where no message is lost both sides agree',
        () => `${worker.name} believes in ${believed} from ${coordinator.name}, which granted ${granted}`
      )
    }
  }
}

function checkNoCheckpointsLeft(worker: SimulatedWorker, { self, jobs }: CoordinatorState): void {
  for (const { coordinator, id, checkpoint } of worker.state?.attempts.unfinished.values() ?? []) {
    const hasEnded = coordinator === self && jobEnded(jobs.get(id.jobId)?.record.state ?? 'RUNNING')
    must(
      !hasEnded || checkpoint === undefined,
      'a checkpoint is deleted with its task',
      () => `${worker.name} keeps one`
    )
  }
}

/** Counts the honest workers that refuse Byzantine coordinators, and checks that every strike has an incident. */
function countRefusals(world: World): void {
  for (const { name, behaviour, state } of world.coordinators) {
    for (const worker of world.honestWorkers) {
      if (behaviour.honest) {
        const reputation = state?.reputations.get(worker.name)
        const own = state?.incidents.filter(incident => incident.worker === worker.name).length ?? 0
        must(
          (reputation?.strikes.length ?? 0) <= own,
          'every strike has its incident',
          () => `${worker.name} at ${name}`
        )
      } else if (worker.state !== undefined) {
        const refuses =
          unfairTo(worker.state, name, worker.now()) !== undefined || recordOf(worker.state, name).proof !== undefined
        world.stats.count(`honest worker ${refuses ? 'refuses' : 'works for'} ${behaviour.name}`)
      }
    }
  }
}

/** Diagnostic dump of a job that makes no progress. */
function describe(state: CoordinatorState, job: Job): string {
  const { record } = job
  const chunks = job.chunks.filter(
    chunk =>
      chunk.state === 'PENDING' ||
      chunk.state === 'ACTIVE' ||
      (chunk.state === 'VERIFIED' && chunk.storedAt === undefined)
  )
  return [
    `${record.state}: ${record.verified} verified, ${record.decided} decided, ` +
      `${record.failed} failed of ${record.chunkCount}, replicas ${record.spec.config.replicas}`,
    `wanting ${[...job.needsAttempt].join()}, active ${[...job.active].join()}, fresh from ${job.freshFrom}, ` +
      `runs here ${state.config.platforms.join()} ${[...state.referenceRuns].join()}`,
    `escrow ${available(state.ledger.account(escrowAccount(record.id)))}, ` +
      `awards ${[...job.live.awards.values()].map(award => `${award.worker} at ${award.price}`).join(', ')}`,
    ...[...state.workers.values()].map(
      worker =>
        `${worker.peer}: ${worker.connected ? 'connected' : 'gone'}, in flight ${[...worker.inFlight].join()}, strikes ${state.reputations.get(worker.peer)?.strikes.length ?? 0}, ${
          job.live.explanations
            .get(worker.peer)
            ?.map(why => why.text)
            .join('; ') ?? ''
        }`
    ),
    ...chunks
      .slice(0, 5)
      .map(
        chunk =>
          `chunk ${chunk.index} ${chunk.state} quorum ${chunk.quorum} disputed ${chunk.disputed} excluded ${chunk.excluded.join()}: ${chunk.attempts.map(attempt => `${attempt.worker} ${attempt.state} ${attempt.result?.value.slice(0, 6) ?? ''}`).join(', ')}`
      )
  ].join('\n    ')
}
