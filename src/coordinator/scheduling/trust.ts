import { missingTools } from '../../model/machine-tools.ts'
import { isLendable, pickGpus } from '../../model/machine.ts'
import { parseAttempt } from '../../model/task.ts'
import { mostCredible, type WeighedVote } from '../../verification/rules/credibility.ts'
import {
  accuserOf,
  badChance,
  hostName,
  isStruckFor,
  mostPassesAt,
  newWorkerReputation,
  passesOf,
  type ReputationLevel,
  reputationLevel,
  type WorkerReputation
} from '../../verification/rules/worker-reputation.ts'
import { type Attempt, countedValue } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import {
  byNumericClass,
  comparesByClass,
  coordinatorClass,
  isVerifiable,
  provedNondeterministic
} from './comparability.ts'

export function reputationOf(state: CoordinatorState, worker: string): WorkerReputation {
  return state.reputations.get(worker) ?? newWorkerReputation(worker)
}

/**
 * True for this coordinator itself, its owner's machines, and peers the owner named, while no strike counts against
 * them.
 * @param user whose jobs it is about: an app of another member may lie about its workers
 */
export function isTrusted(state: CoordinatorState, worker: string, now: number, user = state.config.user): boolean {
  if (worker === state.self) return true
  return isNamed(state, worker) && !isStruckFor(reputationOf(state, worker), now, user)
}

/** True for the owner's own machines, and peers the owner named. */
export function isNamed({ ownMachines, config }: CoordinatorState, worker: string): boolean {
  return ownMachines.has(worker) || config.trusted.has(worker)
}

/** Who says so when results of this job are wrong. */
export function accuserIn({ config }: CoordinatorState, { record: { user, spec } }: Job): string {
  return accuserOf({ user, app: spec.app.manifest.name }, config.user)
}

/** True while a strike counts against a worker in this job. */
export function isStruck(state: CoordinatorState, { record }: Job, worker: string, now: number): boolean {
  return worker !== state.self && isStruckFor(reputationOf(state, worker), now, record.user)
}

/** True where a job costs nothing at a worker: both are the owner's. */
export function worksForFree({ ownMachines, config }: CoordinatorState, { record }: Job, worker: string): boolean {
  return ownMachines.has(worker) && record.user === config.user
}

/**
 * Verified results of a worker for the job's app since its last wrong one, as far as its host allows.
 * @param host where it gave the result in question, as it may have left; default: where it is
 */
export function passesFor(
  state: CoordinatorState,
  job: Job,
  worker: string,
  now: number,
  host = state.workers.get(worker)?.network
): number {
  const ofHost = host === undefined ? undefined : state.reputations.get(hostName(host))
  const passes = passesOf(reputationOf(state, worker), job.appClass, now)
  if (ofHost === undefined) return passes
  return Math.min(passes, mostPassesAt(ofHost, job.appClass, now, accuserIn(state, job)))
}

export function reputationLevelOf(
  state: CoordinatorState,
  job: Job,
  worker: string,
  now: number,
  host?: string
): ReputationLevel {
  const trusted = isTrusted(state, worker, now, job.record.user)
  return reputationLevel(
    reputationOf(state, worker),
    passesFor(state, job, worker, now, host),
    job.policy,
    now,
    trusted
  )
}

/** True for workers whose chunks need no second run at once. */
export function isProven(state: CoordinatorState, job: Job, worker: string, now: number, host?: string): boolean {
  const level = reputationLevelOf(state, job, worker, now, host)
  return level === 'trusted' || level === 'established'
}

/** One worker of each host network: keys cost nothing, so that those of one host may all be of one owner. */
function onePerNetwork(workers: readonly WorkerView[]): readonly WorkerView[] {
  const seen = new Set<string>()
  return workers.filter(({ network }) => {
    if (network === undefined) return true
    const isFirst = !seen.has(network)
    seen.add(network)
    return isFirst
  })
}

/** Draws one of these workers by lot. Each host has one lot, however many keys it has. */
export function drawByHost(workers: readonly WorkerView[], chance: () => number): WorkerView | undefined {
  const hosts = onePerNetwork(workers)
  const host = hosts[Math.floor(chance() * hosts.length)]
  const alike = workers.filter(({ network }) => network !== undefined && network === host?.network)
  return alike.length < 2 ? host : alike[Math.floor(chance() * alike.length)]
}

/** Largest share of the hosts that may cheat together. */
export const COALITION = 0.3

/** How many of these workers can check each other. */
export function independentAmong(workers: readonly WorkerView[]): number {
  return onePerNetwork(workers).length
}

/**
 * Results each chunk needs, where that is fixed: by the submitter, or because the app's own checker checks each alone.
 */
export function fixedReplicas({ record: { spec } }: Job): number | undefined {
  return spec.app.manifest.determinism === 'self-checked' ? 1 : spec.config.replicas
}

/** True where one result of this worker is enough: it is trusted, and the submitter did not ask for several. */
export function decidesAlone(state: CoordinatorState, job: Job, worker: string, now: number): boolean {
  return isTrusted(state, worker, now, job.record.user) && (fixedReplicas(job) ?? 1) === 1
}

/** True when the reputation of a job's workers decides how its chunks are checked. */
export function isAdaptive(job: Job): boolean {
  return fixedReplicas(job) === undefined
}

/** Independent results a chunk is expected to need at most, before anything goes wrong. */
export function plannedReplicas(job: Job): number {
  return fixedReplicas(job) ?? 2
}

/** What the coordinator does itself at a time: chunks that it runs, and result checkers. Each user has so many. */
const [REFERENCE_RUNS, RESULT_CHECKS] = [1, 2]
/** Users for whom it does so at the same time: a run may take a day, and jobs of others must not wait for it. */
const USERS_AT_ONCE = 4

/** Whether the coordinator may run one more chunk of this job now. */
export function mayRunReference(state: CoordinatorState, job: Job): boolean {
  return hasPlace(state, job, state.referenceRuns, REFERENCE_RUNS)
}

/** Whether one more result of this job may be checked now. */
export function mayCheckResult(state: CoordinatorState, job: Job): boolean {
  return hasPlace(state, job, state.resultChecks, RESULT_CHECKS)
}

function hasPlace({ jobs }: CoordinatorState, { record }: Job, busy: ReadonlySet<string>, most: number): boolean {
  const isOwn = (key: string): boolean => jobs.get(parseAttempt(key).jobId)?.record.user === record.user
  return busy.size < most * USERS_AT_ONCE && [...busy].filter(isOwn).length < most
}

/**
 * True when this coordinator can run the job's app itself, and so decide any dispute.
 * @param numericClass of the results in doubt, when there are any
 */
export function canRunReference(state: CoordinatorState, job: Job, numericClass?: string): boolean {
  return (
    state.config.platforms.includes(job.needs.platform) &&
    (job.needs.platform !== 'host' || hasTools(state, job)) &&
    (job.needs.platform !== 'docker' || hasContainers(state, job)) &&
    hasGpus(state, job) &&
    job.isTooLargeHere !== true &&
    (numericClass === undefined || numericClass === coordinatorClass(state, job))
  )
}

/** Without them each reference run would fail, and with it the chunk: one wrong result would end the job. */
function hasGpus({ config: { gpus = [], containers } }: CoordinatorState, { needs }: Job): boolean {
  const wanted = needs.gpus.length > 0 ? needs.gpus : needs.gpuCount
  if (wanted === 0) return true
  const obstacle = needs.platform === 'docker' ? containers?.gpus?.obstacle : undefined
  return obstacle === undefined && pickGpus(gpus.filter(isLendable), wanted) !== undefined
}

/** The same goes for the internet, and for a container runtime that the app names. */
function hasContainers({ config: { containers } }: CoordinatorState, { needs: { network, runtime } }: Job): boolean {
  const hasRuntime = runtime === '' || containers?.runtimes.includes(runtime) === true
  return hasRuntime && (network === 'none' || containers?.egress === true)
}

/** Whether this machine has the programs that the job's app calls. */
function hasTools({ tools }: CoordinatorState, { needs }: Job): boolean {
  return tools !== undefined && missingTools(needs, tools, '') === undefined
}

/**
 * True for jobs whose chunks this coordinator runs itself, beside trusted workers if there are any: strangers may not
 * see them, or could not be checked.
 */
export function runsHere(state: CoordinatorState, job: Job): boolean {
  const {
    app,
    config: { trust }
  } = job.record.spec
  if (trust === 'local') return true
  if (isVerifiable(job) || !canRunReference(state, job)) return false
  // replicas would never agree, even on trusted workers
  if (provedNondeterministic(job) && (fixedReplicas(job) ?? 1) > 1) return true
  // host apps and private jobs have trusted workers to run them
  return app.manifest.platform !== 'host' && trust !== 'private'
}

/**
 * How credible a result can become that these workers agree on, in the numeric class where that is highest. 1 where a
 * reference run can decide.
 */
export function reachableCredibility(
  state: CoordinatorState,
  job: Job,
  workers: readonly WorkerView[],
  now: number
): number {
  return Math.max(
    0,
    ...[...byNumericClass(job, workers)].map(([numericClass, members]) =>
      reachableCredibilityIn(state, job, numericClass, members, now)
    )
  )
}

export function reachableCredibilityIn(
  state: CoordinatorState,
  job: Job,
  numericClass: string,
  workers: readonly WorkerView[],
  now: number
): number {
  // no other host could audit a proven worker that is alone in its class
  const isAlone = comparesByClass(job) && independentAmong(workers) < 2
  const isEnough = ({ peer }: WorkerView): boolean => (isAlone ? decidesAlone : isProven)(state, job, peer, now)
  if (workers.length > 0 && (canRunReference(state, job, numericClass) || workers.some(isEnough))) return 1
  const votes = onePerNetwork(workers).map(worker => ({
    value: '',
    bad: badChance(passesFor(state, job, worker.peer, now))
  }))
  return votes.length < 2 ? 0 : (mostCredible(votes)?.credibility ?? 0)
}

/** The vote of an attempt's result, with the chance that its worker is bad. */
export function weighedVote(state: CoordinatorState, job: Job, attempt: Attempt, now: number): WeighedVote {
  return { value: countedValue(attempt), bad: badChance(passesFor(state, job, attempt.worker, now, attempt.network)) }
}
