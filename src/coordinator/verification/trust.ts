import type { WeighedVote } from '../../verification/credibility.ts'
import {
  accuserOf,
  badChance,
  hostName,
  isStruckFor,
  maxPassesAt,
  newWorkerReputation,
  passesOf,
  type ReputationLevel,
  reputationLevel,
  type WorkerReputation
} from '../../verification/worker-reputation.ts'
import { type Attempt, countedValue } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { isGuest } from './comparability.ts'
import { type Reason, reason } from '../../model/reasons.ts'

export function reputationOf(state: CoordinatorState, worker: string): WorkerReputation {
  return state.reputations.get(worker) ?? newWorkerReputation(worker)
}

/**
 * True for this coordinator, and for own and allowlisted workers without a strike.
 * @param user the job's user; strikes from other members' apps are ignored
 */
export function isTrusted(state: CoordinatorState, worker: string, now: number, user = state.config.user): boolean {
  if (worker === state.self) return true
  return isOwnOrAllowlisted(state, worker) && !isStruckFor(reputationOf(state, worker), now, user)
}

export function isOwnOrAllowlisted({ ownMachines, config }: CoordinatorState, worker: string): boolean {
  return ownMachines.has(worker) || config.trusted.has(worker)
}

/** The accuser for wrong results in this job. */
export function accuserIn({ config }: CoordinatorState, { record: { user, spec } }: Job): string {
  return accuserOf({ user, app: spec.app.manifest.name }, config.user)
}

/** True while a strike counts against a worker in this job. */
export function isStruck(state: CoordinatorState, { record }: Job, worker: string, now: number): boolean {
  return worker !== state.self && isStruckFor(reputationOf(state, worker), now, record.user)
}

const DISTRUSTED = reason('DISTRUSTED', "the job's owner does not want its results")
const CONTRADICTED = reason('RESULTS_DIFFER', "one of its results differs from the coordinator's reference run")

/** Why none of the worker's results count in this job: `--distrust` names it, or it is a wrong own machine. */
export function distrustOf({ record }: Job, worker: string): Reason | undefined {
  if (record.spec.config.distrust?.includes(worker) === true) return DISTRUSTED
  return record.contradicted?.includes(worker) === true ? CONTRADICTED : undefined
}

export function isDistrusted(job: Job, worker: string): boolean {
  return distrustOf(job, worker) !== undefined
}

/**
 * A worker's passes for the job's app, capped by any penalty on its host.
 * @param host its host at the time of the result; default: the current one
 */
export function passesFor(
  state: CoordinatorState,
  job: Job,
  worker: string,
  now: number,
  host = state.workers.get(worker)?.network
): number {
  const ofHost = host === undefined ? undefined : state.reputations.get(hostName(host))
  const earned = passesOf(reputationOf(state, worker), job.appClass, now)
  // a guest whose results never agree would otherwise lose a whole batch, and its standing in its own class
  const isUntried = isGuest(job, state.workers.get(worker)) && (job.live.tallies.get(worker)?.agreed ?? 0) === 0
  const passes = isUntried ? Math.min(earned, job.policy.establishedAfter - 1) : earned
  if (ofHost === undefined) return passes
  return Math.min(passes, maxPassesAt(ofHost, job.appClass, now, accuserIn(state, job)))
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

/** True for trusted and established workers, whose chunks need no immediate replica. */
export function isProven(state: CoordinatorState, job: Job, worker: string, now: number, host?: string): boolean {
  const level = reputationLevelOf(state, job, worker, now, host)
  return level === 'trusted' || level === 'established'
}

/** The vote of an attempt's result, with the chance that its worker is bad. */
export function weighedVote(state: CoordinatorState, job: Job, attempt: Attempt, now: number): WeighedVote {
  return { value: countedValue(attempt), bad: badChance(passesFor(state, job, attempt.worker, now, attempt.network)) }
}
