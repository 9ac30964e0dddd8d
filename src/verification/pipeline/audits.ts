import { isFull, pendingChunks } from '../../coordinator/scheduling/work-left.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { fromHex } from '../../util/hex.ts'
import { merkleRoot } from '../../util/merkle-tree.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive } from '../policy.ts'
import {
  BATCH_MS,
  BATCH_SIZE,
  type BatchResult,
  drawBatch,
  drawnNumber,
  isAuditedThoughTrusted,
  isTrustedAudit,
  lotOf
} from '../rules/audit-draw.ts'
import { auditRate } from '../rules/worker-reputation.ts'
import {
  type Attempt,
  attemptsIn,
  type CommittedAttempt,
  countedValue,
  hostOf,
  openAttempts,
  type RevealedAttempt,
  revealedAttempts
} from '../../coordinator/attempt.ts'
import { requeue } from '../../coordinator/scheduling/attempts.ts'
import { chunkNumericClass, comparesBytes, isVerifiable } from '../comparability.ts'
import { isProven, passesFor, reputationLevelOf } from '../trust.ts'
import { type Batch, chunksAt, type Found, idOf, type Job } from '../../coordinator/job-state.ts'
import type { CoordinatorState } from '../../coordinator/state.ts'
import { BATCHES, type StoredBatch } from '../../coordinator/tables.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { filesDueMs, owesFiles, readyForFilesSince } from './awaited-files.ts'

// The results of an established worker are audited in batches. A batch is open while it fills. When it is closed, lots
// decide which of its results other workers run again. Once these agree, all of it counts.

/** A result that waits for its batch to be closed, or to pass its audits. */
type Member = Found<CommittedAttempt | RevealedAttempt>

export function addToOpenBatch(turn: Turn, { job, chunk, attempt }: Found): void {
  const batch = job.openBatches.get(attempt.worker) ?? { since: turn.now, members: new Map<number, number>() }
  batch.members.set(chunk.index, attempt.epoch)
  job.openBatches.set(attempt.worker, batch)
}

/** A result that another run of its chunk checks is compared with that run, not audited with a batch. */
export function leaveOpenBatch({ job, chunk, attempt }: Found): void {
  const batch = job.openBatches.get(attempt.worker)
  if (batch?.members.get(chunk.index) !== attempt.epoch) return
  batch.members.delete(chunk.index)
  if (batch.members.size === 0) job.openBatches.delete(attempt.worker)
}

/** The results a worker has in its open batch are checked one by one when it is not established any more. */
export function emptyOpenBatch(turn: Turn, job: Job, worker: string): void {
  const batch = job.openBatches.get(worker)
  if (batch === undefined || reputationLevelOf(turn.state, job, worker, turn.now) === 'established') return
  job.openBatches.delete(worker)
  for (const { chunk } of membersOf(job, batch.members)) {
    chunk.quorum = Math.max(2, chunk.quorum)
    requeue(turn, job, chunk)
  }
}

/** Closes the batches that are full, old enough, the last of their worker, or all that a job waits for. */
export function closeBatches(turn: Turn, job: Job): void {
  // with `parallel` their results take the places of further chunks. Not sooner: each batch costs an audit
  const isAtRest =
    job.openBatches.size > 0 &&
    isFull(job) &&
    chunksAt(job, job.active).every(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING').length === 0)
  for (const [worker, { since, members }] of job.openBatches) {
    const isLast = isAtRest || (pendingChunks(job) === 0 && !worksOn(turn, job, worker))
    if (members.size < BATCH_SIZE && turn.now - since < BATCH_MS && !isLast) continue
    job.openBatches.delete(worker)
    // audits in one numeric class say nothing of results in another, which may be one that no other worker has
    const all = membersOf(job, members)
    for (const numericClass of new Set(all.map(({ attempt }) => attempt.numericClass))) {
      const alike = all.filter(({ attempt }) => attempt.numericClass === numericClass)
      closeBatch(turn, job, worker, alike)
    }
  }
}

function worksOn(turn: Turn, job: Job, worker: string): boolean {
  return (turn.state.workers.get(worker)?.inFlight.ofJob(job.record.id) ?? 0) > 0
}

/** Draws which results of a batch are audited, and asks for all of them. */
function closeBatch(turn: Turn, job: Job, worker: string, members: readonly Member[]): void {
  const committed = members.filter(
    (member): member is Found<CommittedAttempt> =>
      member.attempt.state === 'COMMITTED' && member.attempt.reveal.askedAt === undefined
  )
  if (committed.length === 0) return
  const { id: jobId, seed, areLotsKnown } = job.record
  const results: BatchResult[] = committed.map(({ chunk, attempt }) => [
    chunk.index,
    attempt.epoch,
    attempt.commitment.hash
  ])
  const passed = passesFor(turn.state, job, worker, turn.now, committed[0]?.attempt.network)
  const rate = auditRate(passed, job.policy)
  const drawn = drawBatch(seed, jobId, results, rate)
  // a worker that knows its lots can choose what they draw: so as many are drawn again, by lots that are never shown
  // not made of the seed, which is in the receipt of a job that ended in the lost ledger
  const secretSeed = areLotsKnown === true ? String(turn.state.chance()) : ''
  const secret = areLotsKnown === true ? drawBatch(secretSeed, jobId, results, rate) : undefined
  const id = `${turn.state.incarnation}.${++turn.state.batchId}`
  for (const [place, found] of committed.entries()) {
    const { chunk, attempt } = found
    const { commitment } = attempt
    commitment.batch = { id, place }
    const drawnBy = secret?.has(place) === true ? secretSeed : drawn.has(place) ? seed : undefined
    if (drawnBy !== undefined)
      commitment.auditBy = isTrustedAudit(lotOf(drawnBy, idOf(found)), hashOf(attempt)) ? 'trusted' : 'any'
    attempt.reveal = { askedAt: turn.now, lost: 0 }
    turn.askReveal(worker, id, { ...idOf(found), commitment: commitment.hash }, { drawFollows: true })
    turn.saveChunk(job, chunk)
  }
  const draw = { results, drawn: [...drawn], passes: passed }
  job.batches.set(id, {
    id,
    worker,
    draw,
    members: new Map(results.map(([chunk, epoch]) => [chunk, epoch])),
    passed: 0,
    dirty: true,
    line: { host: hostOf((committed[0] as Member).attempt), place: turn.state.batchId, overtakenBy: 0 }
  })
  saveBatch(turn, job, id, { worker, draw })
  job.record.checks.batches++
}

function hashOf({ commitment }: Attempt): Uint8Array {
  return fromHex(commitment?.hash ?? '')
}

/**
 * Moves batches on. Once all results are shown, those that were drawn are run again by others.
 * @yields the members of a batch whose audits have passed: they all count now
 */
export function* passedBatches(turn: Turn, job: Job): Generator<readonly Member[]> {
  for (const batch of job.batches.values()) {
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
    const drawn = members.filter(({ attempt }) => attempt.commitment?.auditBy !== undefined)
    if (drawn.length === 0 && batch.passed > 0) {
      if (batch.heldSince === undefined && waitsInLine(turn, job, batch, members.length)) continue
      const since = (batch.heldSince ??= turn.now)
      const open = contradictedIn(turn, job)
      const names = [batch.worker, ...members.map(({ attempt }) => hostOf(attempt))]
      const began = Math.min(...names.map(name => open.get(name) ?? Infinity))
      // later audits are not waited for, as they have no end
      if (began > since) {
        yield members
        endBatch(turn, job, batch)
        continue
      }
      // each tick looks at the batch again; an audit has time for its run and its files, but may stay open for good
      if (turn.now < Math.min(since, began + filesDueMs(job)) + filesDueMs(job)) continue
      drawn.push(...drawAll(members))
    }
    if (drawn.length === 0) drawn.push(drawNext(job, members))
    for (const member of drawn) startAudit(turn, member)
  }
}

/** Results of a host that may count while an earlier audit of it in another job is open. */
const MOST_OVERTAKING = 20

/**
 * True while a batch that has passed waits for earlier audits of its host, in other jobs of this app and user.
 * Accomplices answer at once: of many short jobs, all whose audits fall on them would end before any lie is caught.
 */
function waitsInLine({ state, now }: Turn, job: Job, { line }: Batch, results: number): boolean {
  if (line === undefined || now - (line.passedAt ??= now) >= filesDueMs(job)) return false
  const earlier: NonNullable<Batch['line']>[] = []
  for (const other of state.openJobs) {
    if (other === job || other.appClass !== job.appClass || other.record.user !== job.record.user) continue
    for (const { line: its } of other.record.state === 'RUNNING' ? other.batches.values() : []) {
      if (its?.host !== line.host || its.place > line.place || its.passedAt !== undefined) continue
      if (its.overtakenBy + results > MOST_OVERTAKING) return true
      earlier.push(its)
    }
  }
  for (const its of earlier) its.overtakenBy += results
  return false
}

/** Each tick looks at the waiting batches of many jobs, and one look goes through the open chunks of them all. */
function contradictedIn({ state, contradicted }: Turn, job: Job): ReadonlyMap<string, number> {
  const key = `${job.record.user} ${job.appClass}`
  const since = contradicted.get(key) ?? contradictedSince(state, job)
  contradicted.set(key, since)
  return since
}

/**
 * By worker and by host: when the oldest run began that contradicts a result in one of its batches, in any job of this
 * app and user. A liar can put its catch off: it keeps files back, or the comparator or the coordinator busy. Lies
 * that count meanwhile would stay in jobs that end, and in all but the last results of a large one.
 */
function contradictedSince(state: CoordinatorState, { appClass, record }: Job): ReadonlyMap<string, number> {
  const since = new Map<string, number>()
  const jobs = [...state.openJobs].filter(job => job.appClass === appClass && job.record.user === record.user)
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

/** One that alone owes its files does not: it could keep them back, and have all results of others run twice. */
function contradicts(state: CoordinatorState, other: RevealedAttempt, audited: RevealedAttempt): boolean {
  return countedValue(other) !== countedValue(audited) && (owesFiles(state, audited) || !owesFiles(state, other))
}

/** Large files of an honest worker take a while: that is no news before this time. */
const QUIET_MS = 60_000
const HELD_UP = reason(
  'RESULT_UNAVAILABLE',
  'results wait until an audit of their host is decided, which needs its files or another run: ' +
    'after --task-timeout others run them again'
)

export function whyBatchesWait({ now }: Turn, job: Job): Reason | undefined {
  const hasWaited = ({ line, heldSince }: Batch): boolean => now - (line?.passedAt ?? heldSince ?? now) >= QUIET_MS
  return [...job.batches.values()].some(hasWaited) ? HELD_UP : undefined
}

/** What a file gets of a slow line at home that sends four at a time. */
const SLOW_BYTES_PER_MS = 100

/** For each worker a checked result whose files a result checker has waited for longer than they can take. */
export function withheldResults({ state, now }: Turn, job: Job): readonly Found[] {
  const withheld = new Map<string, Found>()
  for (const chunk of chunksAt(job, job.resultChecksDue.keys())) {
    const results = revealedAttempts(chunk)
    // the smallest result counts, as a liar says itself how large its files are
    const bytes = Math.min(...results.map(({ result }) => result.files?.reduce((sum, { size }) => sum + size, 0) ?? 0))
    const since = now - QUIET_MS - bytes / SLOW_BYTES_PER_MS
    if (readyForFilesSince(state, now) > since) continue
    for (const attempt of results)
      if (isAudited(attempt) && owesFiles(state, attempt, since)) withheld.set(attempt.worker, { job, chunk, attempt })
  }
  return [...withheld.values()]
}

/** True for a result in a batch, and for one that a proven worker has shown outside of any, beside a copy. */
function isAudited({ commitment, isCheck, ofNewcomer }: Attempt): boolean {
  return commitment?.batch !== undefined || (isCheck !== true && ofNewcomer !== true)
}

function drawAll(members: readonly Member[]): readonly Member[] {
  for (const { attempt } of members) if (attempt.commitment !== undefined) attempt.commitment.auditBy ??= 'any'
  return members
}

/** An audit is given up: it may be the one that would have found a lie, and each next one may take as long. */
export function auditWholeBatch(job: Job, { commitment }: Attempt): void {
  const batch = job.batches.get(commitment?.batch?.id ?? '')
  if (batch !== undefined && commitment?.auditBy !== undefined) drawAll(membersOf(job, batch.members))
}

/** Those drawn ended without a verdict: the member with the next number takes their place. */
function drawNext(job: Job, members: readonly Member[]): Member {
  const numberOf = (member: Member): number => drawnNumber(lotOf(job.record.seed, idOf(member)), hashOf(member.attempt))
  const [next] = [...members].sort((a, b) => numberOf(a) - numberOf(b)) as [Member]
  if (next.attempt.commitment !== undefined) next.attempt.commitment.auditBy = 'any'
  return next
}

function startAudit(turn: Turn, { job, chunk, attempt }: Member): void {
  if (chunk.audit !== undefined) return
  const isTrusted =
    attempt.commitment?.auditBy === 'trusted' && canRunReference(turn.state, job, chunkNumericClass(chunk))
  chunk.audit = isTrusted ? 'trusted' : 'any'
  job.record.checks.audits++
  if (!isTrusted) {
    chunk.quorum = 2
    requeue(turn, job, chunk)
  }
  turn.saveChunk(job, chunk)
}

/** A chunk with a result of a batch was decided. @param passed by an audit that agreed */
export function noteBatchMoved(job: Job, { commitment }: Attempt, passed: boolean): void {
  const batch = job.batches.get(commitment?.batch?.id ?? '')
  if (batch === undefined) return
  batch.dirty = true
  if (passed) batch.passed++
}

/** Results in batches that have not passed, which only this worker stands for. */
export function uncheckedResults(job: Job, worker: string): readonly Member[] {
  const members: Member[] = []
  for (const batch of job.batches.values()) {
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

/**
 * The coordinator itself runs one in a hundred results of trusted peers again: a machine that is trusted may break, or
 * be taken over. Where the coordinator cannot run the app it is trusted no more than they are, and there is no such
 * audit. Only for a result that is shown: else its worker could wait, see whether the chunk is decided without it,
 * and keep just those lies back.
 */
export function drawTrustedResult(turn: Turn, found: Found): void {
  const { job, chunk, attempt } = found
  if (
    !attempt.trusted ||
    attempt.commitment === undefined ||
    chunk.audit !== undefined ||
    !isAdaptive(job) ||
    !comparesBytes(job) ||
    !isVerifiable(job) ||
    !canRunReference(turn.state, job, chunkNumericClass(chunk)) ||
    !isAuditedThoughTrusted(lotOf(job.record.seed, idOf(found)), hashOf(attempt))
  )
    return
  attempt.commitment.auditBy = 'trusted'
  chunk.audit = 'trusted'
  job.record.checks.audits++
}

/** The draw is kept until the worker is told, and for the receipt of the job. */
function saveBatch(turn: Turn, job: Job, id: string, batch: StoredBatch): void {
  turn.write(BATCHES.put([job.record.id, id], batch))
}

/** A batch read back; undefined when its worker was told already. */
export function untoldBatch(id: string, { worker, draw, told }: StoredBatch): Batch | undefined {
  return told === true ? undefined : { id, worker, draw, members: new Map(), passed: 0, dirty: true }
}

/**
 * Finds the members of batches among the stored attempts. Audits that had passed are forgotten, so one more is made.
 */
export function restoreBatches(job: Job): void {
  for (const { index, attempts } of chunksAt(job, job.active)) {
    for (const attempt of attempts) {
      const id = attempt.commitment?.batch?.id
      if (id !== undefined && isUndecided(attempt)) job.batches.get(id)?.members.set(index, attempt.epoch)
    }
  }
}

function endBatch(turn: Turn, job: Job, batch: Batch): void {
  job.batches.delete(batch.id)
  tellDraw(turn, job, batch)
}

/** Shows the worker every lot of a decided batch: it can check that the results audited are those drawn. */
export function tellDraw(turn: Turn, job: Job, { id, worker, draw }: Batch): void {
  const { record } = job
  turn.send(worker, {
    draw: {
      jobId: record.id,
      merkleRoot: Uint8Array.from(merkleRoot(draw.results.map(([, , commitment]) => fromHex(commitment)))),
      lots: draw.results.map(([chunk, epoch]) => lotOf(record.seed, { jobId: record.id, chunk, epoch })),
      drawn: [...draw.drawn]
    }
  })
  saveBatch(turn, job, id, { worker, draw, told: true })
}
