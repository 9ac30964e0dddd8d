import { isAtParallelLimit, pendingChunks } from '../../scheduling/work-left.ts'
import { type Reason, reason } from '../../../model/reasons.ts'
import { merkleRoot } from '../../../util/merkle-tree.ts'
import { canRunReference } from '../local-checks.ts'
import {
  BATCH_MS,
  BATCH_SIZE,
  type BatchResult,
  drawBatch,
  drawnNumber,
  isTrustedAudit,
  auditSecretOf
} from '../../../verification/audit-draw.ts'
import { auditRate } from '../../../verification/worker-reputation.ts'
import {
  type Attempt,
  attemptsIn,
  type CommittedAttempt,
  countedValue,
  hostOf,
  openAttempts,
  precedes,
  type RevealedAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { requeue } from '../../scheduling/attempts.ts'
import { chunkNumericClass } from '../comparability.ts'
import { isProven, passesFor, reputationLevelOf } from '../trust.ts'
import { type Batch, chunksAt, type AttemptContext, idOf, type Job, takesChunks } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import { BATCHES, type StoredBatch } from '../../tables.ts'
import type { Turn } from '../../turn.ts'
import { filesDueMs, owesFiles, readyForFilesSince } from './awaited-files.ts'
import { scansPool } from '../../scheduling/pool-scans.ts'
import { countSample } from './coverage.ts'
import { mustBeChecked } from '../../result-feed.ts'
import { hasSampledChecker, passesForAudits } from '../policy.ts'
import { requestCheck } from './checker-verdicts.ts'

// An established worker's results are audited in batches. When a batch closes, a random draw selects results for other
// workers to rerun. If these match, the whole batch is accepted. The draw may select none of a small batch, which is
// then accepted if the worker has passed an audit in this job. A sampled checker checks the drawn results instead.

/** A result that waits for its batch to be closed, or to pass its audits. */
type Member = AttemptContext<CommittedAttempt | RevealedAttempt>

export function addToOpenBatch({ job, chunk, attempt }: AttemptContext): void {
  // a small batch costs no more audits, so a long task's result need not wait for others
  const batch = job.live.openBatches.get(attempt.worker) ?? {
    since: attempt.leasedAt,
    members: new Map<number, number>()
  }
  batch.members.set(chunk.index, attempt.epoch)
  job.live.openBatches.set(attempt.worker, batch)
}

/** A replicated result is compared directly, so it leaves its batch. */
export function leaveOpenBatch({ job, chunk, attempt }: AttemptContext): void {
  const batch = job.live.openBatches.get(attempt.worker)
  if (batch?.members.get(chunk.index) !== attempt.epoch) return
  batch.members.delete(chunk.index)
  if (batch.members.size === 0) job.live.openBatches.delete(attempt.worker)
}

/** Dissolves the open batch of a worker that is no longer established; its results are verified individually. */
export function emptyOpenBatch(turn: Turn, job: Job, worker: string): void {
  const batch = job.live.openBatches.get(worker)
  if (batch === undefined || reputationLevelOf(turn.state, job, worker, turn.now) === 'established') return
  // no further run is needed: the batch closes, and is checked whole
  if (hasSampledChecker(job)) return
  for (const member of membersOf(job, batch.members)) {
    const { chunk } = member
    // it has newcomers' results too, and no further run will ask for this one: the batch closes, and is audited whole
    if (openAttempts(chunk).length > 1) continue
    leaveOpenBatch(member)
    chunk.quorum = Math.max(2, chunk.quorum)
    requeue(turn, job, chunk)
  }
}

const OPEN_BATCH_MS = 1000

/** Closes the batches that are full, old enough, the last of their worker, or all that a job waits for. */
export function closeBatches(turn: Turn, job: Job): void {
  // with `parallel`, batched results block further chunks. Close only when idle: each batch costs an audit
  const isAtRest =
    scansPool(turn) &&
    job.live.openBatches.size > 0 &&
    isAtParallelLimit(job) &&
    chunksAt(job, job.active).every(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING').length === 0)
  for (const worker of scansPool(turn) ? job.live.openBatches.keys() : turn.woken) {
    const batch = job.live.openBatches.get(worker)
    if (batch === undefined) continue
    const { since, members } = batch
    const hasNoMore = pendingChunks(job) === 0 || job.record.stopping !== undefined
    const isLeaving = turn.state.workers.get(worker)?.draining === true
    const isLast = isAtRest || isLeaving || (hasNoMore && !worksOn(turn, job, worker))
    // the script of an open job waits for results to make more work
    const isAwaited = takesChunks(job.record)
    if (members.size < BATCH_SIZE && turn.now - since < (isAwaited ? OPEN_BATCH_MS : BATCH_MS) && !isLast) continue
    job.live.openBatches.delete(worker)
    // audits in one numeric class say nothing of results in another, which may be one that no other worker has
    const all = membersOf(job, members)
    for (const numericClass of new Set(all.map(({ attempt }) => attempt.numericClass))) {
      const similar = all.filter(({ attempt }) => attempt.numericClass === numericClass)
      closeBatch(turn, job, worker, similar)
    }
  }
}

function worksOn(turn: Turn, job: Job, worker: string): boolean {
  return (turn.state.workers.get(worker)?.inFlight.ofJob(job.record.id) ?? 0) > 0
}

/** Draws which results of a batch are audited, and asks for all of them. */
function closeBatch(turn: Turn, job: Job, worker: string, members: readonly Member[]): void {
  const committed = members.filter(
    (member): member is AttemptContext<CommittedAttempt> =>
      member.attempt.state === 'COMMITTED' && member.attempt.reveal.askedAt === undefined
  )
  if (committed.length === 0) return
  const { id: jobId, seed, areLotsKnown } = job.record
  const results: BatchResult[] = committed.map(({ chunk, attempt }) => [
    chunk.index,
    attempt.epoch,
    attempt.commitment.hash
  ])
  const passed = passesForAudits(job, passesFor(turn.state, job, worker, turn.now, committed[0]?.attempt.network))
  const rate = auditRate(passed, job.policy)
  const isFirst = !job.live.auditedWorkers.has(worker) && !hasOpenAudit(job, worker)
  const rounding = isFirst ? 'up' : 'random'
  const drawn = drawBatch(seed, jobId, results, rate, rounding)
  // A worker that knows its secrets can steer the draw, so draw again with undisclosed ones. They cannot derive from
  // the seed, which a job receipt from the lost ledger may have published.
  const secretSeed = areLotsKnown === true ? String(turn.state.chance()) : ''
  const secret = areLotsKnown === true ? drawBatch(secretSeed, jobId, results, rate, rounding) : undefined
  const id = `${turn.state.incarnation}.${++turn.state.batchId}`
  for (const [place, found] of committed.entries()) {
    const { chunk, attempt } = found
    const { commitment } = attempt
    commitment.batch = { id, place }
    const drawnBy = secret?.has(place) === true ? secretSeed : drawn.has(place) ? seed : undefined
    if (drawnBy !== undefined)
      commitment.auditBy = isTrustedAudit(auditSecretOf(drawnBy, idOf(found)), hashOf(attempt)) ? 'trusted' : 'any'
    attempt.reveal = { askedAt: turn.now, lost: 0 }
    turn.askReveal(worker, id, { ...idOf(found), commitment: commitment.hash }, { drawFollows: true })
    turn.saveChunk(job, chunk)
  }
  const batch: Batch = {
    id,
    worker,
    draw: { results, drawn: [...drawn], passes: passed, ...(rounding === 'up' ? {} : { rounding }) },
    isExempt: drawn.size + (secret?.size ?? 0) === 0,
    members: new Map(results.map(([chunk, epoch]) => [chunk, epoch])),
    passed: 0,
    dirty: true,
    line: { host: hostOf((committed[0] as Member).attempt), place: turn.state.batchId, overtakenBy: 0 }
  }
  job.live.batches.set(id, batch)
  saveBatch(turn, job, batch)
  job.record.checks.batches++
}

function hasOpenAudit(job: Job, worker: string): boolean {
  return job.live.batches.values().some(batch => batch.worker === worker && !batch.isExempt)
}

function hashOf({ commitment }: Attempt): Uint8Array {
  return Uint8Array.fromHex(commitment?.hash ?? '')
}

/**
 * Advances batches, starting the drawn audits once all results are revealed.
 * @yields the members of each batch that passed
 */
export function* passedBatches(turn: Turn, job: Job): Generator<readonly Member[]> {
  for (const batch of job.live.batches.values()) {
    if (!batch.dirty) continue
    batch.dirty = false
    const members = membersOf(job, batch.members).filter(({ attempt }) => isUndecided(attempt))
    if (members.length === 0) {
      endBatch(turn, job, batch)
      continue
    }
    // after an audit that failed, those that pass say nothing of the rest
    if (members.some(({ attempt }) => !isProven(turn.state, job, batch.worker, turn.now, attempt.network)))
      drawAll(members)
    if (members.some(({ attempt }) => attempt.state === 'COMMITTED')) continue
    drawAll(members.filter(({ chunk, attempt }) => mustBeChecked(job, chunk, attempt.result?.files)))
    const drawn = members.filter(({ attempt }) => attempt.commitment?.auditBy !== undefined)
    const hasPassed = batch.passed > 0 || (batch.isExempt && job.live.auditedWorkers.has(batch.worker))
    // a machine that has broken since its last job must not get results in
    if (drawn.length === 0 && !hasPassed && batch.isExempt && hasOpenAudit(job, batch.worker)) continue
    if (drawn.length === 0 && hasPassed) {
      if (batch.heldSince === undefined && awaitsEarlierAudits(turn, job, batch, members.length)) continue
      const since = (batch.heldSince ??= turn.now)
      const open = contradictedIn(turn, job)
      const names = [batch.worker, ...members.map(({ attempt }) => hostOf(attempt))]
      const began = Math.min(...names.map(name => open.get(name) ?? Infinity))
      // do not wait for later audits, which could go on forever
      if (began > since) {
        countSample(job, batch)
        yield members
        endBatch(turn, job, batch)
        continue
      }
      // rechecked on each tick; allow time for the audit's run and files, but it may never finish
      if (turn.now < Math.min(since, began + filesDueMs(job)) + filesDueMs(job)) continue
      drawn.push(...drawAll(members))
    }
    if (drawn.length === 0) drawn.push(drawNext(job, members))
    if (batch.isExempt) {
      batch.isExempt = false
      saveBatch(turn, job, batch)
    }
    for (const member of drawn) startAudit(turn, member)
  }
}

/** Results of a host that may be accepted while its earlier audit in another job is open. */
const MAX_OVERTAKING_RESULTS = 20

/**
 * True while a passed batch waits for its host's earlier audits in this user's other jobs of the app. Accomplices
 * respond instantly, so short jobs they audit would otherwise finish before any fraud is detected.
 */
function awaitsEarlierAudits({ state, now }: Turn, job: Job, { line }: Batch, results: number): boolean {
  if (line === undefined || now - (line.passedAt ??= now) >= filesDueMs(job)) return false
  const earlier: NonNullable<Batch['line']>[] = []
  for (const other of state.unfinishedJobs) {
    if (other === job || other.appClass !== job.appClass || other.record.user !== job.record.user) continue
    for (const { line: its } of other.record.state === 'RUNNING' ? other.live.batches.values() : []) {
      if (its?.host !== line.host || its.place > line.place || its.passedAt !== undefined) continue
      if (its.overtakenBy + results > MAX_OVERTAKING_RESULTS) return true
      earlier.push(its)
    }
  }
  for (const its of earlier) its.overtakenBy += results
  return false
}

/** `contradictedSince`, cached per turn because it scans the open chunks of all jobs. */
function contradictedIn({ state, contradicted }: Turn, job: Job): ReadonlyMap<string, number> {
  const key = `${job.record.user} ${job.appClass}`
  return contradicted.getOrInsertComputed(key, () => contradictedSince(state, job))
}

/**
 * Start of the oldest run that contradicts a batched result, by worker and host, across this user's jobs of the app.
 * An attacker can delay detection by withholding files or overloading the comparator or coordinator. Results accepted
 * meanwhile could not be revoked in finished jobs, or beyond the latest in large ones.
 */
function contradictedSince(state: CoordinatorState, { appClass, record }: Job): ReadonlyMap<string, number> {
  const since = new Map<string, number>()
  const jobs = [...state.unfinishedJobs].filter(job => job.appClass === appClass && job.record.user === record.user)
  for (const chunk of jobs.flatMap(job => chunksAt(job, job.active))) {
    if (chunk.attempts.length < 2) continue
    const results = revealedAttempts(chunk)
    for (const audited of results.filter(({ commitment }) => commitment?.batch !== undefined))
      for (const { leasedAt } of results.filter(other => contradicts(state, other, audited)))
        for (const name of [audited.worker, hostOf(audited)])
          since.set(name, Math.min(leasedAt, since.get(name) ?? Infinity))
  }
  return since
}

/**
 * Ignores a result that alone owes its files: withholding them could force all other results to be rerun. So could a
 * disposable key that begins chunks.
 */
function contradicts(state: CoordinatorState, other: RevealedAttempt, audited: RevealedAttempt): boolean {
  if (precedes(other, audited)) return false
  return countedValue(other) !== countedValue(audited) && (owesFiles(state, audited) || !owesFiles(state, other))
}

/** Normal delay for an honest worker's large files. */
const GRACE_MS = 60_000
const HELD_UP = reason(
  'RESULT_UNAVAILABLE',
  'results wait until an audit of their host is decided, which needs its files or another run: ' +
    'after --task-timeout others run them again'
)

export function whyBatchesWait({ now }: Turn, job: Job): Reason | undefined {
  const hasWaited = ({ line, heldSince }: Batch): boolean => now - (line?.passedAt ?? heldSince ?? now) >= GRACE_MS
  return job.live.batches.values().some(hasWaited) ? HELD_UP : undefined
}

/** Per-file throughput of a slow home uplink with four parallel transfers. */
const SLOW_BYTES_PER_MS = 100

/** One audited result per worker whose files are overdue for the result checker. */
export function withheldResults({ state, now }: Turn, job: Job): readonly AttemptContext[] {
  const withheld = new Map<string, AttemptContext>()
  for (const chunk of chunksAt(job, job.live.resultChecksDue.keys())) {
    const results = revealedAttempts(chunk)
    // use the smallest result, since sizes are self-reported
    const bytes = Math.min(...results.map(({ result }) => result.files?.reduce((sum, { size }) => sum + size, 0) ?? 0))
    const since = now - GRACE_MS - bytes / SLOW_BYTES_PER_MS
    if (readyForFilesSince(state, now) > since) continue
    for (const attempt of results)
      if (isAudited(attempt) && owesFiles(state, attempt, since)) withheld.set(attempt.worker, { job, chunk, attempt })
  }
  return [...withheld.values()]
}

/** True for a batched result, or a proven worker's unbatched one that has a speculative copy. */
function isAudited({ commitment, isCheck, ofNewcomer }: Attempt): boolean {
  return commitment?.batch !== undefined || (isCheck !== true && ofNewcomer !== true)
}

function drawAll(members: readonly Member[]): readonly Member[] {
  for (const { attempt } of members) if (attempt.commitment !== undefined) attempt.commitment.auditBy ??= 'any'
  return members
}

/**
 * Audits the whole batch when an audit is abandoned: it might have found fraud, and each replacement could stall too.
 * The same holds for the worker's batches that have no audit of their own.
 */
export function auditWholeBatch(job: Job, { commitment }: Attempt): void {
  const batch = job.live.batches.get(commitment?.batch?.id ?? '')
  if (batch === undefined || commitment?.auditBy === undefined) return
  for (const other of job.live.batches.values()) {
    if (other !== batch && (other.worker !== batch.worker || !other.isExempt)) continue
    drawAll(membersOf(job, other.members))
    other.dirty = true
  }
}

/** Replaces audits that ended without a verdict with the next member in draw order. */
function drawNext(job: Job, members: readonly Member[]): Member {
  const numberOf = (member: Member): number =>
    drawnNumber(auditSecretOf(job.record.seed, idOf(member)), hashOf(member.attempt))
  const [next] = [...members].sort((a, b) => numberOf(a) - numberOf(b)) as [Member]
  if (next.attempt.commitment !== undefined) next.attempt.commitment.auditBy = 'any'
  return next
}

function startAudit(turn: Turn, { job, chunk, attempt }: Member): void {
  if (chunk.audit !== undefined) return
  job.record.checks.audits++
  if (hasSampledChecker(job)) {
    requestCheck(job, chunk, turn.now)
    turn.saveChunk(job, chunk)
    return
  }
  const needsReference =
    attempt.commitment?.auditBy === 'trusted' &&
    canRunReference(turn.state, job, chunkNumericClass(chunk)) &&
    referenceBacklogMs(job) < MAX_REFERENCE_BACKLOG_MS
  chunk.audit = needsReference ? 'trusted' : 'any'
  if (!needsReference) {
    chunk.quorum = 2 + revealedAttempts(chunk).filter(other => precedes(other, attempt)).length
    requeue(turn, job, chunk)
  }
  turn.saveChunk(job, chunk)
}

/** The coordinator has few cores, so with long tasks and many workers it cannot do its share of audits. */
const MAX_REFERENCE_BACKLOG_MS = 3_600_000

function referenceBacklogMs(job: Job): number {
  const waiting = chunksAt(job, job.active).filter(({ audit, disputed }) => audit === 'trusted' || disputed)
  return waiting.length * job.durations.value
}

/** A chunk with a result of a batch was decided. @param passed by an audit that agreed */
export function noteBatchMoved(job: Job, { commitment }: Attempt, passed: boolean): void {
  const batch = job.live.batches.get(commitment?.batch?.id ?? '')
  if (batch === undefined) return
  batch.dirty = true
  if (!passed) return
  batch.passed++
  if (job.live.auditedWorkers.has(batch.worker)) return
  job.live.auditedWorkers.add(batch.worker)
  for (const other of job.live.batches.values()) if (other.worker === batch.worker) other.dirty = true
}

/** Results in pending batches that no other worker has run. */
export function uncheckedResults(job: Job, worker: string): readonly Member[] {
  const members: Member[] = []
  for (const batch of job.live.batches.values()) {
    if (batch.worker !== worker) continue
    batch.dirty = true
    members.push(
      ...membersOf(job, batch.members).filter(
        ({ attempt, chunk }) => isUndecided(attempt) && openAttempts(chunk).length === 1
      )
    )
  }
  return members
}

function isUndecided({ state }: Attempt): boolean {
  return state === 'COMMITTED' || state === 'REVEALED'
}

/** @param members epoch by chunk */
function membersOf(job: Job, members: ReadonlyMap<number, number>): Member[] {
  const found: Member[] = []
  for (const [index, epoch] of members) {
    const chunk = job.chunks[index]
    if (chunk === undefined) continue
    const attempt = openAttempts(chunk).find(candidate => candidate.epoch === epoch)
    if (attempt !== undefined) found.push({ job, chunk, attempt: attempt as Member['attempt'] })
  }
  return found
}

/** Persists the draw for disclosure to the worker and for the job receipt. */
function saveBatch(turn: Turn, job: Job, { id, worker, draw, isExempt, passed }: Batch, told?: true): void {
  const marks = { isExempt: isExempt || undefined, hasPassed: passed > 0 || undefined, told }
  turn.write(BATCHES.put([job.record.id, id], { worker, draw, ...marks }))
}

/** Loads a stored batch, unless its draw was already disclosed. */
export function loadBatch({ live }: Job, id: string, { worker, draw, isExempt, hasPassed, told }: StoredBatch): void {
  if (hasPassed === true) live.auditedWorkers.add(worker)
  if (told === true) return
  live.batches.set(id, { id, worker, draw, isExempt: isExempt === true, members: new Map(), passed: 0, dirty: true })
}

/**
 * Finds the members of batches among the stored attempts. Audits that had passed are forgotten, so one more is made.
 */
export function restoreBatches(job: Job): void {
  for (const { index, attempts } of chunksAt(job, job.active)) {
    for (const attempt of attempts) {
      const id = attempt.commitment?.batch?.id
      if (id !== undefined && isUndecided(attempt)) job.live.batches.get(id)?.members.set(index, attempt.epoch)
    }
  }
}

function endBatch(turn: Turn, job: Job, batch: Batch): void {
  job.live.batches.delete(batch.id)
  discloseDraw(turn, job, batch)
}

/** Discloses a decided batch's secrets, so that the worker can verify the draw. */
export function discloseDraw(turn: Turn, job: Job, batch: Batch): void {
  const { record } = job
  const { worker, draw } = batch
  turn.send(worker, {
    draw: {
      jobId: record.id,
      merkleRoot: Uint8Array.from(merkleRoot(draw.results.map(([, , commitment]) => Uint8Array.fromHex(commitment)))),
      lots: draw.results.map(([chunk, epoch]) => auditSecretOf(record.seed, { jobId: record.id, chunk, epoch })),
      drawn: [...draw.drawn]
    }
  })
  saveBatch(turn, job, batch, true)
}
