import type { ResultToCheck } from '../../effects.ts'
import type { JobError } from '../../../model/job.ts'
import { reason } from '../../../model/reasons.ts'
import { jobEnded } from '../../../model/states.ts'
import { agreedFiles, holdersOf } from '../../attempt.ts'
import type { ResultsChecked } from '../../events.ts'
import { failChunk, fallBackToReferenceRun } from '../../scheduling/attempts.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { Turn } from '../../turn.ts'
import { mayCheckResult } from '../local-checks.ts'
import { dropUnchecked, reviewChunk } from './apply.ts'
import { ensureResultFiles } from './awaited-files.ts'
import { hasOwnChecker, hasResultChecker, nextResultCheck, lastCheckerFault } from './checker-verdicts.ts'
import { comparesContent } from '../comparability.ts'
import { recordAgreement, recordDifference, verdictFor } from './differences.ts'
import { verdictKey } from './result-groups.ts'
import { checkerConfigOf } from '../../../model/checker-config.ts'

/** Retry delay if the result checker could not run. */
const RETRY_MS = 5_000
/** Maximum checks per chunk. The built-in comparator also serves votes, in which wrong results meet each other. */
const MAX_VERDICTS = { ofScript: 64, builtin: 512 } as const

/** Starts pending result checks whose files are local, up to the concurrency limit. */
export function startResultChecks(turn: Turn, job: Job): void {
  const awaited = new Map<string, number>()
  // disputes first: they identify a host with unreadable results, and would queue behind all its others
  const isDisputed = ([index]: readonly [number, number]): number => Number(job.chunks[index]?.disputed === true)
  for (const [index, notBefore] of [...job.live.resultChecksDue].sort((a, b) => isDisputed(b) - isDisputed(a))) {
    const key = `${job.record.id}/${index}`
    const chunk = job.chunks[index]
    if (notBefore > turn.now || turn.state.resultChecks.has(key)) continue
    const values = chunk?.state === 'ACTIVE' ? nextResultCheck(turn.state, job, chunk) : undefined
    if (chunk === undefined || values === undefined) {
      // the results to check are gone; the others may be enough
      job.live.resultChecksDue.delete(index)
      if (chunk !== undefined) reviewChunk(turn, job, chunk)
      continue
    }
    const missing = values.filter(value => !ensureResultFiles(turn, job, chunk, value, awaited))
    if (missing.length > 0 || !mayCheckResult(turn.state, job)) continue
    turn.state.resultChecks.add(key)
    const results = values.map(value => resultToCheck(chunk, value))
    turn.effect({ kind: 'check-results', jobId: job.record.id, chunk: index, results })
  }
}

function resultToCheck(chunk: Chunk, value: string): ResultToCheck {
  const holders = holdersOf(chunk, value)
  return { value, files: agreedFiles(holders) ?? [], from: holders.map(({ worker }) => worker) }
}

/** Caches the verdict on the chunk and re-evaluates it. */
export function onResultsChecked(turn: Turn, job: Job, checked: ResultsChecked): void {
  const { chunk: index, values, comparison, text = '', unavailableAt } = checked
  // equal bytes decide without the comparator, so such a job does not wait for it
  const answer = checked.verdict ?? (hasResultChecker(job) ? undefined : 'failed')
  const isStale = job.live.staleChecks.delete(index)
  turn.state.resultChecks.delete(`${job.record.id}/${index}`)
  const chunk = job.chunks[index]
  // finished chunks are only partly in memory, so their stored record must not be overwritten
  if (chunk === undefined || chunk.state === 'DECIDED' || chunk.state === 'FAILED' || jobEnded(job.record.state)) return
  delete job.resultCheckFailure
  const about = { job: job.record.id, chunk: index }
  if (isStale) return
  if (unavailableAt.length > 0) {
    dropUnchecked(turn, job, chunk, checked)
  } else if (answer === undefined) {
    job.live.resultChecksDue.set(index, turn.now + RETRY_MS)
    job.resultCheckFailure = reason(
      'SANDBOX_UNAVAILABLE',
      `${checkerName(job)} cannot be run on this coordinator: ` +
        `${text}; it is tried again every ${RETRY_MS / 1000} s`
    )
    turn.warn(`results could not be checked: ${text}`, about)
    return
  } else {
    const verdict = comparison === undefined ? answer : verdictFor(job, chunk, values, comparison, answer)
    chunk.verdicts = { ...chunk.verdicts, [verdictKey(values)]: verdict }
    if (comparison !== undefined && verdict === 'yes' && comparesContent(job))
      recordAgreement(turn, job, chunk, values, comparison)
    else if (comparison !== undefined) recordDifference(turn, job, chunk, values, comparison)
    turn.saveChunk(job, chunk)
    if (verdict === 'failed') {
      job.live.checkerFault = text
      turn.warn(`${checkerName(job)} gave no answer: ${text}`, about)
    } else delete job.live.checkerFailures
    // untrusted workers could otherwise cause unlimited checks
    const max = hasOwnChecker(job) ? MAX_VERDICTS.ofScript : MAX_VERDICTS.builtin
    if (Object.keys(chunk.verdicts).length > max && !fallBackToReferenceRun(turn, job, chunk)) {
      const why = `its results were checked ${max} times, and no more than that is done for one chunk`
      failChunk(turn, job, chunk, 'NO_AGREEMENT', why)
      return
    }
  }
  reviewChunk(turn, job, chunk)
}

const MAX_CHECKER_FAILURES = 3

/** Ends a job whose checker reads nothing any more, since volunteers would compute all of it without pay. */
export function brokenCheckerError(job: Job): JobError | undefined {
  const { record, live } = job
  const { checkerFailures = 0 } = live
  if (checkerFailures < MAX_CHECKER_FAILURES || checkerConfigOf(record.spec.app.manifest) === undefined)
    return undefined
  return {
    code: 'NS_E_CHUNK_FAILED',
    message:
      `RESULT_CHECKER_FAILED: the app's checker gave no answer about ${checkerFailures} chunks in a row` +
      lastCheckerFault(job),
    remedy:
      `"nightshift job logs ${record.id}" shows what it printed. Correct it, or its limits in "checker_config", ` +
      `then run only what is missing: nightshift job retry ${record.id} --app DIR`
  }
}

function checkerName(job: Job): string {
  return hasOwnChecker(job) ? "the app's result checker" : 'the built-in comparator'
}
