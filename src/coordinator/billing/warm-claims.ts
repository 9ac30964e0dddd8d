// A warm result that differs may be honest work of an app that keeps state, or a forgery. Unless a replay tells which,
// the coordinator keeps a claim. It pays those that turn out right, all once the app is proved to keep state, and
// otherwise a share that a forger must earn with right results.
import { attemptKey } from '../../model/task.ts'
import type { RevealedAttempt } from '../attempt.ts'
import { type AttemptContext, idOf, type Job } from '../job-state.ts'
import type { BackPayClaim, CoordinatorState } from '../state.ts'
import type { Turn } from '../turn.ts'
import { tallyOf } from '../verification/tallies.ts'
import { claimFor, payClaim, saveClaim } from './back-pay.ts'
import { fundsOf } from './funds.ts'

/** A host is believed about one result for this many accepted ones, rounded up. */
const ACCEPTED_PER_CLAIM = 4
/** Any peer can cause claims. */
const MAX_CLAIMS = { inAll: 4096, perHost: 256 } as const

/** Call before the attempt ends. */
export function recordWarmClaim(turn: Turn, found: AttemptContext<RevealedAttempt>): void {
  const claim = { ...claimFor(turn, found), isWarm: true } as const
  const others = warmClaims(turn.state)
  const ofHost = others.filter(({ host }) => host === claim.host)
  if (claim.pay > 0n && others.length < MAX_CLAIMS.inAll && ofHost.length < MAX_CLAIMS.perHost) saveClaim(turn, claim)
}

/** Call after the claims' attempts have ended, and when the job has proved state or accepted a claimant's result. */
export function payWarmClaims(turn: Turn, job: Job): void {
  const isProved = job.record.leftoverState?.isProved === true
  for (const claim of warmClaims(turn.state)) {
    if (claim.attempt.jobId !== job.record.id || fundsOf(turn, job) < claim.pay) continue
    if (isProved || takeAllowance(job, claim)) payClaim(turn, job, claim)
  }
}

/** The result has turned out equal to the cold one. */
export function payRightResult(turn: Turn, found: AttemptContext): void {
  const claim = turn.state.claims.get(attemptKey(idOf(found)))
  if (claim !== undefined && fundsOf(turn, found.job) >= claim.pay) payClaim(turn, found.job, claim)
}

function warmClaims({ claims }: CoordinatorState): readonly BackPayClaim[] {
  return [...claims.values()].filter(({ isWarm }) => isWarm === true)
}

/** Counted by host, or each new key would gain from the rounding. */
function takeAllowance(job: Job, { host, worker }: BackPayClaim): boolean {
  job.live.warmClaimants ??= new Map()
  const claimant = job.live.warmClaimants.getOrInsert(host, { workers: new Set(), paid: 0 })
  claimant.workers.add(worker)
  const accepted = [...claimant.workers].reduce((sum, key) => sum + tallyOf(job, key).accepted, 0)
  if (claimant.paid >= accepted / ACCEPTED_PER_CLAIM) return false
  claimant.paid++
  return true
}
