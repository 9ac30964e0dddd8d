import { billingPolicy } from '../billing/policy.ts'
import type { Round } from '../../market/auction.ts'
import type { BidInvitation, Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { isLargePool } from './pool-scans.ts'

// A loaded pool may need longer than a round to answer. Asking everyone again would add load and outdate the bids in
// transit, so no round might ever succeed. Workers that run a job for free cannot gain by bidding late, so their
// invitations stay open. They get no other meanwhile, because a worker honours only its latest bid.

/** After this, the announcement or its answer counts as lost. */
const INVITATION_TTL_MS = 30_000

/** Call when a round closes. */
export function extendInvitations({ state }: Turn, job: Job, round: Round): void {
  if (!isLargePool(state)) return
  const invitation = { round: round.number, sentAt: job.askedAt, announcedMs: job.announcedMs }
  for (const peer of round.waiting)
    if (!billingPolicy(state, job, peer).usesEscrow) job.live.invitations.set(peer, invitation)
}

export function dropStaleInvitations(turn: Turn, job: Job): void {
  for (const [peer, invitation] of job.live.invitations)
    if (!isValid(turn, job, peer, invitation)) job.live.invitations.delete(peer)
}

/** Removes and returns a worker's invitation to a closed round, if it may still answer. */
export function takeInvitation(turn: Turn, job: Job, peer: string, round: number): BidInvitation | undefined {
  const invitation = job.live.invitations.get(peer)
  if (invitation?.round !== round) return undefined
  job.live.invitations.delete(peer)
  return isValid(turn, job, peer, invitation) ? invitation : undefined
}

function isValid({ state, now }: Turn, job: Job, peer: string, { sentAt }: BidInvitation): boolean {
  const isSameConnection = (state.workers.get(peer)?.connectedAt ?? Infinity) <= sentAt
  return isSameConnection && Math.abs(now - sentAt) < INVITATION_TTL_MS && !billingPolicy(state, job, peer).usesEscrow
}
