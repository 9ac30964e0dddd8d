// What a user can do to a submitted job. Each function throws before it changes anything.
import { NightshiftError } from '../model/errors.ts'
import { type HistoryEntry, type SettingChange, withEntry } from '../model/job-history.ts'
import { jobEnded, jobFinal } from '../model/states.ts'
import { type Attempt, attemptsIn, hostOf, isPaid } from './attempt.ts'
import type { JobControl, SettingsUpdate } from './events.ts'
import { continueIngest } from './ingest.ts'
import {
  adoptApp,
  adoptSpec,
  appLabel,
  type ReplacementApp,
  requireSameTerms,
  specWithReplacementApp
} from './job-app.ts'
import { abortJob, setState } from './job-end.ts'
import { applySettings, checkSettings, discardBids, isComparisonChange, reuseRemedy } from './job-settings.ts'
import { type Chunk, chunksAt, isJobRunning, type Job } from './job-state.ts'
import { advanceJob, findJob, startJob } from './jobs.ts'
import { isGrowthDue } from './memory-growth.ts'
import { requeue, resetChunk } from './scheduling/attempts.ts'
import { hitFormerLimit, taskHashOf } from './scheduling/task.ts'
import { isJobPaused } from './scheduling/work-left.ts'
import { clearStall, reviewStalled } from './stalled.ts'
import type { Turn } from './turn.ts'
import { indexChunks, uncountFailures } from './job-counts.ts'
import { checkComparisonSettings, COMPARISON_SETTINGS } from '../model/job-comparison.ts'
import { claimsOf, reviewClaims } from './billing/back-pay.ts'
import { earlierRulesError, hasEarlierRules } from './job-rules.ts'
import { stopJob } from './job-stop.ts'
import { openStateOf } from './open-jobs.ts'

export function controlJob(turn: Turn, request: JobControl): void {
  const job = findJob(turn.state, request.jobId)
  const { record } = job
  const note = (changes: readonly SettingChange[] = []): void => {
    const entry: HistoryEntry = { at: turn.date, user: request.user ?? record.user, action: request.kind }
    record.history = withEntry(record.history, changes.length === 0 ? entry : { ...entry, changes })
    turn.saveJob(job)
  }
  switch (request.kind) {
    case 'abort':
      if (request.after === undefined) abortJob(turn, job)
      else stopJob(turn, job, request.after)
      return note()
    case 'retry':
      return note(retryJob(turn, job, request))
    case 'finish':
      if (hasAllResults(job)) return
      requireStoppable(job)
      stopJob(turn, job, request.after ?? 'checks', 'asked')
      return note()
    case 'close':
      if (openStateOf(record).isClosed === true) return
      openStateOf(record).isClosed = true
      return note()
    case 'update': {
      const { update, replacement } = request
      const changes = replacement === undefined ? updateJob(turn, job, update) : updateApp(turn, job, replacement)
      return changes.length === 0 ? undefined : note(changes)
    }
    case 'pause':
    case 'resume':
      requireUnfinished(job)
      if ((record.pausedAt !== undefined) === (request.kind === 'pause')) return
      togglePause(turn, job)
      return note()
  }
}

function requireUnfinished({ record }: Job): void {
  const { id, state } = record
  if (!jobEnded(state)) return
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has ended already: ${state}`, {
    remedy: jobFinal(record)
      ? `submit a new job: ${reuseRemedy(id)}`
      : `"nightshift job retry ${id}" continues it, and takes the options of "job update"`
  })
}

function hasAllResults({ record }: Job): boolean {
  return ['SETTLING', 'ASSEMBLING', 'DELIVERING', 'COMPLETED'].includes(record.state)
}

function requireStoppable(job: Job): void {
  const { id, state } = job.record
  requireUnfinished(job)
  if (!isJobRunning(job))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} does not run yet: it is ${state}`, {
      remedy: 'try again once it runs'
    })
}

function togglePause(turn: Turn, job: Job): void {
  const { record } = job
  if (record.pausedAt === undefined) {
    record.pausedAt = turn.now
    return reviewStalled(turn, job)
  }
  record.startedAt += Math.max(0, turn.now - record.pausedAt)
  delete record.pausedAt
  clearStall(turn, job)
}

/** Settings of which more can let a failed chunk succeed. */
const ALLOWANCES: readonly string[] = ['taskTimeout', 'memoryMiB', 'retries']

function updateJob(turn: Turn, job: Job, update: SettingsUpdate): readonly SettingChange[] {
  if (jobEnded(job.record.state) && acceptRulesLate(turn, job, update)) return []
  if (update.isGrowth === true && !isGrowthDue(job, update)) return []
  requireUnfinished(job)
  checkSettings(turn, job, update)
  const changes = applySettings(turn, job, update)
  if (!isJobRunning(job)) return changes
  const allowsMore = changes.some(({ name, from = -1, to }) => ALLOWANCES.includes(name) && Number(to) > Number(from))
  if (allowsMore || isComparisonChange(changes)) {
    for (const chunk of chunksAt(job, new Set([...job.active, ...job.needsAttempt]))) forgetFailures(turn, job, chunk)
    for (const chunk of restartChunks(turn, job, ({ state }) => state === 'FAILED')) requeue(turn, job, chunk)
  }
  if (changes.length > 0 && !isJobPaused(job)) clearStall(turn, job)
  return changes
}

/** The chunks that have begun go on with the former app. Those that have failed get another try. */
function updateApp(turn: Turn, job: Job, replacement: ReplacementApp): readonly SettingChange[] {
  const { record } = job
  requireStoppable(job)
  requireSameTerms(record, replacement.app)
  const spec = specWithReplacementApp(job, replacement)
  // workers would get one task spec, and then a strike for not attesting to the other
  if (replacement.task?.sha256 !== taskHashOf(spec, record.chunkCount))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${record.id} has changed meanwhile`, { remedy: 'try again' })
  const from = appLabel(record.spec.app)
  adoptApp(turn, job, spec, replacement.task)
  const hasFailed = ({ state, attempts, checkpoint }: Chunk): boolean =>
    state === 'FAILED' || (state === 'PENDING' && !checkpoint && attempts.some(run => run.state === 'FAILED'))
  for (const chunk of restartChunks(turn, job, hasFailed)) requeue(turn, job, chunk)
  discardBids(job)
  job.nextRoundAt = 0
  return [{ name: 'app', from, to: appLabel(spec.app) }]
}

/** An ended job does not change, but new rules can still get rejected results paid. Returns false if there are none. */
function acceptRulesLate(turn: Turn, job: Job, { settings }: SettingsUpdate): boolean {
  const given = Object.entries(settings).flatMap(([name, value]) => (value === undefined ? [] : name))
  const areRules = given.length > 0 && given.every(name => COMPARISON_SETTINGS.some(setting => setting === name))
  if (!areRules || claimsOf(turn.state, job).length === 0) return false
  checkComparisonSettings({ app: job.record.spec.app, config: settings })
  reviewClaims(turn, job, settings)
  return true
}

/** Lets workers that have failed on a former limit try the chunk again. */
function forgetFailures(turn: Turn, job: Job, chunk: Chunk): void {
  const failed: readonly Attempt[] = attemptsIn(chunk, 'FAILED').filter(it => hitFormerLimit(job, it, it.reason))
  if (failed.length === 0) return
  const names = new Set(failed.flatMap(attempt => [attempt.worker, hostOf(attempt)]))
  chunk.attempts = chunk.attempts.filter(attempt => !failed.includes(attempt))
  chunk.excluded = chunk.excluded.filter(worker => !names.has(worker))
  chunk.appFailures = chunk.appFailures.filter(worker => !names.has(worker))
  chunk.unable &&= chunk.unable.filter(({ host }) => !names.has(host))
  chunk.missed &&= chunk.missed.filter(({ host }) => !names.has(host))
  turn.saveChunk(job, chunk)
}

/** Replaces chunks by fresh ones, which it returns. They must include all that have failed. */
function restartChunks(turn: Turn, job: Job, isWanted: (chunk: Chunk) => boolean): readonly Chunk[] {
  uncountFailures(job)
  return job.chunks.filter(isWanted).map(chunk => {
    // the receipt must account for all payments
    const fresh = { ...resetChunk(job, chunk), attempts: chunk.attempts.filter(isPaid) }
    job.chunks[chunk.index] = fresh
    turn.saveChunk(job, fresh)
    return fresh
  })
}

/** Continues a job that has failed, was aborted or lacks chunks. Its accepted results are kept. */
function retryJob(
  turn: Turn,
  job: Job,
  { replacement, assembly, update = { settings: {} } }: Extract<JobControl, { kind: 'retry' }>
): readonly SettingChange[] {
  const { record } = job
  requireRetryable(job)
  checkSettings(turn, job, update)
  const replaced = replacement === undefined ? undefined : specWithReplacementApp(job, replacement)
  const changes = applySettings(turn, job, update)
  const { config, revisions } = record.spec
  if (replaced !== undefined)
    adoptApp(turn, job, { ...replaced, config, ...(revisions && { revisions }) }, replacement?.task)
  if (assembly !== undefined) {
    const params = { ...record.spec.params, assembler: assembly.params }
    adoptSpec(turn, job, { ...record.spec, assembler: assembly.assembler, params }, undefined)
  }
  // only the receipt of a failed job withholds the seed
  if (record.state !== 'FAILED') record.areLotsKnown = true
  record.startedAt = turn.now
  // only its assembly or delivery has failed
  const wasFinished = record.state === 'FAILED' && record.leftOut !== undefined
  for (const outcome of OUTCOME) delete record[outcome]
  if (!wasFinished) delete record.found
  if (job.task === undefined) {
    setState(turn, job, 'SUBMITTED')
    startJob(turn, job)
    return changes
  }
  restartChunks(turn, job, ({ state }) => state !== 'DECIDED')
  setState(turn, job, 'RUNNING')
  indexChunks(job)
  continueIngest(turn, job)
  if (wasFinished) stopJob(turn, job, 'checks', 'asked')
  advanceJob(turn, job)
  return changes
}

const OUTCOME = [
  'error',
  'assemblerWarnings',
  'endedAt',
  'fetchedAt',
  'receipt',
  'receiptDue',
  'canRetry',
  'keptBytes',
  'leftOut'
] as const

function requireRetryable({ record }: Job): void {
  const { id, state, verified, chunkCount, pausedAt } = record
  if (!jobEnded(state))
    throw new NightshiftError('NS_E_JOB_STATE', `only a job that has ended can be retried; ${id} is ${state}`, {
      remedy:
        pausedAt === undefined ? '"job update" changes the settings of a running job' : `nightshift job resume ${id}`
    })
  if (hasEarlierRules(record)) throw earlierRulesError(record)
  if (!jobFinal(record)) return
  const why =
    state === 'COMPLETED' && verified === chunkCount ? 'has all of its results' : 'no longer has its input and results'
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} cannot be retried: it is ${state}, and ${why}`, {
    remedy: 'submit a new job'
  })
}
