import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { secretsOf } from '../../model/block.ts'
import { reason, type Reason } from '../../model/reasons.ts'
import { provedNondeterministic } from './comparability.ts'
import { canRunChecker } from './local-checks.ts'
import { decidesAlone } from './policy.ts'
import { isProven, isTrusted, passesFor } from './trust.ts'
import { hasOwnChecker } from './pipeline/checker-verdicts.ts'

export const UNVERIFIABLE = reason(
  'NOT_DETERMINISTIC',
  'the app gave different results in two runs on the coordinator, so results of workers cannot be verified'
)

const LOCAL_ONLY = reason('NOT_TRUSTED', 'the job runs on its coordinator alone (--trust local)')

export function trustObstacle(state: CoordinatorState, job: Job, worker: string, now: number): Reason | undefined {
  if (state.config.ownOnly === true && !state.ownMachines.has(worker))
    return reason(
      'NOT_TRUSTED',
      "this coordinator works with its owner's machines only, and this one has not joined them, or was taken out: " +
        '"nightshift join --new" prints a code to join with'
    )
  if (provedNondeterministic(job) && !decidesAlone(state, job, worker, now)) return UNVERIFIABLE
  if (isTrusted(state, worker, now, job.record.user))
    return job.record.spec.config.trust === 'local' ? LOCAL_ONLY : undefined
  if (job.record.spec.app.manifest.determinism === 'none') {
    return reason(
      'NOT_TRUSTED',
      'results of the app differ each time (determinism "none"), so untrusted workers cannot be verified: ' +
        'name workers with "coordinator --trust <peer>"'
    )
  }
  if (lacksResultChecker(state, job))
    return reason(
      'NOT_TRUSTED',
      'the app checks results with a script of its own, and this coordinator lacks what the app asks for, such as a ' +
        'GPU or the internet: name workers with "coordinator --trust <peer>". A checker that needs no GPU can say so ' +
        'in "checker_config"'
    )
  if (secretsOf(job.record.spec.app).length > 0)
    return reason('NOT_TRUSTED', 'the app is given secrets, which only trusted workers may read')
  switch (job.record.spec.config.trust) {
    case 'local':
      return LOCAL_ONLY
    case 'private':
      return reason(
        'NOT_TRUSTED',
        'the job goes to trusted workers only (--trust private): name them with "coordinator --trust <peer>"'
      )
    case 'verified':
      return isProven(state, job, worker, now)
        ? undefined
        : reason(
            'NOT_ESTABLISHED',
            `the job goes to proven workers only (--trust verified): ${passesFor(state, job, worker, now)} ` +
              `of ${job.policy.establishedAfter} results for this app were verified so far`
          )
    default:
      return undefined
  }
}

/**
 * True if the result checker cannot run here, so a wrong result would stay unchecked forever. If the platform itself
 * is missing, submission already fails.
 */
function lacksResultChecker(state: CoordinatorState, job: Job): boolean {
  const { app, config } = job.record.spec
  const isCredible = app.manifest.determinism === 'fuzzy' && config.replicas === 1
  if (!hasOwnChecker(job) || isCredible) return false
  return state.config.platforms.includes(job.needs.platform) && !canRunChecker(state, job)
}
