import { filesOfClaim } from '../billing/back-pay.ts'
import type { ClaimChecked } from '../events.ts'
import { specWithSettings } from '../job-settings.ts'
import type { BackPayClaim } from '../state.ts'
import { comparesContent } from '../verification/comparability.ts'
import { compareStoredResults } from './compare-results.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** Compares a rejected result with the accepted one again, under the rules that the claim names. */
export async function checkClaim(io: CoordinatorIo, claim: BackPayClaim, signal: AbortSignal): Promise<ClaimChecked> {
  const differs = { kind: 'claim-checked', agrees: false } as const
  const rulesJob = io.state.jobs.get(claim.rules?.jobId ?? '')
  if (rulesJob === undefined) return differs
  const spec = specWithSettings(rulesJob.record.spec, claim.rules?.settings ?? {})
  const job = { ...rulesJob, record: { ...rulesJob.record, spec } }
  if (!comparesContent(job)) return differs
  for (const { sha256 } of filesOfClaim(claim))
    if (!(await io.blobs.has(sha256))) return { ...differs, text: 'its files are gone' }
  const results = [claim.accepted, claim.files]
  const { verdict, text } = await compareStoredResults(io, job, io.blobs, claim.attempt.chunk, results, signal)
  return { ...differs, agrees: verdict === 'yes', ...(text === undefined ? {} : { text }) }
}
