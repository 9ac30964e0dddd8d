import { attemptIsLive } from '../../../model/states.ts'
import { countedValue, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { attemptsWanted, mayRun, participants } from '../../scheduling/eligibility.ts'
import type { CoordinatorState } from '../../state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { referenceFailures } from '../collusion/unable-hosts.ts'
import { chunkNumericClass } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { exactHosts } from './result-groups.ts'

type TieBreak =
  | { readonly kind: 'run-reference' }
  | { readonly kind: 'run-again' }
  | { readonly kind: 'ask-for-reveals' }
  | { readonly kind: 'wait'; readonly for: 'run' }

/**
 * Two results agree only within a tolerance that honest machines have not been seen to need, so one of them may be
 * forged. A further run tells which to deliver. Undefined if none is needed, or no machine could make it.
 */
export function tieBreak(state: CoordinatorState, job: Job, chunk: Chunk, value: string): TieBreak | undefined {
  if (chunk.hasNewTolerance !== true) return undefined
  const agreeing = revealedAttempts(chunk).filter(attempt => countedValue(attempt) === value)
  if (agreeing.length !== 2 || agreeing.some(isAuthoritative) || exactHosts(chunk, value) > 1) return undefined
  if (canRunReference(state, job, chunkNumericClass(chunk)) && referenceFailures(state, chunk) === 0)
    return chunk.audit === 'trusted' ? { kind: 'wait', for: 'run' } : { kind: 'run-reference' }
  if (chunk.attempts.some(attempt => attemptIsLive(attempt.state))) return { kind: 'ask-for-reveals' }
  if (!participants(state, job).some(worker => worker.connected && mayRun(job, chunk, worker, Infinity)))
    return undefined
  return attemptsWanted(chunk) > 0 ? { kind: 'wait', for: 'run' } : { kind: 'run-again' }
}
