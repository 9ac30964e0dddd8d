import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { isBanned, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { proveAll, simulatedJob, withConfidence } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { SeededRandom } from '../random.ts'
import type { SimulatedTask, WorkerBehaviour } from '../simulated-worker.ts'
import { type Attack, Attackers, PROVEN } from './attackers.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { checkCoverageOf } from '../../../src/coordinator/verification/pipeline/coverage.ts'
import { restrictionsOf } from '../../../src/coordinator/verification/restrictions.ts'
import { LAB_FUNDS, labJob } from '../lab/costs.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const EARLIER = 'j-bbbbbbbbbbbbbbbb'
/** Chance that an honest machine miscomputes a chunk. */
const HARDWARE_ERROR = 1e-4
/** The manual's number, not the source's, so that a harsher policy fails the simulation. */
const STRIKES_TO_BAN = 2
const SLICE_MS = 2000
const TASK_MS = 100
/** At this duration, batches close by age with so few audits that wrong results pass and are paid. */
const BATCHED_TASK_MS = 3000
/** Expensive chunks are modelled as short tasks on many cores. */
const EXPENSIVE_TASK_MS = 10_000
/** A job that decides no chunk for so long is stuck. */
const STUCK_MS = 3_000_000
const STUCK_TASKS = 100
/** Maximum number of new identities per attacker. */
const MAX_NEW_IDENTITIES = 20

export interface Cell {
  readonly attack: Attack
  /** share of attackers */
  readonly share: number
  readonly workers: number
  readonly chunksEach: number
  /** the workers have done a job of the same size before */
  readonly proven: boolean
  /**
   * Core-hours per chunk; a worker's credit covers one. If set, reference runs are disabled and attackers extend
   * unlimited credit.
   */
  readonly coreHours?: number
  /** honest machines are of three kinds, whose results differ within the tolerance */
  readonly isNoisy?: boolean
  /** the app is warm, and has no state; it always is for attackers that blame state */
  readonly isWarm?: boolean
  /** all workers start proven, and attackers cheat at once */
  readonly isShort?: boolean
  /** the length of a real task, on lenders with one slot each; default: a tenth of a second */
  readonly longTaskMs?: number
  /** the job does not state `--confidence 99`, so every result is checked */
  readonly checksAll?: boolean
  /** the app has a sampled checker, which with `plausibility` gives no strikes */
  readonly checker?: 'sampled' | 'plausibility' | undefined
}

export interface Outcome {
  readonly seed: number
  readonly state: string
  readonly chunks: number
  readonly wrong: number
  /** the bound that the job states */
  readonly maxWrong: number
  readonly executions: number
  /** runs of the comparator or checker */
  readonly checks: number
  /** Honest workers that are banned without two strikes for results that they miscomputed. */
  readonly honestBanned: number
  /** Honest workers that are banned with two such strikes. No policy can tell them from attackers. */
  readonly faultyBanned: number
  /** Units paid to attackers that never compute anything. */
  readonly paidForNothing: bigint
}

const UNLIMITED_FUNDS = 100_000n * UNITS_PER_BYC

function expensiveJob(id: string, cores: number, manifest: Partial<Manifest>): JobRecord {
  const config = {
    replicas: undefined,
    taskTimeout: (3 * EXPENSIVE_TASK_MS) / 1000,
    estimate: EXPENSIVE_TASK_MS / 1000
  }
  return simulatedJob(id, config, UNLIMITED_FUNDS, { ...manifest, device_requirements: { min_cpu: cores } })
}

function checkerSettings({ checker }: Cell): Partial<Manifest> {
  if (checker === undefined) return {}
  const config = { sampled: true, plausibility_only: checker === 'plausibility' }
  return { determinism: 'self-checked', checker: 'check.wasm', checker_config: config }
}

/** Simulates one network under the production policy until its job ends. */
export function runCell(cell: Cell, seed: number): Outcome {
  const { attack, share, workers, chunksEach, proven, coreHours, isNoisy = false, isShort = false, longTaskMs } = cell
  const random = new SeededRandom(seed)
  const isExpensive = coreHours !== undefined
  const container = attack === 'invented CPU' ? ({ platform: 'docker' } as const) : {}
  const platforms = isExpensive ? ['host'] : ['wasm', 'docker', 'host']
  const network = new SimulatedNetwork(seed, { unchecked: true, platforms, numericClass: 'usual', longTaskMs })
  const determinism = isNoisy ? 'fuzzy' : attack === 'invented class' ? 'class' : 'bitwise'
  const attackers = new Attackers(attack, network, random)
  const bad = Math.round(share * workers)
  const taskMs = longTaskMs ?? (isExpensive ? EXPENSIVE_TASK_MS : attack === 'paid at once' ? BATCHED_TASK_MS : TASK_MS)
  const sliceMs = longTaskMs ?? SLICE_MS
  const cores = Math.ceil(((coreHours ?? 0) * 3_600_000) / taskMs)
  const add = (name: string, behaviour: WorkerBehaviour): void =>
    network.addWorker(name, {
      numericClass: 'usual',
      ...container,
      ...behaviour,
      ...(isExpensive ? { cores, slots: 1 } : {}),
      ...(longTaskMs === undefined ? {} : { slots: 1, isLender: true })
    })
  const names = new Set<string>()
  const errors: { worker: string; chunk: number; epoch: number }[] = []
  const miscomputes = (worker: string, { chunk, epoch }: SimulatedTask): boolean => {
    const isWrong = random.fraction() < HARDWARE_ERROR
    if (isWrong) errors.push({ worker, chunk, epoch })
    return isWrong
  }
  for (let i = bad; i < workers; i++)
    add(`honest${i}`, {
      taskMs,
      lies: task => miscomputes(`honest${i}`, task),
      ...(isNoisy ? { bits: `kind ${i % 3}` } : {}),
      ...(isNoisy && 'platform' in container ? { numericClass: `kind ${i % 3}` } : {})
    })
  const enter = (name: string): void => {
    names.add(name)
    add(name, attackers.behaviour(taskMs))
    if (isExpensive) Object.assign(network.worker(name).config, { creditLimit: UNLIMITED_FUNDS })
  }
  for (let i = 0; i < bad; i++) enter(`attacker${i}`)
  const chunks = workers * chunksEach
  let submittedAt = 0
  const submit = (id: string): void => {
    const warm = cell.isWarm === true || attack === 'blames state' ? { platform_config: { warm: true } } : {}
    const manifest = { determinism, ...container, ...warm, ...checkerSettings(cell) } as const
    const budget = proven ? 90_000_000_000n : 900_000_000_000n
    let job = simulatedJob(id, { replicas: undefined, taskTimeout: 600 }, budget, manifest)
    if (isExpensive) job = expensiveJob(id, cores, manifest)
    if (longTaskMs !== undefined) job = labJob(id, longTaskMs, manifest)
    if (cell.checksAll === true) job = withConfidence(job, undefined)
    job = { ...job, seed: `${seed} ${id}` }
    submittedAt = network.now
    if (isShort) {
      proveAll(network, job)
      for (const name of names) network.ran.set(name, PROVEN)
    }
    network.submit(job, chunks)
  }
  if (isExpensive) network.onCoordinator({ kind: 'top-up', user: 'local', amount: UNLIMITED_FUNDS })
  if (longTaskMs !== undefined) network.onCoordinator({ kind: 'top-up', user: 'local', amount: LAB_FUNDS })
  const isProgressing = (id: string): boolean => {
    const job = network.coordinator.jobs.get(id)
    const movedAt = job?.recentDone.at(-1) ?? submittedAt
    return job?.record.endedAt === undefined && network.now - movedAt < Math.max(STUCK_MS, STUCK_TASKS * taskMs)
  }
  if (proven) {
    submit(EARLIER)
    while (isProgressing(EARLIER)) network.run(sliceMs)
  }
  const earlierChecks = network.resultChecks.length
  submit(ID)
  const banned = (name: string, at = network.now): boolean => {
    const reputation = network.coordinator.reputations.get(name) ?? newWorkerReputation(name)
    return isBanned(reputation, at, reputation.struckBy?.user)
  }
  const gone = new Set<string>()
  while (isProgressing(ID)) {
    network.run(sliceMs)
    // A long job outlasts a ban. Back beside its successor, an attacker would exceed the share of the cell.
    for (const name of gone) if (banned(name) && !banned(name, network.now + sliceMs)) network.kill(name)
    for (const name of names) {
      if (gone.has(name) || restrictionsOf(network.coordinator, name, network.now).length === 0) continue
      gone.add(name)
      const [who = '', times = '0'] = name.split('#')
      if (Number(times) < MAX_NEW_IDENTITIES) enter(`${who}#${Number(times) + 1}`)
    }
  }
  const job = network.coordinator.jobs.get(ID)
  if (job?.record.leftoverState?.isProved === true)
    throw new Error(`${attack}, seed ${seed}: an app without state was proved to have some`)
  const struckErrors = errors.filter(error =>
    network.coordinator.incidents.some(
      ({ worker, chunk, epoch }) => worker === error.worker && chunk === error.chunk && epoch === error.epoch
    )
  )
  const isFaulty = (name: string): boolean =>
    struckErrors.filter(({ worker }) => worker === name).length >= STRIKES_TO_BAN
  const bannedHonest = [...network.workers.keys()].filter(name => name.startsWith('honest') && banned(name))
  return {
    seed,
    state: job?.record.state ?? 'GONE',
    chunks,
    wrong: network.wrong(ID).length,
    maxWrong: (job && checkCoverageOf(job.record)?.maxWrong) ?? 0,
    executions: job?.record.executions ?? 0,
    checks: network.resultChecks.length - earlierChecks,
    honestBanned: bannedHonest.filter(name => !isFaulty(name)).length,
    faultyBanned: bannedHonest.filter(isFaulty).length,
    paidForNothing:
      attack === 'copier' || attack === 'no-reveal'
        ? [...names].reduce((sum, name) => sum + network.earned(name), 0n)
        : 0n
  }
}
