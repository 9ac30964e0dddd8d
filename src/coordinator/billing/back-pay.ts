import { available, escrowAccount, peerAccount } from '../../ledger/accounts.ts'
import { payFor } from '../../market/pricing.ts'
import type { FileRef } from '../../model/files.ts'
import type { JobSettings } from '../../model/job.ts'
import { jobEnded, jobFinal } from '../../model/states.ts'
import { attemptKey } from '../../model/task.ts'
import { GIB } from '../../model/units.ts'
import { agreedFiles, holdersOf, hostOf, type RevealedAttempt } from '../attempt.ts'
import type { ClaimChecked } from '../events.ts'
import { type AttemptContext, idOf, type Job } from '../job-state.ts'
import type { BackPayClaim, CoordinatorState } from '../state.ts'
import { BACK_PAY } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { addDonation } from './donations.ts'
import { fundEscrow, fundsOf, refundJob } from './funds.ts'
import { billingOf } from './policy.ts'
import { donatedMs } from './settlement.ts'
import { termsOf } from './terms.ts'

// An honest machine that differs alone looks like a forger, so its result is rejected. The coordinator keeps a claim,
// with the files of both results. If the job's owner later accepts a rule under which they agree, the run is paid. The
// job's output and receipt do not change.

/** Counts from the end of the claim's job. */
const CLAIM_MS = 30 * 24 * 3600_000
/** Any peer can cause claims, and they keep files on the disk. */
const MAX_CLAIMS = { inAll: 256, perHost: 32, bytes: GIB, filesEach: 256 } as const

/** Call before the attempt ends, and only if the comparator has seen both results, so that their files are here. */
export function recordClaim(turn: Turn, found: AttemptContext<RevealedAttempt>, acceptedValue: string): void {
  const { job, chunk, attempt } = found
  const { files } = attempt.result
  const accepted = agreedFiles(holdersOf(chunk, acceptedValue))
  // a direct job keeps no results here
  if (files === undefined || accepted === undefined || job.record.direct !== undefined) return
  const claim = { ...claimFor(turn, found), files, accepted }
  if (claim.pay > 0n && fitsQuota(turn.state, claim)) saveClaim(turn, claim)
}

/** A claim without files. Its pay is 0 for a run that costs nothing. */
export function claimFor({ now }: Turn, found: AttemptContext<RevealedAttempt>): BackPayClaim {
  const { job, attempt } = found
  const { worker, holdId } = attempt
  const ms = donatedMs(job, attempt)
  const pay = billingOf(attempt).usesEscrow ? payFor(termsOf(attempt), ms) : 0n
  return { attempt: idOf(found), worker, host: hostOf(attempt), holdId, pay, ms, at: now, files: [], accepted: [] }
}

function fitsQuota(state: CoordinatorState, claim: BackPayClaim): boolean {
  const all = [...comparableClaims(state), claim]
  const bytes = all.flatMap(filesOfClaim).reduce((sum, { size }) => sum + size, 0)
  return (
    all.length <= MAX_CLAIMS.inAll &&
    all.filter(({ host }) => host === claim.host).length <= MAX_CLAIMS.perHost &&
    bytes <= MAX_CLAIMS.bytes &&
    filesOfClaim(claim).length <= MAX_CLAIMS.filesEach
  )
}

export function filesOfClaim({ files, accepted }: BackPayClaim): readonly FileRef[] {
  return [...files, ...accepted]
}

function comparableClaims({ claims }: CoordinatorState): readonly BackPayClaim[] {
  return [...claims.values()].filter(({ isWarm }) => isWarm !== true)
}

export function saveClaim(turn: Turn, claim: BackPayClaim): void {
  turn.state.claims.set(attemptKey(claim.attempt), claim)
  turn.write(BACK_PAY.put(attemptKey(claim.attempt), claim))
}

function remove(turn: Turn, { attempt }: BackPayClaim): void {
  turn.state.claims.delete(attemptKey(attempt))
  turn.write(BACK_PAY.delete(attemptKey(attempt)))
}

export function claimsOf(state: CoordinatorState, { record }: Job): readonly BackPayClaim[] {
  return comparableClaims(state).filter(({ attempt }) => attempt.jobId === record.id)
}

/**
 * Has claims checked under a job's rules: its own, and those of the user's other jobs of this program.
 * @param settings further rules, for a job that can no longer change
 */
export function reviewClaims(turn: Turn, { record }: Job, settings?: JobSettings): void {
  const { name, description } = record.spec.app.manifest
  for (const claim of comparableClaims(turn.state)) {
    const other = turn.state.jobs.get(claim.attempt.jobId)?.record
    const manifest = other?.spec.app.manifest
    // all jobs of `map` have one name, and their command as the description
    if (other?.user !== record.user || manifest?.name !== name || manifest.description !== description) continue
    saveClaim(turn, { ...claim, rules: { jobId: record.id, ...(settings === undefined ? {} : { settings }) } })
  }
}

/** On each tick, drops old claims and starts the next check. */
export function advanceClaims(turn: Turn): void {
  const { state } = turn
  for (const claim of state.claims.values()) {
    const record = state.jobs.get(claim.attempt.jobId)?.record
    const hasExpired = record?.endedAt !== undefined && turn.ageOf(record.endedAt) >= CLAIM_MS
    if (record === undefined || hasExpired || (claim.isWarm === true && jobFinal(record))) remove(turn, claim)
  }
  if (state.checkedClaim !== undefined) return
  state.checkedClaim = state.claims.values().find(({ rules }) => rules !== undefined)
  if (state.checkedClaim !== undefined) turn.effect({ kind: 'check-claim', claim: state.checkedClaim })
}

export function onClaimChecked(turn: Turn, { agrees, text }: ClaimChecked): void {
  const { state } = turn
  const checked = state.checkedClaim
  state.checkedClaim = undefined
  const claim = checked && state.claims.get(attemptKey(checked.attempt))
  const job = state.jobs.get(claim?.attempt.jobId ?? '')
  if (claim === undefined || job === undefined) return
  if (agrees && fundsOf(turn, job) >= claim.pay) return payClaim(turn, job, claim)
  const why = agrees ? "the job's budget or the account does not cover it" : text
  if (why !== undefined) turn.warn(`a rejected result was not paid: ${why}`, { ...claim.attempt, worker: claim.worker })
  // otherwise newer rules have come meanwhile
  if (claim === checked) saveClaim(turn, { ...claim, rules: undefined })
}

export function payClaim(turn: Turn, job: Job, claim: BackPayClaim): void {
  const { attempt, worker, holdId, pay: amount } = claim
  const escrow = escrowAccount(attempt.jobId)
  const ref = { job: attempt.jobId, chunk: attempt.chunk, epoch: attempt.epoch, note: 'back pay' }
  fundEscrow(turn, job, amount, 1)
  const hold = { kind: 'hold', holdId, debit: escrow, credit: peerAccount(worker), amount, ref } as const
  turn.book({ key: `claim:${attemptKey(attempt)}`, transfers: [hold] })
  turn.book({ key: `back-pay:${attemptKey(attempt)}`, transfers: [{ kind: 'post', holdId, ref }] })
  job.record.backPay = (job.record.backPay ?? 0n) + amount
  if (jobEnded(job.record.state)) refundJob(turn, job, available(turn.state.ledger.account(escrow)))
  turn.receiptsDue.add(worker)
  addDonation(turn, worker, claim.ms)
  remove(turn, claim)
  turn.saveJob(job)
}
