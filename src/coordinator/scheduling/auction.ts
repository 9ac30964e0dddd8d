import { priceCeiling, priceCeilingFor } from '../billing/prices.ts'
import {
  closeRound,
  openRound,
  type BidOutcome,
  REOPEN_MS,
  type Round,
  roundIsOver,
  type ScoreTerm,
  addBid,
  addRefusal
} from '../../market/auction.ts'
import { mismatches } from '../../market/pricing.ts'
import { formatByc } from '../../model/bytechip.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { reasonFromWire } from '../../protocol/codec.ts'
import type { Bid, NoBid, RoundResult } from '../../protocol/control.ts'
import { signDocument } from '../../protocol/signed-document.ts'
import { COALITION, independentAmong } from '../verification/collusion/hosts.ts'
import type { Award } from '../awards.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { wakeWorker } from '../workers.ts'
import { estimatedMs, hostDurations, valuePerMs, workMs } from './estimates.ts'
import { recordExclusionReason, truncatedWorkerReason } from './explanations.ts'
import { countHosts } from '../verification/collusion/missing-hosts.ts'
import { dropStaleInvitations, extendInvitations, takeInvitation } from './late-bids.ts'
import { costTerms, obstacles } from './placement.ts'
import { executionsWanted, isDormant, pendingChunks } from './work-left.ts'
import { invalidatePoolFacts, isLargePool, scanIntervalMs } from './pool-scans.ts'
import { assignGuests } from '../verification/collusion/guest-classes.ts'
import { descriptionLine } from '../../model/invitation.ts'
import { assetBytes, assetVersions } from '../../model/asset.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { assetsOf } from './task.ts'

/** Caps the validity that a bid declares. */
const MAX_BID_MS = 60_000

/** Closes the job's auction round when it is due, and opens another while chunks need workers. */
export function runAuction(turn: Turn, job: Job): void {
  if (job.live.round !== undefined && roundIsOver(job.live.round, turn.now)) endRound(turn, job)
  if (job.live.round !== undefined || turn.now < job.nextRoundAt) return
  if (isLargePool(turn.state)) job.nextRoundAt = turn.now + scanIntervalMs(turn.state)
  dropStaleAwards(turn, job)
  dropStaleInvitations(turn, job)
  const pending = pendingChunks(job)
  // a fully leased job may still need a speculative copy
  if ((pending === 0 && job.active.size === 0) || isDormant(job)) return
  const asked: string[] = []
  for (const worker of turn.state.workers.values()) {
    if (!worker.connected || job.live.awards.has(worker.peer)) continue
    const why = obstacles(turn.state, job, worker, turn.now)
    if (why.length > 0) exclude(turn, job, worker, why)
    else if (!job.live.invitations.has(worker.peer)) asked.push(worker.peer)
  }
  if (asked.length === 0) return
  assignGuests(turn, job)
  job.roundNumber++
  job.askedAt = turn.now
  job.announcedMs = timeToAnnounce(turn.state, job, asked)
  job.live.round = openRound(job.roundNumber, turn.now, asked)
  invalidatePoolFacts(turn.state, job)
  const whose = submitterFields(turn.state, job)
  for (const peer of asked) turn.send(peer, { announce: { ...announcement(turn.state, job, peer, pending), ...whose } })
}

/** Records why a worker is not asked. One that lacks hardware or a platform is told, once, for its owner to see. */
function exclude(turn: Turn, job: Job, { peer, offer }: WorkerView, reasons: readonly Reason[]): void {
  const [why] = reasons
  const isNews = why !== undefined && why.code !== job.live.explanations.get(peer)?.[0]?.code
  recordExclusionReason(turn.state, job, peer, reasons)
  if (!isNews || offer === undefined || why.code !== mismatches(job.needs, offer)[0]?.code) return
  turn.send(peer, { roundResult: { ...roundResultOf(job, { kind: 'won' }), outcome: 'excluded', reason: why } })
}

/** Identifies a member to workers by a signature prefix. A plain hash would allow guessing the name. */
function submitterFields({ config, signer }: CoordinatorState, { record: { user, spec } }: Job) {
  if (user !== config.user) return { member: signDocument('member', user, signer).slice(0, 16) }
  return spec.app.isMembersContainer === true ? { isMembersContainer: true } : {}
}

/**
 * If the price ceiling does not scale with duration, colluders must not control the announced duration: they would
 * sleep until honest workers are priced out.
 */
function timeToAnnounce(state: CoordinatorState, job: Job, asked: readonly string[]): number {
  if (priceCeiling(job) < job.record.maxPrice) return workMs(job)
  const workers = [...job.live.awards.keys(), ...asked].flatMap(peer => state.workers.get(peer) ?? [])
  const honestMs =
    hostDurations(job, workers).at(-1 - Math.floor(COALITION * independentAmong(workers))) ?? estimatedMs(job)
  return Math.min(workMs(job), Math.max(1, Math.ceil(honestMs)))
}

function announcement(state: CoordinatorState, job: Job, peer: string, pending: number) {
  const { record } = job
  const { variantArchs, ...needs } = job.needs
  const assets = assetsOf(record.spec.app, record.spec.images)
  const description = descriptionLine(record.spec.app.manifest.description)
  return {
    jobId: record.id,
    round: job.roundNumber,
    requirements: {
      ...needs,
      arch: variantArchs?.find(arch => arch === state.workers.get(peer)?.offer?.arch) ?? needs.arch,
      gpus: [...needs.gpus],
      programs: [...needs.programs],
      pythonModules: [...needs.pythonModules]
    },
    workMs: job.announcedMs,
    chunksPending: pending,
    trust: record.spec.config.trust,
    maxPrice: priceCeilingFor(state, job, peer),
    appHash: record.spec.app.hash,
    appName: record.spec.app.manifest.name,
    ...(assets && { assets: { bytes: assetBytes(assets), versions: assetVersions(assets).map(([, it]) => it) } }),
    ...(description === '' ? {} : { appDescription: description })
  }
}

function dropStaleAwards(turn: Turn, job: Job): void {
  for (const [peer, award] of job.live.awards) {
    const worker = turn.state.workers.get(peer)
    if (award.validUntil < turn.now || worker === undefined || obstacles(turn.state, job, worker, turn.now).length > 0)
      job.live.awards.delete(peer)
  }
}

/** Untrusted peers can rotate their keys. */
const MAX_ASSET_HOLDERS = 4096

export function onBid(turn: Turn, worker: string, bid: Bid): void {
  const job = turn.state.jobs.get(bid.jobId)
  if (job === undefined) return
  if (bid.hasAssets === true) (job.live.assetHolders ??= new BoundedMap(MAX_ASSET_HOLDERS)).set(worker, job.appClass)
  if (job.live.round?.number !== bid.round) return onLateBid(turn, job, worker, bid)
  addBid(job.live.round, cappedBid(turn, worker, bid), priceCeilingFor(turn.state, job, worker))
  explainRefusal(turn, job, worker)
}

function cappedBid({ state, now }: Turn, worker: string, bid: Bid): Omit<Award, 'estimatedMs'> {
  return {
    worker,
    price: bid.price,
    slots: Math.max(1, Math.min(bid.slots, state.workers.get(worker)?.offer?.slotsTotal ?? 1)),
    validUntil: now + Math.min(bid.validForMs, MAX_BID_MS)
  }
}

function onLateBid(turn: Turn, job: Job, peer: string, bid: Bid): void {
  const { state, now } = turn
  const invitation = takeInvitation(turn, job, peer, bid.round)
  const worker = state.workers.get(peer)
  if (
    invitation === undefined ||
    worker?.offer === undefined ||
    bid.price > priceCeilingFor(state, job, peer) ||
    obstacles(state, job, worker, now).length > 0
  ) {
    turn.send(peer, { roundResult: tooLate(job, bid.round) })
    return
  }
  grantAward(job, { ...cappedBid(turn, peer, bid), estimatedMs: invitation.announcedMs })
  const outcome: BidOutcome = { kind: pendingChunks(job) > 0 ? 'won' : 'unneeded' }
  job.live.outcomes.set(peer, outcome)
  turn.send(peer, { roundResult: { ...roundResultOf(job, outcome), round: bid.round } })
  wakeWorker(turn, worker)
}

function grantAward(job: Job, award: Award): void {
  job.live.awards.set(award.worker, award)
  job.live.extraAwards.delete(award.worker)
  job.live.explanations.delete(award.worker)
}

/** Records a refusal immediately: excluded workers count as hosts, and any bidder can delay the end of the round. */
function explainRefusal({ state }: Turn, job: Job, worker: string): void {
  const why = job.live.round?.refusals.get(worker)
  if (why === undefined) return
  recordExclusionReason(state, job, worker, [why])
  invalidatePoolFacts(state, job)
}

export function onNoBid(turn: Turn, worker: string, refusal: NoBid): void {
  const job = turn.state.jobs.get(refusal.jobId)
  if (job !== undefined && takeInvitation(turn, job, worker, refusal.round) !== undefined)
    recordExclusionReason(turn.state, job, worker, [reasonFromWire(refusal.reason)])
  if (job?.live.round?.number !== refusal.round || !job.live.round.waiting.has(worker)) return
  addRefusal(job.live.round, worker, truncatedWorkerReason(turn.state, worker, reasonFromWire(refusal.reason)))
  explainRefusal(turn, job, worker)
  const price = refusal.extraPrice
  if (price === undefined || price > priceCeilingFor(turn.state, job, worker)) job.live.extraAwards.delete(worker)
  else
    job.live.extraAwards.set(worker, {
      worker,
      price,
      estimatedMs: job.announcedMs,
      slots: 1,
      validUntil: turn.now + MAX_BID_MS
    })
}

function slotsBid(round: Round): number {
  let slots = 0
  for (const bid of round.bids.values()) slots += bid.slots
  return slots
}

function endRound(turn: Turn, job: Job): void {
  if (job.live.round === undefined) return
  // do not recreate state for workers that left during the round
  const isConnected = (worker: string): boolean => turn.state.workers.get(worker)?.connected === true
  const value = valuePerMs(job, job.live.awards.slots + slotsBid(job.live.round), turn.now)
  const { ranking, refusals, outcomes } = closeRound(
    job.live.round,
    bid => costTerms(turn, job, turn.state.workers.get(bid.worker), bid, value),
    executionsWanted(job)
  )
  for (const bid of ranking) {
    const { offer, rejection } = turn.state.workers.get(bid.worker) ?? {}
    if (rejection !== undefined) recordExclusionReason(turn.state, job, bid.worker, [rejection])
    // without an offer it has no numeric class, so it could join any chunk and move it to a class of accomplices
    if (offer === undefined) continue
    grantAward(job, { ...bid, estimatedMs: job.announcedMs })
  }
  for (const [worker, why] of refusals) if (isConnected(worker)) recordExclusionReason(turn.state, job, worker, [why])
  for (const [worker, outcome] of outcomes) {
    if (!isConnected(worker)) continue
    job.live.outcomes.set(worker, outcome)
    turn.send(worker, { roundResult: roundResultOf(job, outcome) })
  }
  // first round only, or workers that never respond would be awaited repeatedly
  const silent = job.roundNumber === 1 ? job.live.round.waiting : []
  extendInvitations(turn, job, job.live.round)
  delete job.live.round
  invalidatePoolFacts(turn.state, job)
  countHosts(turn, job, silent)
  job.nextRoundAt = turn.now + (ranking.length > 0 && refusals.size === 0 ? 0 : REOPEN_MS)
}

const LOSS_REASONS: Readonly<Record<ScoreTerm, string>> = {
  price: 'its price is higher',
  time: 'a chunk is expected to take longer here',
  failure: 'more attempts are expected to fail here',
  executions: 'its results need more verification runs'
}

/** The round result for a bidder, including the term on which it lost and by how much. */
export function roundResultOf(job: Job, outcome: BidOutcome): RoundResult {
  const base = { jobId: job.record.id, round: job.roundNumber, outcome: 'won', term: '', byUnits: 0n, byPerMille: 0 }
  switch (outcome.kind) {
    case 'won':
      return base
    case 'unneeded':
      return {
        ...base,
        outcome: 'unneeded',
        reason: reason(
          'NOT_NEEDED',
          'nothing of the job was left to run when the round closed; the bid stands by for late chunks'
        )
      }
    case 'too-dear': {
      const text =
        `its price is ${formatByc(outcome.byUnits)} BYC ` +
        `(${percent(outcome.byPerMille)}) above what the job pays for a chunk`
      return {
        ...base,
        outcome: 'lost',
        term: 'price',
        byUnits: outcome.byUnits,
        byPerMille: Math.min(outcome.byPerMille, MAX_PER_MILLE),
        reason: reason('PRICE_TOO_HIGH', text)
      }
    }
    case 'lost': {
      const { term, byUnits, byPerMille } = outcome.loss
      const text =
        `better bids cover what waits: ${LOSS_REASONS[term]} than with the last one needed, ` +
        `by ${formatByc(BigInt(byUnits))} BYC, of ${percent(byPerMille)} more expected cost in all; the bid stands by`
      return { ...base, outcome: 'lost', term, byUnits: BigInt(byUnits), byPerMille, reason: reason('OUTSCORED', text) }
    }
  }
}

/** Answers a bid for a round that is not open. */
function tooLate(job: Job, round: number): RoundResult {
  const why = reason('BID_LATE', 'the round had closed before the bid arrived; the next one asks again')
  return { ...roundResultOf(job, { kind: 'unneeded' }), round, reason: why }
}

/** Protocol limit. */
const MAX_PER_MILLE = 1_000_000

function percent(perMille: number): string {
  return `${perMille / 10} %`
}
