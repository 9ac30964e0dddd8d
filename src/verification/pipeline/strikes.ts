import { peerAccount } from '../../billing/ledger/accounts.ts'
import { withoutWorker } from '../../market/auction.ts'
import { type Reason, reason, type ReasonCode } from '../../model/reasons.ts'
import { attemptIsLive, jobFinal } from '../../model/states.ts'
import { countsOf } from '../../util/counts.ts'
import { UNVERIFIABLE } from '../admission.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive } from '../policy.ts'
import { type Evidence, evidenceOf } from '../rules/evidence.ts'
import {
  hostName,
  isBanned,
  isStruckFor,
  passesOf,
  type WorkerReputation,
  withCatch,
  withoutPasses,
  withStrike
} from '../rules/worker-reputation.ts'
import {
  type Attempt,
  attemptsIn,
  countedValue,
  hostOf,
  openAttempts,
  type RevealedAttempt,
  revealedAttempts
} from '../../coordinator/attempt.ts'
import { endAttempt, endUnneeded, exclude, failChunk, requeue } from '../../coordinator/scheduling/attempts.ts'
import { comparesBytes } from '../comparability.ts'
import { attestationOf } from '../../coordinator/scheduling/task.ts'
import { accuserIn, isProven, isTrusted, reputationOf } from '../trust.ts'
import { type Chunk, chunksAt, type Found, type Job } from '../../coordinator/job-state.ts'
import type { CoordinatorState, Incident } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { attemptsWanted, awardedWorkers, canBeTaken } from '../../coordinator/scheduling/eligibility.ts'
import { noLeaseLeft, payForRefused } from '../../coordinator/scheduling/leases-in-vain.ts'
import { checksEachResult, verdictAbout } from './checker-verdicts.ts'
import type { Blame } from './decide.ts'
import { doubtPaidResults } from './paid-results.ts'
import { reviewOnce, reviewResults, supportOf } from './second-looks.ts'
import { outvotes } from '../collusion/votes.ts'

/**
 * Ends an attempt whose result differs from the accepted one. Its worker is shown why, and struck if it is to blame.
 */
export function rejectWrongResult(turn: Turn, found: Found<RevealedAttempt>, accepted: string, fault: Blame): void {
  if (fault === 'nondeterminism') return endAttempt(turn, found, 'RECALLED', UNVERIFIABLE)
  // without another worker's signature nothing would show the worker that it was wrong
  if (fault === 'none' || ((fault === 'worker' || fault === 'unclear') && !hasWitness(found, accepted))) {
    endUnneeded(turn, found)
    if (fault !== 'none') doubtWorker(turn, found)
    return
  }
  const text = `its result ${short(found.attempt.result.value)} differs from the accepted ${short(accepted)}`
  const evidence = evidenceAgainst(turn, found, accepted)
  if (fault === 'worker') {
    rejectAndStrike(turn, found, 'WRONG_RESULT', text, evidence)
    chargeHost(turn, found, 'no')
    return
  }
  if (fault === 'own-machine') {
    const { checks } = found.job.record
    checks.ownDiffered = (checks.ownDiffered ?? 0) + 1
    turn.warn(`${text}: ${MACHINE_DEPENDENT}, or this machine of yours is faulty`, {
      worker: found.attempt.worker,
      job: found.job.record.id,
      chunk: found.chunk.index
    })
  }
  // else a liar that no strike stops would have each chunk of the job run five times
  if (fault === 'unclear' && !isAdaptive(found.job) && outvotes(turn.state, found.job, found.chunk, accepted, turn.now))
    payForRefused(turn, found.job, found.attempt, 'no')
  const code = fault === 'result-checker' ? 'RESULT_CHECKER_FAILED' : 'WRONG_RESULT'
  const why = reason(code, `${text}; no worker is struck, because ${BLAMELESS[fault]}`)
  endAttempt(turn, found, 'REJECTED', why, { evidence })
  doubtWorker(turn, found)
  if (verdictAbout(found.job, found.chunk, found.attempt, accepted) === 'failed') chargeHost(turn, found, 'failed')
}

/**
 * Takes its chunks from a host that cannot pay for a result that was refused. One that answers at once can have most
 * chunks of a job, under many keys, and each would be checked or run here, one after the other.
 */
export function chargeHost(turn: Turn, { job, chunk: decided, attempt }: Found, verdict: 'no' | 'failed'): void {
  if (payForRefused(turn, job, attempt, verdict)) return
  const { state, now } = turn
  const others = chunksAt(job, job.active).filter(chunk => chunk !== decided)
  turn.saveReputation(withoutPasses(reputationOf(state, attempt.worker), job.appClass))
  for (const worker of awardedWorkers(state, job))
    if (noLeaseLeft(state, job, worker, now) !== undefined) job.awards.delete(worker.peer)
  // keys that had results accepted answer for themselves: they may be honest neighbours
  const isMeant = (other: Attempt): boolean =>
    hostOf(other) === hostOf(attempt) && passesOf(reputationOf(state, other.worker), job.appClass, now) === 0
  // a liar can tell which of its results will be contradicted, and must not be rid of these for nothing
  const isChecked = (other: Attempt): boolean =>
    (other.result !== undefined || other.commitment?.batch !== undefined) && restsOnRecord(turn, job, other)
  const checked = others.flatMap(openAttempts).filter(other => other.state !== 'VERIFIED' && isChecked(other))
  for (const other of new Map(checked.filter(isMeant).map(other => [other.worker, other])).values())
    doubtWorker(turn, { job, chunk: decided, attempt: other })
  recallUndecided(turn, job, others, isMeant, HOST_REFUSED[verdict])
}

const HOST_REFUSED = {
  no: reason('LEASES_EXPIRED', 'too many other results of its host were wrong'),
  failed: reason('RESULT_CHECKER_FAILED', "the app's result checker could not read another result of its host")
}

/**
 * A result of a proven worker did not pass its check, and it gets no strike. A liar can see to that: it keeps its files
 * back, or has the app or the comparator blamed. So the worker has to prove itself again, and others check the
 * results that rest on it. It is paid for those that are right.
 */
export function doubtWorker(turn: Turn, { job, chunk: audited, attempt }: Found): void {
  const { worker } = attempt
  if (!restsOnRecord(turn, job, attempt)) return
  const { state, now } = turn
  const hosts = provenHostsOf(turn, job, worker)
  const reputation = reputationOf(state, worker)
  // once is enough for other jobs: they have accepted nothing on its record since
  const jobs = passesOf(reputation, job.appClass, now) === 0 ? [job] : jobsLike(state, job)
  turn.saveReputation(withoutPasses(reputation, job.appClass))
  for (const each of jobs) {
    doubtHost(turn, each, { worker, hosts }, accuserIn(state, job), each === job ? audited.index : undefined)
    for (const chunk of chunksAt(each, [...each.unpaid, ...each.active]))
      reviewOnce(turn, each, chunk, supportOf(chunk, worker))
    doubtPaidResults(turn, each, worker)
  }
}

/**
 * Fails a chunk, and doubts those who are outvoted there. Else accomplices that make it fail would rid a liar of its
 * audit, and a retry of the job would keep its other lies.
 */
export function giveUpChunk(turn: Turn, job: Job, chunk: Chunk, code: ReasonCode, message: string): void {
  const results = chunk.state === 'ACTIVE' && comparesBytes(job) ? revealedAttempts(chunk) : []
  const votes = countsOf(results.map(countedValue))
  const most = Math.max(...votes.values())
  for (const attempt of results)
    if (votes.get(countedValue(attempt)) !== most) doubtWorker(turn, { job, chunk, attempt })
  failChunk(turn, job, chunk, code, message)
}

/** The jobs of the same user and app, also those that have failed and may be retried. */
function jobsLike({ jobs }: CoordinatorState, { appClass, record }: Job): readonly Job[] {
  return [...jobs.values()].filter(
    job =>
      job.appClass === appClass && job.record.user === record.user && isAdaptive(job) && !jobFinal(job.record.state)
  )
}

/** True for a run of a worker that is proven, or was when it got it: a liar can be rid of its passes in another job. */
export function restsOnRecord({ state, now }: Turn, job: Job, attempt: Attempt): boolean {
  if (!isAdaptive(job) || attempt.trusted) return false
  const { worker, network, ofNewcomer, commitment } = attempt
  return ofNewcomer !== true || commitment?.batch !== undefined || isProven(state, job, worker, now, network)
}

/** The hosts at which a worker has such runs. To be asked before it loses its passes. */
function provenHostsOf(turn: Turn, job: Job, worker: string): ReadonlySet<string> {
  const own = chunksAt(job, job.active).flatMap(({ attempts }) => attempts.filter(attempt => attempt.worker === worker))
  return new Set(own.filter(attempt => restsOnRecord(turn, job, attempt)).flatMap(({ network }) => network ?? []))
}

/**
 * Has the results checked that rest on other keys of a host, one of whose keys was caught while it was proven.
 * Else each key would lie until it got some results through, alone or with an accomplice, and then stop.
 * All keys of the host have to prove themselves again, and slowly.
 * @param caughtAt the chunk that is in the middle of its decision, if it is of this job
 */
function doubtHost(
  turn: Turn,
  job: Job,
  { worker, hosts = [] }: { readonly worker: string; readonly hosts: Iterable<string> | undefined },
  accuser: string,
  caughtAt: number | undefined
): void {
  for (const host of hosts) {
    turn.saveReputation(withCatch(reputationOf(turn.state, hostName(host)), job.appClass, turn.now, accuser))
    for (const chunk of chunksAt(job, [...job.unpaid, ...job.active])) {
      const other = attemptsIn(chunk, 'VERIFIED').find(({ network }) => network === host)
      if (other === undefined || other.worker === worker || chunk.state !== 'VERIFIED' || chunk.index === caughtAt)
        continue
      if (passesOf(reputationOf(turn.state, other.worker), job.appClass, turn.now) > 0)
        turn.saveReputation(withoutPasses(reputationOf(turn.state, other.worker), job.appClass))
      reviewOnce(turn, job, chunk, other)
    }
    doubtPaidResults(turn, job, host)
  }
}

const MACHINE_DEPENDENT = "the app's results may depend on the machine"
const BLAMELESS = {
  app: MACHINE_DEPENDENT,
  'own-machine': MACHINE_DEPENDENT,
  'result-checker': "the app's result checker gave no answer about it",
  unclear: 'too few others vouch for the accepted one'
}

export function rejectAndStrike(
  turn: Turn,
  found: Found,
  code: 'WRONG_RESULT' | 'BAD_REVEAL',
  text: string,
  evidence?: Evidence
): void {
  const { job, chunk, attempt } = found
  exclude(chunk, attempt.worker)
  job.record.strikes++
  // a checker looks at one result alone: there may be none beside it to show the worker
  const isCheckersWord = code === 'WRONG_RESULT' && checksEachResult(job) && evidence === undefined
  endAttempt(turn, found, 'REJECTED', reason(isCheckersWord ? 'RESULT_CHECKER_REJECTED' : code, text), { evidence })
  strike(turn, {
    at: turn.now,
    worker: attempt.worker,
    jobId: job.record.id,
    chunk: chunk.index,
    epoch: attempt.epoch,
    reason: reason(code, text),
    // only where equal bytes are right do two results that differ prove anything to others
    ...(evidence === undefined || !comparesBytes(job) ? {} : { evidence })
  })
}

/** A worker was wrong: results that only it stands for count no more, and the second time it is banned. */
export function strike(turn: Turn, incident: Incident): void {
  const { worker, jobId, chunk, evidence } = incident
  const accuser = accuserFor(turn.state, incident)
  // by app, as other keys of its host may have lied in a job in which it has no run
  const hosts = new Map<string, ReadonlySet<string>>()
  for (const job of turn.state.openJobs)
    hosts.set(job.appClass, new Set([...(hosts.get(job.appClass) ?? []), ...provenHostsOf(turn, job, worker)]))
  const reputation = withStrike(reputationOf(turn.state, worker), turn.now, accuser)
  turn.saveReputation(reputation)
  turn.saveIncident(incident)
  turn.warn(`worker struck: ${incident.reason.text}`, { worker, job: jobId, chunk, account: peerAccount(worker) })
  const isNews = (reputation.struckBy?.times ?? 1) === 1
  for (const job of turn.state.openJobs) {
    if ((!isNews && accuserIn(turn.state, job) !== accuser) || isTrusted(turn.state, worker, turn.now, job.record.user))
      continue
    distrustLeases(turn, job, worker)
    if (!isAdaptive(job)) continue
    if (isStruckFor(reputation, turn.now, job.record.user))
      doubtHost(
        turn,
        job,
        { worker, hosts: hosts.get(job.appClass) },
        accuser ?? accuserIn(turn.state, job),
        job.record.id === jobId ? chunk : undefined
      )
    reviewResults(turn, job, worker, evidence)
  }
  // a job that has failed may be retried
  for (const job of turn.state.jobs.values())
    if (isStruckFor(reputation, turn.now, job.record.user) && (isNews || accuserIn(turn.state, job) === accuser))
      for (const name of [worker, ...(hosts.get(job.appClass) ?? [])]) doubtPaidResults(turn, job, name)
  recallWhereBanned(turn, reputation)
}

/**
 * On whose word a worker is struck; undefined: on that of the coordinator itself. Whatever goes wrong in the job of a
 * member may be the doing of that member, also a result that is not shown as it should be.
 */
function accuserFor(state: CoordinatorState, { jobId, reason: { code } }: Incident): string | undefined {
  const job = state.jobs.get(jobId)
  if (job === undefined || (code !== 'WRONG_RESULT' && job.record.user === state.config.user)) return undefined
  return accuserIn(state, job)
}

/** Chunks the worker was leased while it was trusted need others to agree from now on. */
function distrustLeases(turn: Turn, job: Job, worker: string): void {
  for (const chunk of chunksAt(job, [...job.active, ...job.late])) {
    for (const attempt of openAttempts(chunk)) {
      if (!attempt.trusted || attempt.worker !== worker || attempt.state === 'VERIFIED') continue
      attempt.trusted = false
      if (isAdaptive(job)) chunk.quorum = Math.max(2, chunk.quorum)
      requeue(turn, job, chunk)
    }
  }
}

/** Where a worker is banned, its open results no longer count, and it keeps no lease. */
function recallWhereBanned(turn: Turn, reputation: WorkerReputation): void {
  const worker = reputation.peer
  for (const job of turn.state.jobs.values()) {
    if (!isBanned(reputation, turn.now, accuserIn(turn.state, job))) continue
    job.awards.delete(worker)
    if (job.round !== undefined) job.round = withoutWorker(job.round, worker)
    const why = reason('BANNED', 'this worker is banned here for wrong results')
    recallUndecided(turn, job, chunksAt(job, [...job.active, ...job.late]), attempt => attempt.worker === worker, why)
  }
}

/** Ends attempts that run, or whose result does not count yet. */
export function recallUndecided(
  turn: Turn,
  job: Job,
  chunks: readonly Chunk[],
  isMeant: (attempt: Attempt) => boolean,
  why: Reason
): void {
  for (const chunk of chunks) {
    for (const attempt of chunk.attempts) {
      const isUndecided = attemptIsLive(attempt.state) || attempt.state === 'REVEALED'
      if (!isMeant(attempt) || !isUndecided) continue
      endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
      if (chunk.disputed && isLeftToWorkers(turn.state, job, chunk)) chunk.disputed = false
      requeue(turn, job, chunk)
    }
  }
}

/**
 * True where another worker takes the place of a result that was recalled, and the coordinator need not. Without
 * reputation a quick liar gets to most chunks before it is caught.
 */
function isLeftToWorkers(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return !isAdaptive(job) && canRunReference(state, job) && attemptsWanted(chunk) > 0 && canBeTaken(state, job, chunk)
}

function short(hash: string): string {
  return hash.slice(0, 12)
}

/** Results with this value whose workers signed for it. Own machines do not. */
function witnessesOf({ chunk }: Found, accepted: string): readonly RevealedAttempt[] {
  return attemptsIn(chunk, 'REVEALED', 'VERIFIED').filter(
    ({ result }) => result.value === accepted && result.attestation !== ''
  )
}

function hasWitness(found: Found, accepted: string): boolean {
  return found.attempt.own === true || checksEachResult(found.job) || witnessesOf(found, accepted).length > 0
}

/**
 * Shows a worker, and anybody else, that its result was rejected for a reason: a worker that found the accepted value
 * signed for it, or better the coordinator itself.
 */
function evidenceAgainst(turn: Turn, found: Found<RevealedAttempt>, accepted: string): Evidence | undefined {
  const { self } = turn.state
  const witnesses = witnessesOf(found, accepted)
  const witness =
    witnesses.find(({ worker }) => worker === self) ?? witnesses.find(({ trusted }) => trusted) ?? witnesses[0]
  if (witness === undefined || found.attempt.result.attestation === '') return undefined
  const attested = (attempt: RevealedAttempt) =>
    attestationOf(self, { ...found, attempt }, { value: attempt.result.value, exitCode: 0 })
  return evidenceOf(
    attested(found.attempt),
    found.attempt.result.attestation,
    attested(witness),
    witness.result.attestation
  )
}
