import { type Reason, reason } from '../../../model/reasons.ts'
import {
  agreedFiles,
  type Attempt,
  holdersOf,
  hostOf,
  type RevealedAttempt,
  revealedAttempts,
  undelivered
} from '../../attempt.ts'
import type { ResultsHeld, ResultsStored } from '../../events.ts'
import { chunkNumericClass } from '../comparability.ts'
import { mayRun } from '../../scheduling/eligibility.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import type { AwaitedFiles, CoordinatorState } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive, plannedReplicas } from '../policy.ts'
import { attemptPolicy, isAuthoritative } from '../attempt-policy.ts'
import { isCollectedAtOnce } from './handover.ts'

// File sizes are self-reported and scale the transfer timeout to over a day. So these fetches must not block other
// work or the job's end.

/** Concurrent fetches per host for a result checker. Each may take gigabytes. */
const MAX_FETCHES_PER_HOST = 4

/** Fetches the files of a result from workers that gave it. */
export function askForFiles(turn: Turn, job: Job, chunk: Chunk, holders: readonly RevealedAttempt[]): void {
  for (const holder of holders) if (!hasFilesHere(turn.state, holder)) awaitedOf(turn, holder).state = 'asked'
  fetchFiles(turn, job, chunk, holders)
}

/**
 * Fetches the files of results that were collected at once and wait for other runs, while their workers are online.
 * Nothing waits for this fetch, and its failure counts against nobody. A direct job has no disk space for such files.
 */
export function prefetchFiles(turn: Turn, job: Job): void {
  const { state } = turn
  if (job.record.direct !== undefined || state.isFull === true) return
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of chunk.state === 'ACTIVE' ? revealedAttempts(chunk) : []) {
      if (!isCollectedAtOnce(state, attempt) || state.workers.get(attempt.worker)?.connected !== true) continue
      const isRequested = ({ result }: RevealedAttempt): boolean =>
        job.live.prefetched.has(result) || state.awaitedFiles.has(result)
      if (holdersOf(chunk, attempt.result.value).some(isRequested)) continue
      job.live.prefetched.add(attempt.result)
      fetchFiles(turn, job, chunk, [attempt])
    }
}

function fetchFiles(turn: Turn, job: Job, chunk: Chunk, holders: readonly RevealedAttempt[]): void {
  const [first] = holders
  const value = first?.result.value ?? ''
  turn.effect({
    kind: 'fetch-results',
    jobId: job.record.id,
    chunk: chunk.index,
    value,
    // trusted first: the first source gets a head start that grows with size, and trusted files never time out
    from: [...holders]
      .sort((a, b) => Number(isAuthoritative(b)) - Number(isAuthoritative(a)))
      .map(({ worker }) => worker),
    files: agreedFiles(holdersOf(chunk, value)) ?? [],
    ...(first?.state === 'REVEALED' && attemptPolicy(first).enforcesQuotas ? { unacceptedOf: hostOf(first) } : {})
  })
}

/** The wait restarts for unrequested files that were not needed for this long. */
const UNNEEDED_MS = 10_000

function awaitedOf({ state, now }: Turn, { result }: RevealedAttempt): AwaitedFiles {
  const known = state.awaitedFiles.get(result)
  const continues = known !== undefined && (known.state !== 'wanted' || now - known.seenAt < UNNEEDED_MS)
  const awaited: AwaitedFiles = continues ? known : { since: now, seenAt: now, state: 'wanted' }
  awaited.seenAt = now
  state.awaitedFiles.set(result, awaited)
  return awaited
}

/**
 * True if a value's files are local; otherwise requests them.
 * @param before results queued ahead of this one, by host
 */
export function ensureResultFiles(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  value: string,
  before: Map<string, number>
): boolean {
  const holders = holdersOf(chunk, value)
  if (holders.some(holder => hasFilesHere(turn.state, holder))) return true
  for (const holder of holders) {
    const count = before.get(hostOf(holder)) ?? 0
    before.set(hostOf(holder), count + 1)
    if (awaitedOf(turn, holder).state === 'wanted' && count < MAX_FETCHES_PER_HOST)
      askForFiles(turn, job, chunk, [holder])
  }
  return false
}

function hasFilesHere({ self, awaitedFiles }: CoordinatorState, { worker, result }: RevealedAttempt): boolean {
  return worker === self || result.files?.length === 0 || awaitedFiles.get(result)?.state === 'here'
}

/**
 * True while a result's files are awaited.
 * @param since only if the wait began by this time
 */
export function owesFiles({ awaitedFiles }: CoordinatorState, { result }: RevealedAttempt, since = Infinity): boolean {
  const awaited = awaitedFiles.get(result)
  return awaited !== undefined && awaited.state !== 'here' && awaited.since <= since
}

export function noteFilesHere(turn: Turn, chunk: Chunk, value: string): void {
  for (const holder of holdersOf(chunk, value)) awaitedOf(turn, holder).state = 'here'
}

export function onResultsHeld({ awaitedFiles }: CoordinatorState, job: Job, held: ResultsHeld): void {
  for (const { worker, result } of chunksAt(job, [held.chunk]).flatMap(revealedAttempts)) {
    const awaited = awaitedFiles.get(result)
    if (awaited !== undefined && held.from.includes(worker)) awaited.isHeld = held.isHeld
  }
}

const NO_DISK_SPACE = reason(
  'COORDINATOR_FULL',
  'an untrusted result is too large to be checked now, as a host gets half of the free disk of the coordinator ' +
    'at most: free some space there, or trust the worker with "coordinator --trust <peer>"'
)

/** The stall reason if all of a job's requested files are waiting for disk space. */
export function whyFilesAreHeld(state: CoordinatorState, job: Job): Reason | undefined {
  const asked = chunksAt(job, job.live.resultChecksDue.keys())
    .flatMap(revealedAttempts)
    .filter(attempt => isAsked(state, attempt))
  return asked.length > 0 && asked.every(({ result }) => state.awaitedFiles.get(result)?.isHeld)
    ? NO_DISK_SPACE
    : undefined
}

/** Files may take as long as a task may run, and a minute more. */
export function filesDueMs({ record }: Job): number {
  return record.spec.config.taskTimeout * 1000 + 60_000
}

/** Timeouts restart after a coordinator outage or a full disk. */
export function readyForFilesSince({ isFull, responsiveSince, fullUntil = 0 }: CoordinatorState, now: number): number {
  return isFull === true ? now : Math.max(responsiveSince, fullUntil)
}

/** Timeout multiplier for each further host with these files, which may really be large. */
const TIMEOUT_FACTOR = 4

/** Results whose files timed out while another worker is idle. */
export function overdueFiles({ state, now }: Turn, job: Job, chunk: Chunk, idle: readonly string[]): ResultsStored[] {
  const baseMs = filesDueMs(job)
  const readySince = readyForFilesSince(state, now)
  const isOver = ({ result }: RevealedAttempt, ms: number): boolean => {
    const awaited = state.awaitedFiles.get(result)
    return awaited?.state === 'asked' && now - Math.max(awaited.since, readySince) > ms
  }
  const late = revealedAttempts(chunk).filter(attempt => isOver(attempt, baseMs))
  return [...new Set(late.map(({ result }) => result.value))].flatMap(value => {
    // one that gave the value later was not asked for its files, and may well have them
    const all = holdersOf(chunk, value)
    const holders = all.filter(holder => isAsked(state, holder))
    const unavailableAt = holders.map(({ worker }) => worker)
    const timeoutMs = baseMs * TIMEOUT_FACTOR ** (hostsOf(holders) - 1 + hostsOf(undelivered(chunk)))
    const isOverdue =
      holders.every(holder => attemptPolicy(holder).enforcesQuotas) &&
      !all.some(holder => hasFilesHere(state, holder)) &&
      holders.some(holder => isOver(holder, timeoutMs)) &&
      idle.some(peer => !unavailableAt.includes(peer) && couldStepIn(state, job, chunk, holders, peer))
    const about = { jobId: job.record.id, chunk: chunk.index, value }
    return isOverdue ? [{ kind: 'results-stored', ...about, stored: false, unavailableAt }] : []
  })
}

function isAsked({ awaitedFiles }: CoordinatorState, { result }: RevealedAttempt): boolean {
  return awaitedFiles.get(result)?.state === 'asked'
}

/**
 * True if the worker can run the chunk, or already has and the remaining results can decide it. Otherwise slow honest
 * workers would displace each other until none is eligible.
 */
function couldStepIn(state: CoordinatorState, job: Job, chunk: Chunk, slow: readonly Attempt[], peer: string): boolean {
  const rest = { ...chunk, attempts: chunk.attempts.filter(attempt => !slow.includes(attempt)) }
  const worker = state.workers.get(peer)
  if (worker !== undefined && mayRun(job, rest, worker, Infinity)) return true
  const results = revealedAttempts(rest).filter(attempt => isAuthoritative(attempt) || !isAsked(state, attempt))
  const isEnough =
    results.some(isAuthoritative) ||
    results.length >= plannedReplicas(job) ||
    (isAdaptive(job) && canRunReference(state, job, chunkNumericClass(rest)))
  return isEnough && results.some(attempt => attempt.worker === peer)
}

function hostsOf(attempts: readonly Attempt[]): number {
  return new Set(attempts.map(hostOf)).size
}
