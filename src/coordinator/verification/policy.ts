import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { comparesByClass } from './comparability.ts'
import { TRUSTED_AUDIT_RATE } from '../../verification/audit-draw.ts'
import { auditRate } from '../../verification/worker-reputation.ts'
import { isProven, isTrusted, passesFor, reputationLevelOf } from './trust.ts'
import { isSampled } from '../../model/checker-config.ts'

/**
 * How one worker's results are verified in one job (docs/verification.md).
 *
 * - `trusted`: one result decides the chunk.
 * - `fixed`: a fixed number of replicas, or the app's checker, decides regardless of reputation.
 * - `compared`: every chunk also runs on one other host.
 * - `audited`: chunks run once, and a random sample of each batch runs again.
 * - `probation`: every chunk also runs on other hosts, until they are credible together.
 *
 * Under a sampled checker, a check takes the place of the further run in the last two.
 */
export type VerificationPolicy = 'trusted' | 'fixed' | 'compared' | 'audited' | 'probation'

/** Not cached: a verified result or a strike can change the policy in the middle of a job. */
export function verificationPolicy(state: CoordinatorState, job: Job, worker: string, now: number): VerificationPolicy {
  if (decidesAlone(state, job, worker, now)) return 'trusted'
  if (!usesReputation(job)) return 'fixed'
  if (!isProven(state, job, worker, now)) return 'probation'
  return samplesResults(job) ? 'audited' : 'compared'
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

/** Whether the collusion rules restrict what this worker may verify. */
export function mayCollude({ state, now }: Turn, job: Job, worker: string): boolean {
  return !isTrusted(state, worker, now, job.record.user)
}

/** True when workers verify each other, in as many runs as their reputation requires. */
export function isAdaptive(job: Job): boolean {
  return fixedReplicas(job) === undefined
}

export function hasSampledChecker({ record }: Job): boolean {
  return isSampled(record.spec.app.manifest)
}

/** True when a proven worker's result can be accepted unchecked: the job or its app's checker must ask for that. */
export function samplesResults(job: Job): boolean {
  return hasSampledChecker(job) || (isAdaptive(job) && job.record.spec.config.confidence !== undefined)
}

/** True when no untrusted result is accepted until another host has given it too, whatever its worker's reputation. */
export function comparesEveryResult(job: Job): boolean {
  return isAdaptive(job) && !samplesResults(job)
}

/** True when reputation counts towards accepting results, so that they must be reviewed if a worker is caught. */
export function usesReputation(job: Job): boolean {
  return isAdaptive(job) || hasSampledChecker(job)
}

/**
 * The passes that set a proven worker's audit rate. Under a sampled checker they count half: the worker verifies
 * nobody, so audits are the only way to catch it, and a newcomer that replaces it is proven sooner.
 */
export function passesForAudits(job: Job, passes: number): number {
  return hasSampledChecker(job) ? Math.floor(passes / 2) : passes
}

/** Independent results a chunk is expected to need at most, before anything goes wrong. */
export function plannedReplicas(job: Job): number {
  return fixedReplicas(job) ?? 2
}

export function isOnProbation({ state, now }: Turn, job: Job, { peer }: WorkerView): boolean {
  return verificationPolicy(state, job, peer, now) === 'probation'
}

/** True for a worker that makes its numeric class decisive by itself. */
export function decidesItsClass({ state, now }: Turn, job: Job, worker: string): boolean {
  const policy = verificationPolicy(state, job, worker, now)
  return policy === 'trusted' || (policy === 'audited' && !comparesByClass(job))
}

/** Lease limit by reputation: an unproven worker gets one, plus one per pass. */
export function leasesByReputation(turn: Turn, job: Job, worker: string): number {
  if (verificationPolicy(turn.state, job, worker, turn.now) !== 'probation') return Infinity
  return 1 + passesFor(turn.state, job, worker, turn.now)
}

/** Runs that an accepted chunk takes with this worker, checks included. */
export function executionsOf(state: CoordinatorState, job: Job, worker: string, now: number): number {
  switch (reputationLevelOf(state, job, worker, now)) {
    case 'trusted':
      return 1 + TRUSTED_AUDIT_RATE
    case 'established':
      if (comparesEveryResult(job)) return plannedReplicas(job)
      return fixedReplicas(job) ?? 1 + auditRate(passesFor(state, job, worker, now), job.policy)
    default:
      return plannedReplicas(job)
  }
}
