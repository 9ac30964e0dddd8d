import { reason, type Reason } from '../../../model/reasons.ts'
import { withExclusion } from '../../../verification/worker-reputation.ts'
import { attemptsIn, hostOf } from '../../attempt.ts'
import { type AttemptContext, type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { endAttempt } from '../../scheduling/attempts.ts'
import { recordExclusionReason } from '../../scheduling/explanations.ts'
import { invalidatePoolFacts } from '../../scheduling/pool-scans.ts'
import type { Turn } from '../../turn.ts'
import { comparesByClass } from '../comparability.ts'
import { exclusionFrom, tellRestrictions, exclusionTerms } from '../restrictions.ts'
import { mostlyDiffers, mostlyFails, tallyOf } from '../tallies.ts'
import { reputationOf } from '../trust.ts'
import { machineNameOf } from './differences.ts'
import type { Excuse } from './honest-differences.ts'
import { removeBidder } from '../../../market/auction.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { maxColluders } from '../collusion/unable-hosts.ts'

const MAX_LISTED_EXCLUSIONS = 8
/** Its owner may repair the machine. */
const APP_EXCLUSION_MS = 24 * 3600_000

/** As long as passes are remembered. A change of the app or its rules ends it sooner. */
const DIFFERENCE_EXCLUSION_MS = 30 * 24 * 3600_000

const RESULTS_DIFFER = reason(
  'RESULTS_DIFFER',
  "most of its results differ from those of other machines. That is no strike, and ends when the app's rules change"
)

/** Counts a rejected result. Returns true if that excludes the worker, whose next results would be rejected too. */
export function noteDifference(turn: Turn, { job, attempt: { worker } }: AttemptContext, excuse: Excuse): boolean {
  const tally = tallyOf(job, worker)
  tally.differed++
  // a guest that mostly differs returns to its own class instead
  if (excuse === 'numeric-class' && comparesByClass(job)) {
    invalidatePoolFacts(turn.state, job)
    return false
  }
  if (mostlyDiffers(tally)) excludeWorker(turn, job, worker, RESULTS_DIFFER, turn.now + DIFFERENCE_EXCLUSION_MS)
  return mostlyDiffers(tally)
}

/** Spares a machine whose results would all go unpaid. */
export function noteImplausibleResult(turn: Turn, { job, attempt: { worker } }: AttemptContext): void {
  const tally = tallyOf(job, worker)
  tally.differed++
  if (mostlyDiffers(tally)) excludeWorker(turn, job, worker, MOSTLY_IMPLAUSIBLE, turn.now + APP_EXCLUSION_MS)
}

const MOSTLY_IMPLAUSIBLE = reason(
  'RESULTS_DIFFER',
  "the app's checker finds most of its results implausible. That is no strike, and ends after a day"
)

/** Like `noteDifference`, for a result with a killed command. The accepted result shows that the chunk can run. */
export function noteKilledCommand(turn: Turn, { job, attempt: { worker } }: AttemptContext): boolean {
  const tally = tallyOf(job, worker)
  tally.failed++
  const mostlyKilled = mostlyDiffers({ ...tally, differed: tally.differed + tally.failed })
  if (mostlyKilled) excludeWorker(turn, job, worker, MOSTLY_KILLED)
  return mostlyKilled
}

const MOSTLY_KILLED = reason(
  'APP_FAILS_HERE',
  'a signal or the timeout ended most of its commands, while other machines run them'
)

export function noteAppFailure(turn: Turn, { job, attempt: { worker } }: AttemptContext): void {
  tallyOf(job, worker).failed++
  excludeIfAlone(turn, job, worker)
}

/**
 * The chunk has a result. A failure on it is blamed on the machine only on the word of a trusted one, or of more hosts
 * than can collude. Forgers could otherwise remove the honest verifiers wherever the app really fails.
 */
export function noteRunnable(turn: Turn, job: Job, chunk: Chunk): void {
  if (chunk.appFailures.length === 0) return
  const finished = attemptsIn(chunk, 'COMMITTED', 'REVEALED', 'VERIFIED')
  for (const { worker, reason: why } of attemptsIn(chunk, 'FAILED')) {
    if (!chunk.appFailures.includes(worker) || worker === turn.state.self) continue
    const tally = tallyOf(job, worker)
    const hosts = (tally.contradictedBy ??= new Set())
    for (const attempt of finished) hosts.add(hostOf(attempt))
    if (!finished.some(isAuthoritative) && hosts.size <= maxColluders(turn.state, job, chunk)) continue
    tally.failsAlone = why
    excludeIfAlone(turn, job, worker)
  }
}

function excludeIfAlone(turn: Turn, job: Job, worker: string): void {
  const tally = tallyOf(job, worker)
  const { failsAlone: why, failed, results } = tally
  if (why === undefined || !mostlyFails(tally)) return
  // where most machines fail, the others may have forged their results
  const all = [...job.live.tallies.values()]
  if (2 * all.filter(mostlyFails).length > all.length) return
  const text = `${failed} of its ${failed + results} runs failed with ${why.code}, while other machines run the app`
  // time and memory depend on a job's chunks, but a missing CPU instruction does not
  const dependsOnJob = why.code === 'TIMEOUT' || why.code === 'MEMORY_EXCEEDED' || results > 0
  excludeWorker(
    turn,
    job,
    worker,
    reason('APP_FAILS_HERE', text),
    dependsOnJob ? undefined : turn.now + APP_EXCLUSION_MS
  )
}

/** @param until set if it covers the user's other jobs of this app too */
function excludeWorker(turn: Turn, job: Job, worker: string, why: Reason, until?: number): void {
  const { state, now } = turn
  const { record } = job
  if (exclusionFrom(state, job, worker, now) !== undefined) return
  const exclusion = {
    jobId: record.id,
    terms: exclusionTerms(job),
    reason: why,
    ...(until === undefined ? {} : { until })
  }
  turn.saveReputation(withExclusion(reputationOf(state, worker), exclusion))
  const notice = {
    worker,
    terms: exclusion.terms,
    text: `${machineNameOf(state, worker)} gets no more chunks: ${why.text}`
  }
  record.excluded = [...(record.excluded ?? []), notice].slice(-MAX_LISTED_EXCLUSIONS)
  turn.saveJob(job)
  turn.warn(`worker excluded: ${why.text}`, { worker, job: record.id })
  dropFromJob(turn, job, worker, why)
  tellRestrictions(turn, worker)
}

/** Takes a worker's awards and running attempts in one job. */
export function dropFromJob(turn: Turn, job: Job, worker: string, why: Reason): void {
  const { live } = job
  live.awards.delete(worker)
  live.extraAwards.delete(worker)
  live.invitations.delete(worker)
  if (live.round !== undefined) removeBidder(live.round, worker)
  recordExclusionReason(turn.state, job, worker, [why])
  // finished runs stay, so that none escapes its audit
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING'))
      if (attempt.worker === worker)
        endAttempt(turn, { job, chunk, attempt }, 'RECALLED', reason('SUPERSEDED', why.text))
}
