import { type AttemptContext, idOf, type Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { attemptPolicy } from '../attempt-policy.ts'
import { chunkNumericClass, isVerifiable } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive } from '../policy.ts'
import { auditSecretOf, isAuditedThoughTrusted } from '../../../verification/audit-draw.ts'
import { hasOwnChecker } from './checker-verdicts.ts'
import { mustBeChecked } from '../../result-feed.ts'

/** Per job. The coordinator has few cores, so 100 busy slots would outpace its reference runs. */
const MAX_OPEN_OWN_AUDITS = 2

/**
 * Draws 1 % of trusted workers' results for a reference run, if one is possible: they can be faulty or compromised.
 * Drawn only after the reveal, or the worker could detect an audit and withhold just that result.
 */
export function drawTrustedResult(turn: Turn, found: AttemptContext): void {
  const { job, chunk, attempt } = found
  if (
    attemptPolicy(attempt).audit !== 'single' ||
    attempt.commitment === undefined ||
    chunk.audit !== undefined ||
    !isAdaptive(job) ||
    hasOwnChecker(job) ||
    !isVerifiable(job) ||
    !canRunReference(turn.state, job, chunkNumericClass(chunk))
  )
    return
  const isDrawn =
    isAuditedThoughTrusted(auditSecretOf(job.record.seed, idOf(found)), Uint8Array.fromHex(attempt.commitment.hash)) &&
    !(turn.state.ownMachines.has(attempt.worker) && isOwnBacklogFull(turn.state, job))
  if (!isDrawn && !mustBeChecked(job, chunk, attempt.result?.files)) return
  attempt.commitment.auditBy = 'trusted'
  chunk.audit = 'trusted'
  job.record.checks.audits++
}

/** Audits of other workers do not count, so they cannot displace those of own ones. */
function isOwnBacklogFull({ ownMachines }: CoordinatorState, { active, chunks }: Job): boolean {
  let open = 0
  for (const index of active) {
    const chunk = chunks[index]
    if (chunk?.state !== 'ACTIVE' || chunk.audit !== 'trusted') continue
    const isOwn = chunk.attempts.some(({ worker, state }) => state === 'REVEALED' && ownMachines.has(worker))
    if (isOwn && ++open === MAX_OPEN_OWN_AUDITS) return true
  }
  return false
}
