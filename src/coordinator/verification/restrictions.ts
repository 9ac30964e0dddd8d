import { reason, type Reason } from '../../model/reasons.ts'
import { ALL_JOBS, MAX_RESTRICTIONS, type Restriction } from '../../model/restriction.ts'
import { bansOf, type Exclusion } from '../../verification/worker-reputation.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import type { Turn } from '../turn.ts'
import { jobEnded } from '../../model/states.ts'
import { distrustOf } from './trust.ts'
import { determinismOf } from '../../model/job-comparison.ts'

// Bans and exclusions, as the scheduler, the operator and the worker see them. An exclusion is no penalty: it keeps a
// machine from work for which it would not be paid.

const DISMISSAL = reason('DISMISSED', 'its operator has dismissed this worker')

/** An exclusion lapses when anything changes that could have caused it. */
export function exclusionTerms({ record: { user, spec }, appClass, needs }: Job): string {
  const terms = [user, appClass, spec.config.tolerance, spec.config.taskTimeout, needs.minMemoryMiB]
  return JSON.stringify(determinismOf(spec) === 'class' ? [...terms, 'class'] : terms)
}

export function exclusionFrom(state: CoordinatorState, job: Job, worker: string, now: number): Reason | undefined {
  return findExclusion(state, job, worker, now)?.reason
}

export function findExclusion(state: CoordinatorState, job: Job, worker: string, now: number): Exclusion | undefined {
  const applies = ({ terms, jobId, until }: Exclusion): boolean =>
    (until === undefined ? jobId === job.record.id : until > now) && terms === exclusionTerms(job)
  return state.reputations.get(worker)?.exclusions?.find(applies)
}

/** True if every connected worker is excluded from the job because its results differ. */
export function allWorkersDiffer(state: CoordinatorState, job: Job): boolean {
  let hasWorkers = false
  for (const { peer, connected } of state.workers.values()) {
    const why = connected ? (distrustOf(job, peer) ?? exclusionFrom(state, job, peer, job.record.startedAt)) : undefined
    if (connected && why?.code !== 'RESULTS_DIFFER') return false
    hasWorkers ||= connected
  }
  return hasWorkers
}

/** The job's rules have changed, so the results of the workers that it excluded may now agree. */
export function readmitDifferingWorkers(turn: Turn, { record }: Job): void {
  const hasLapsed = ({ jobId, reason: { code } }: Exclusion): boolean =>
    jobId === record.id && code === 'RESULTS_DIFFER'
  for (const reputation of [...turn.state.reputations.values()].filter(it => it.exclusions?.some(hasLapsed)))
    turn.saveReputation({ ...reputation, exclusions: reputation.exclusions?.filter(it => !hasLapsed(it)) })
  for (const peer of turn.state.workers.keys()) tellRestrictions(turn, peer)
}

export function restrictionsOf(state: CoordinatorState, worker: string, now: number): readonly Restriction[] {
  const reputation = state.reputations.get(worker)
  if (reputation === undefined) return []
  const bans = bansOf(reputation, now).map(({ strikes, ...ban }): Restriction => {
    const code = state.incidents.findLast(incident => incident.worker === worker)?.reason.code
    return { ...ban, reason: reason('BANNED', `${strikes} ${code === 'BAD_REVEAL' ? 'invalid' : 'wrong'} results`) }
  })
  const exclusions = (reputation.exclusions ?? []).flatMap(({ jobId, terms, until, reason: why }): Restriction[] => {
    const job = state.jobs.get(jobId)
    // every member may list the machines, so this names no member's app or job, and quotes no result
    const app = job?.record.user === state.config.user ? `the app ${job.record.spec.app.manifest.name}` : 'an app'
    if (until !== undefined) return until > now ? [{ reason: why, scope: `one version of ${app}`, until }] : []
    const isCurrent = job !== undefined && !jobEnded(job.record.state) && terms === exclusionTerms(job)
    return isCurrent ? [{ reason: why, scope: `one job of ${app}` }] : []
  })
  return [...bans, ...exclusions].slice(0, MAX_RESTRICTIONS)
}

/** Sends a worker its restrictions if they have changed. */
export function tellRestrictions(turn: Turn, peer: string): void {
  const worker = turn.state.workers.get(peer)
  if (worker?.connected !== true) return
  const restrictions = [...restrictionsOf(turn.state, peer, turn.now)]
  if (turn.state.dismissed.has(peer)) restrictions.unshift({ reason: DISMISSAL, scope: ALL_JOBS })
  const standing = { restrictions: restrictions.slice(0, MAX_RESTRICTIONS) }
  const told = restrictions.length === 0 ? undefined : JSON.stringify(standing)
  if (told === worker.toldRestrictions) return
  worker.toldRestrictions = told
  turn.send(peer, { standing })
}

/** A smaller correction of the clock does not matter to a ban. */
const MIN_CORRECTION_MS = 3_600_000

/**
 * Steady time never goes back, so after a date that was ahead, earlier strikes look too old. Once the clock is
 * corrected they get their true age again.
 */
export function followCorrectedClock({ state, now, date }: Turn): void {
  const { aheadOfDateMs = 0 } = state
  const correctionMs = now - date - aheadOfDateMs
  if (correctionMs < MIN_CORRECTION_MS) return
  state.aheadOfDateMs = now - date
  for (const [peer, reputation] of state.reputations) {
    const strikes = reputation.strikes.map(at => (at + correctionMs <= now ? at + correctionMs : at))
    if (strikes.length > 0) state.reputations.set(peer, { ...reputation, strikes: strikes.sort((a, b) => a - b) })
  }
}
