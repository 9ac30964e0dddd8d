import { peerAccount } from '../../../ledger/accounts.ts'
import { removeBidder } from '../../../market/auction.ts'
import { type Reason, reason, type ReasonCode } from '../../../model/reasons.ts'
import { attemptIsLive, jobFinal } from '../../../model/states.ts'
import { countsOf } from '../../../util/counts.ts'
import { UNVERIFIABLE } from '../admission.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive, usesReputation } from '../policy.ts'
import { type Evidence, evidenceOf } from '../../../verification/evidence.ts'
import {
  hostName,
  isBanned,
  isStruckFor,
  passesOf,
  type WorkerReputation,
  withHostPenalty,
  withoutPasses,
  withStrike
} from '../../../verification/worker-reputation.ts'
import {
  type Attempt,
  attemptsIn,
  countedValue,
  hostOf,
  openAttempts,
  type RevealedAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { endAttempt, recallSuperseded, exclude, failChunk, requeue } from '../../scheduling/attempts.ts'
import { comparesBytes, comparesContent } from '../comparability.ts'
import { attestationOf, specHashOf } from '../../scheduling/task.ts'
import { accuserIn, isProven, isTrusted, reputationOf } from '../trust.ts'
import { type Chunk, chunksAt, type AttemptContext, type Job } from '../../job-state.ts'
import type { CoordinatorState, Incident } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { attemptsWanted, awardedWorkers, canBeTaken } from '../../scheduling/eligibility.ts'
import { leaseQuotaObstacle, chargeRejectedResult } from '../../scheduling/lease-quota.ts'
import { checksEachResult, hasOwnChecker, verdictAbout } from './checker-verdicts.ts'
import type { Blame } from './blame.ts'
import { doubtPaidResults } from './paid-results.ts'
import { reviewOnce, reviewResults, supportOf } from './unpaid-results.ts'
import { outvotes } from '../collusion/votes.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { invalidatePoolFacts } from '../../scheduling/pool-scans.ts'
import { differenceOf, machineNameOf } from './differences.ts'
import { noteDifference, noteKilledCommand, noteImplausibleResult } from './exclusions.ts'
import { tellRestrictions } from '../restrictions.ts'
import { type Excuse, EXCUSES, wasKilled } from './honest-differences.ts'
import { tallyOf } from '../tallies.ts'
import { isWarmRun } from '../warm-runs.ts'
import { recordClaim } from '../../billing/back-pay.ts'
import { isPlausibilityOnly } from '../../../model/checker-config.ts'
import { recordWarmClaim } from '../../billing/warm-claims.ts'

/** Rejects a result that differs from the accepted one, with evidence, and strikes its worker if at fault. */
export function rejectWrongResult(
  turn: Turn,
  found: AttemptContext<RevealedAttempt>,
  accepted: string,
  fault: Blame
): void {
  const wasCompared =
    !hasOwnChecker(found.job) && verdictAbout(found.job, found.chunk, found.attempt, accepted) !== undefined
  if (fault === 'leftover-state' || (fault === 'unclear' && isWarmRun(found.attempt))) recordWarmClaim(turn, found)
  else if (fault !== 'worker' && fault !== 'killed' && wasCompared) recordClaim(turn, found, accepted)
  if (fault === 'nondeterminism') return endAttempt(turn, found, 'RECALLED', UNVERIFIABLE)
  const excuse = EXCUSES.find(one => one === fault)
  // the list of its files goes with the attempt
  const isKilled = wasKilled(found.job, found.attempt)
  endWrongAttempt(turn, found, accepted, fault, excuse !== undefined)
  if (excuse !== undefined) limitExcusedResults(turn, found, excuse, isKilled)
}

/**
 * Rejects a result to which the app's checker said no. An honest machine can give an implausible one, or a wrong one in
 * a warm process.
 */
export function rejectByChecker(turn: Turn, found: AttemptContext<RevealedAttempt>): void {
  const { job, chunk, attempt } = found
  const text = `the app's checker finds its result ${short(attempt.result.value)}`
  if (isPlausibilityOnly(job.record.spec.app.manifest)) {
    exclude(chunk, attempt.worker)
    endAttempt(turn, found, 'REJECTED', reason('RESULT_CHECKER_REJECTED', `${text} implausible, which is no strike`))
    turn.warn(`${text} implausible`, { worker: attempt.worker, job: job.record.id, chunk: chunk.index })
    demoteWorker(turn, found)
    // a newcomer starts again too, or failing half of its checks would still prove it
    savePenalty(turn, withoutPasses(reputationOf(turn.state, attempt.worker), job.appClass, turn.now))
    noteImplausibleResult(turn, found)
  } else if (isWarmRun(attempt)) {
    const why = reason(
      'RESULT_CHECKER_REJECTED',
      `${text} wrong, which is no strike, since it came from a warm process`
    )
    exclude(chunk, attempt.worker)
    recordWarmClaim(turn, found)
    endAttempt(turn, found, 'REJECTED', why)
    demoteWorker(turn, found)
  } else rejectAndStrike(turn, found, 'WRONG_RESULT', `${text} wrong`)
  chargeHost(turn, found, 'no')
}

/** Without strikes, a host could waste any number of runs with fast results and new keys. */
function limitExcusedResults(turn: Turn, found: AttemptContext, excuse: Excuse, isKilled: boolean): void {
  const { job, chunk: decided, attempt } = found
  const { agreed, differed, failed, runsCold } = tallyOf(job, attempt.worker)
  // an honest machine pays this only once
  if (agreed + differed + failed === 0 && runsCold !== true) chargeHost(turn, found, 'no')
  // its further runs are cold, and so without this excuse
  if (excuse === 'leftover-state' && isWarmRun(attempt)) return
  const hasLeft = isKilled ? noteKilledCommand(turn, found) : noteDifference(turn, found, excuse)
  if (!hasLeft) return
  const others = chunksAt(job, job.active).filter(chunk => chunk !== decided)
  recallUndecided(turn, job, others, ({ worker }) => worker === attempt.worker, LEFT_JOB)
}

/** Workers know that this code is no fault of the coordinator. */
export const LEFT_JOB = reason('JOB_ENDED', 'the job takes no more results of this worker')

function endWrongAttempt(
  turn: Turn,
  found: AttemptContext<RevealedAttempt>,
  accepted: string,
  fault: Exclude<Blame, 'nondeterminism'>,
  isExcused: boolean
): void {
  // without a signed witness there is no evidence to give the worker
  if (fault === 'none' || ((fault === 'worker' || fault === 'unclear' || isExcused) && !hasWitness(found, accepted))) {
    recallSuperseded(turn, found)
    if (fault !== 'none') demoteWorker(turn, found)
    return
  }
  const difference = differenceOf(found, accepted)
  const text =
    `its result ${short(found.attempt.result.value)} differs from the accepted ${short(accepted)}` +
    (difference === undefined ? '' : ` (${difference})`)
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
  // otherwise an attacker that cannot be struck would make every chunk run five times
  if (fault === 'unclear' && !isAdaptive(found.job) && outvotes(turn.state, found.job, found.chunk, accepted, turn.now))
    chargeRejectedResult(turn, found.job, found.attempt, 'no')
  const [code, cause] = BLAMELESS[fault]
  const why = reason(code, `${text}; no worker is struck, because ${cause}`)
  endAttempt(turn, found, 'REJECTED', why, { evidence })
  demoteWorker(turn, found)
  // an allowlisted worker keeps its trust, but its unchecked results differ too
  if (isExcused && isAuthoritative(found.attempt)) doubtPaidResults(turn, found.job, found.attempt.worker)
  if (hasOwnChecker(found.job) && verdictAbout(found.job, found.chunk, found.attempt, accepted) === 'failed')
    chargeHost(turn, found, 'failed')
}

/**
 * Charges a rejected result to the host's lease allowance, and recalls its chunks if that is exhausted. With Sybil
 * keys and instant results it could take most chunks, each needing a serial check here.
 */
export function chargeHost(
  turn: Turn,
  { job, chunk: decided, attempt }: AttemptContext,
  verdict: 'no' | 'failed'
): void {
  if (chargeRejectedResult(turn, job, attempt, verdict)) return
  const { state, now } = turn
  const others = chunksAt(job, job.active).filter(chunk => chunk !== decided)
  savePenalty(turn, withoutPasses(reputationOf(state, attempt.worker), job.appClass, now))
  for (const worker of awardedWorkers(state, job))
    if (leaseQuotaObstacle(state, job, worker, now) !== undefined) job.live.awards.delete(worker.peer)
  // spare keys with accepted results: they may be honest neighbors
  const shouldRecall = (other: Attempt): boolean =>
    hostOf(other) === hostOf(attempt) && passesOf(reputationOf(state, other.worker), job.appClass, now) === 0
  // an attacker knows which results will be contradicted, and must not shed them without penalty
  const isChecked = (other: Attempt): boolean =>
    (other.result !== undefined || other.commitment?.batch !== undefined) && reliesOnReputation(turn, job, other)
  const checked = others.flatMap(openAttempts).filter(other => other.state !== 'VERIFIED' && isChecked(other))
  for (const other of new Map(checked.filter(shouldRecall).map(other => [other.worker, other])).values())
    demoteWorker(turn, { job, chunk: decided, attempt: other })
  recallUndecided(turn, job, others, shouldRecall, HOST_REFUSED[verdict])
}

const HOST_REFUSED = {
  no: reason('LEASES_EXPIRED', 'too many other results of its host were wrong'),
  failed: reason('RESULT_CHECKER_FAILED', "the app's result checker could not read another result of its host")
}

/**
 * Returns a proven worker to probation after a failed check without a strike, which an attacker can arrange by
 * withholding files or getting the app or comparator blamed. Results that rely on it are verified again, and correct
 * ones are paid.
 */
export function demoteWorker(turn: Turn, { job, chunk: audited, attempt }: AttemptContext): void {
  const { worker } = attempt
  if (!reliesOnReputation(turn, job, attempt)) return
  const { state, now } = turn
  const hosts = provenHostsOf(turn, job, worker)
  const reputation = reputationOf(state, worker)
  // other jobs need one review only: they have not relied on its reputation since
  const jobs = passesOf(reputation, job.appClass, now) === 0 ? [job] : jobsLike(state, job)
  savePenalty(turn, withoutPasses(reputation, job.appClass, now))
  for (const each of jobs) {
    penalizeHost(turn, each, { worker, hosts }, accuserIn(state, job), each === job ? audited.index : undefined)
    for (const chunk of chunksAt(each, [...each.unpaid, ...each.active]))
      reviewOnce(turn, each, chunk, supportOf(chunk, worker))
    doubtPaidResults(turn, each, worker)
  }
}

/**
 * Fails a chunk and demotes its outvoted workers. Otherwise accomplices could fail it to cancel an audit, and a retry
 * would keep the other wrong results.
 */
export function giveUpChunk(turn: Turn, job: Job, chunk: Chunk, code: ReasonCode, message: string): void {
  const results =
    chunk.state === 'ACTIVE' && (comparesBytes(job) || comparesContent(job)) ? revealedAttempts(chunk) : []
  const votes = countsOf(results.map(countedValue))
  const max = Math.max(...votes.values())
  for (const attempt of results)
    if (votes.get(countedValue(attempt)) !== max) demoteWorker(turn, { job, chunk, attempt })
  failChunk(turn, job, chunk, code, message)
}

/** The jobs of the same user and app, also those that have failed and may be retried. */
function jobsLike({ jobs }: CoordinatorState, { appClass, record }: Job): readonly Job[] {
  return [...jobs.values()].filter(
    job => job.appClass === appClass && job.record.user === record.user && usesReputation(job) && !jobFinal(job.record)
  )
}

/** True if the worker is proven, or was at lease time: an attacker can shed its passes in another job. */
export function reliesOnReputation({ state, now }: Turn, job: Job, attempt: Attempt): boolean {
  if (!usesReputation(job) || isAuthoritative(attempt)) return false
  const { worker, network, ofNewcomer, commitment } = attempt
  return ofNewcomer !== true || commitment?.batch !== undefined || isProven(state, job, worker, now, network)
}

/** Hosts where the worker has runs that rely on its reputation. Call before clearing its passes. */
function provenHostsOf(turn: Turn, job: Job, worker: string): ReadonlySet<string> {
  const own = chunksAt(job, job.active).flatMap(({ attempts }) => attempts.filter(attempt => attempt.worker === worker))
  return new Set(own.filter(attempt => reliesOnReputation(turn, job, attempt)).flatMap(({ network }) => network ?? []))
}

/**
 * Penalizes the host of a penalized proven key: reviews its other keys' results and slows their way back to proven.
 * Otherwise each key could cheat until some results pass, then stop.
 * @param penalizedAt the chunk currently being decided, if in this job
 */
function penalizeHost(
  turn: Turn,
  job: Job,
  { worker, hosts = [] }: { readonly worker: string; readonly hosts: Iterable<string> | undefined },
  accuser: string,
  penalizedAt: number | undefined
): void {
  for (const host of hosts) {
    savePenalty(turn, withHostPenalty(reputationOf(turn.state, hostName(host)), job.appClass, turn.now, accuser))
    for (const chunk of chunksAt(job, [...job.unpaid, ...job.active])) {
      const other = attemptsIn(chunk, 'VERIFIED').find(({ network }) => network === host)
      if (other === undefined || other.worker === worker || chunk.state !== 'VERIFIED' || chunk.index === penalizedAt)
        continue
      if (passesOf(reputationOf(turn.state, other.worker), job.appClass, turn.now) > 0)
        savePenalty(turn, withoutPasses(reputationOf(turn.state, other.worker), job.appClass, turn.now))
      reviewOnce(turn, job, chunk, other)
    }
    doubtPaidResults(turn, job, host)
  }
}

const MACHINE_DEPENDENT = "the app's results may depend on the machine"
const BLAMELESS = {
  app: ['WRONG_RESULT', MACHINE_DEPENDENT],
  'own-machine': ['WRONG_RESULT', MACHINE_DEPENDENT],
  'result-checker': ['RESULT_CHECKER_FAILED', "the app's result checker gave no answer about it"],
  killed: ['APP_FAILS_HERE', 'a signal or the timeout ended a command, which counts as a failed run'],
  'numeric-class': ['RESULTS_DIFFER', 'the two come from different kinds of machine'],
  'near-miss': ['RESULTS_DIFFER', 'honest machines differ like that'],
  'not-understood': ['RESULTS_DIFFER', 'the comparator cannot judge such files'],
  'leftover-state': ['RESULTS_DIFFER', 'earlier chunks in a warm process may have changed one of the two'],
  unclear: ['WRONG_RESULT', 'too few others vouch for the accepted one']
} as const

const MAX_LISTED_STRIKES = 8

export function rejectAndStrike(
  turn: Turn,
  found: AttemptContext,
  code: 'WRONG_RESULT' | 'BAD_REVEAL',
  text: string,
  evidence?: Evidence
): void {
  const { job, chunk, attempt } = found
  exclude(chunk, attempt.worker)
  job.record.strikes++
  const notice = {
    worker: attempt.worker,
    text: `${machineNameOf(turn.state, attempt.worker)} got a strike for chunk ${chunk.index}: ${text}`
  }
  const others = (job.record.struck ?? []).filter(({ worker }) => worker !== attempt.worker)
  job.record.struck = [...others, notice].slice(-MAX_LISTED_STRIKES)
  // a checker judges a single result, so there may be no witness
  const isCheckerVerdict = code === 'WRONG_RESULT' && checksEachResult(job) && evidence === undefined
  endAttempt(turn, found, 'REJECTED', reason(isCheckerVerdict ? 'RESULT_CHECKER_REJECTED' : code, text), { evidence })
  strike(turn, {
    at: turn.now,
    worker: attempt.worker,
    jobId: job.record.id,
    chunk: chunk.index,
    epoch: attempt.epoch,
    reason: reason(code, text),
    // differing results prove something to third parties only where bytes are compared
    ...(evidence === undefined || !comparesBytes(job) ? {} : { evidence })
  })
}

/** Strikes a worker and revokes results that rely on it alone. A second one can ban it. */
export function strike(turn: Turn, incident: Incident): void {
  const { worker, jobId, chunk, evidence } = incident
  const accuser = accuserFor(turn.state, incident)
  // by app: other keys of its host may have cheated in a job where this one has no run
  const hosts = new Map<string, ReadonlySet<string>>()
  for (const job of turn.state.unfinishedJobs)
    hosts.set(job.appClass, new Set([...(hosts.get(job.appClass) ?? []), ...provenHostsOf(turn, job, worker)]))
  const struck = withStrike(reputationOf(turn.state, worker), turn.now, accuser)
  // only an accuser's first strike clears all passes
  const reputation = withoutPasses(struck, turn.state.jobs.get(jobId)?.appClass ?? '', turn.now)
  savePenalty(turn, reputation)
  turn.saveIncident(incident)
  turn.warn(`worker struck: ${incident.reason.text}`, { worker, job: jobId, chunk, account: peerAccount(worker) })
  const isFirstAccusation = (reputation.struckBy?.times ?? 1) === 1
  for (const job of turn.state.unfinishedJobs) {
    if (
      (!isFirstAccusation && accuserIn(turn.state, job) !== accuser) ||
      isTrusted(turn.state, worker, turn.now, job.record.user)
    )
      continue
    distrustLeases(turn, job, worker)
    if (!usesReputation(job)) continue
    if (isStruckFor(reputation, turn.now, job.record.user))
      penalizeHost(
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
    if (
      isStruckFor(reputation, turn.now, job.record.user) &&
      (isFirstAccusation || accuserIn(turn.state, job) === accuser)
    )
      for (const name of [worker, ...(hosts.get(job.appClass) ?? [])]) doubtPaidResults(turn, job, name)
  recallWhereBanned(turn, reputation)
  tellRestrictions(turn, worker)
}

/**
 * The accuser of a strike; undefined for the coordinator itself. A member can cause any fault in their own job,
 * including a bad reveal.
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
      if (!isAuthoritative(attempt) || attempt.worker !== worker || attempt.state === 'VERIFIED') continue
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
    job.live.awards.delete(worker)
    if (job.live.round !== undefined) removeBidder(job.live.round, worker)
    invalidatePoolFacts(turn.state, job)
    const why = reason('BANNED', 'this worker is banned here for wrong results')
    recallUndecided(turn, job, chunksAt(job, [...job.active, ...job.late]), attempt => attempt.worker === worker, why)
  }
}

/** Recalls matching attempts that are running or undecided. */
export function recallUndecided(
  turn: Turn,
  job: Job,
  chunks: readonly Chunk[],
  shouldRecall: (attempt: Attempt) => boolean,
  why: Reason
): void {
  for (const chunk of chunks) {
    for (const attempt of chunk.attempts) {
      const isUndecided = attemptIsLive(attempt.state) || attempt.state === 'REVEALED'
      if (!shouldRecall(attempt) || !isUndecided) continue
      endAttempt(turn, { job, chunk, attempt }, 'RECALLED', why)
      if (chunk.disputed && isLeftToWorkers(turn.state, job, chunk)) chunk.disputed = false
      requeue(turn, job, chunk)
    }
  }
}

/**
 * True if another worker can replace a recalled result, saving a reference run. With fixed replicas, a fast attacker
 * reaches most chunks before detection.
 */
function isLeftToWorkers(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return !isAdaptive(job) && canRunReference(state, job) && attemptsWanted(chunk) > 0 && canBeTaken(state, job, chunk)
}

function short(hash: string): string {
  return hash.slice(0, 12)
}

/** Results with this value whose workers signed for it and for the same task. Own machines do not sign. */
function witnessesOf({ job, chunk, attempt }: AttemptContext, accepted: string): readonly RevealedAttempt[] {
  return attemptsIn(chunk, 'REVEALED', 'VERIFIED').filter(
    other =>
      other.result.value === accepted &&
      other.result.attestation !== '' &&
      specHashOf(job, chunk, other) === specHashOf(job, chunk, attempt)
  )
}

function hasWitness(found: AttemptContext, accepted: string): boolean {
  return found.attempt.own === true || checksEachResult(found.job) || witnessesOf(found, accepted).length > 0
}

/**
 * Publicly verifiable evidence for a rejection: a signed attestation of the accepted value, preferably the
 * coordinator's.
 */
function evidenceAgainst(turn: Turn, found: AttemptContext<RevealedAttempt>, accepted: string): Evidence | undefined {
  const { self } = turn.state
  const witnesses = witnessesOf(found, accepted)
  const witness = witnesses.find(({ worker }) => worker === self) ?? witnesses.find(isAuthoritative) ?? witnesses[0]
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

/** A penalized worker must stop counting as proven at once, not at the next scan. */
function savePenalty(turn: Turn, reputation: WorkerReputation): void {
  turn.saveReputation(reputation)
  invalidatePoolFacts(turn.state)
}
