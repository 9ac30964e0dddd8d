import { chargedFor, shareKeyFor } from './billing/accounts.ts'
import { announcedGpus, tasksOnGpus } from '../model/gpu.ts'
import { isLendable } from '../model/machine.ts'
import { stored } from '../kernel/stored.ts'
import { Limiter } from '../util/limits/limiter.ts'
import { priceTooHigh, ROUND_MS } from '../market/auction.ts'
import { fairShares } from '../market/fair-share.ts'
import { priceFor } from '../market/pricing.ts'
import { formatByc } from '../model/bytechip.ts'
import { LIMITS } from '../model/limits.ts'
import { OWNER_CODES, reason, type Reason } from '../model/reasons.ts'
import type { Announce, Lease, Message } from '../protocol/control.ts'
import { rememberAuction } from './auction-history.ts'
import { creditProblem, lendsExtraRun } from './billing/credit.ts'
import { unfairTo } from './verification/coordinator-fairness.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { offeredResources, needsOf, whyIneligible } from './eligibility.ts'
import { whyNoNewWork } from './owner/restrictions.ts'
import { labWeightOf } from './owner/weights.ts'
import { advertisedLevel, clampToPriceRules, ownPrice, priceRules } from './price-rules.ts'
import { type AwaitedPrice, type PriceResponse, priceRequestFor, priceScriptFailure } from './pricing.ts'
import type { CoordinatorView, WorkerState, WorkerTurn } from './state.ts'
import { turnIsFarOff } from './weighted-turns.ts'
import { holdsAssets } from './asset-room.ts'

/**
 * Responds to an announcement with a sealed bid or a reason for not bidding. Deferred if the price script must run.
 */
export function onAnnounce(turn: WorkerTurn, peer: string, announce: Announce): void {
  if (respondWithoutScript(turn, peer, announce)) return
  const awaited = { coordinator: peer, charged: chargedFor(turn.state, peer), announce, since: turn.now }
  if (turn.state.priceQueue.enqueue(awaited)) return priceQueuedJobs(turn)
  const why =
    'the price script has too many jobs of this coordinator, or of others on its host; the next round asks again'
  declineToBid(turn, peer, announce, reason('PRICE_SCRIPT_FAILED', why))
}

/** Responds if the price script is not needed. Returns whether it did. */
function respondWithoutScript(turn: WorkerTurn, peer: string, announce: Announce): boolean {
  const obstacle = whyIneligible(turn.state, peer, announce, turn.now)
  const price = ownPrice(turn.state, needsOf(announce), announce.workMs)
  if (obstacle !== undefined) declineToBid(turn, peer, announce, obstacle)
  else if (price !== undefined) bidAt(turn, peer, announce, price)
  return obstacle !== undefined || price !== undefined
}

/** Runs the price script for queued jobs, up to its concurrency limit. */
function priceQueuedJobs(turn: WorkerTurn): void {
  const { priceQueue } = turn.state
  for (let next = priceQueue.next(); next !== undefined; next = priceQueue.next()) requestPrice(turn, next)
}

function requestPrice(turn: WorkerTurn, awaited: AwaitedPrice): void {
  const { state } = turn
  const { coordinator, announce, since } = awaited
  const rules = priceRules(state)
  // recheck: conditions may have changed while queued
  if (respondWithoutScript(turn, coordinator, announce)) return
  // the round would end before the script returns
  if (turn.now - since > ROUND_MS - rules.scriptMs) {
    const why = 'the price script was busy with other jobs; the next round asks again'
    return declineToBid(turn, coordinator, announce, reason('PRICE_SCRIPT_FAILED', why))
  }
  turn.effect({
    kind: 'price',
    question: priceRequestFor(rules, state.priceQueue.markRunning(awaited), coordinator, announce)
  })
}

/** Handles the price script's result or failure. */
export function onPriced(turn: WorkerTurn, key: string, answer: PriceResponse): void {
  const awaited = turn.state.priceQueue.markDone(key)
  if (awaited === undefined) return
  bidAsPriced(turn, awaited, answer)
  priceQueuedJobs(turn)
}

function bidAsPriced(turn: WorkerTurn, { coordinator, announce }: AwaitedPrice, answer: PriceResponse): void {
  const { state } = turn
  if (answer.kind === 'failed') {
    const { own, publicReason } = priceScriptFailure(answer.why)
    state.priceError = { at: turn.now, reason: own }
    turn.warn(own.text, { job: announce.jobId, code: own.code })
    return declineToBid(turn, coordinator, announce, own, publicReason)
  }
  delete state.priceError
  if (answer.kind === 'no')
    return declineToBid(turn, coordinator, announce, reason('PRICE_REFUSED', `its owner says no: ${answer.why}`))
  // recheck: conditions may have changed while the script ran
  const obstacle = whyIneligible(state, coordinator, announce, turn.now)
  if (obstacle !== undefined) return declineToBid(turn, coordinator, announce, obstacle)
  bidAt(turn, coordinator, announce, clampToPriceRules(priceRules(state), answer.price, announce.workMs))
}

function bidAt(turn: WorkerTurn, peer: string, announce: Announce, price: bigint): void {
  const { state } = turn
  const { jobId, round, maxPrice, member } = announce
  const charged = chargedFor(state, peer)
  const share = shareKeyFor(state, peer)
  // apply the same credit check as the lease will: coordinators rely on bids to know who can verify a result
  const usual = priceFor(price, announce.workMs, Math.ceil(state.queue.runMs(share)))
  const why =
    price > maxPrice ? priceTooHigh(price, maxPrice) : (unfairTo(state, peer, turn.now) ?? turnIsFarOff(state, share))
  if (why !== undefined) return declineToBid(turn, peer, announce, why)
  const owed = creditProblem(turn, { coordinator: peer, charged, member }, usual > price ? usual : price)
  if (owed !== undefined && !lendsExtraRun(turn, peer, member)) return declineToBid(turn, peer, announce, owed)
  const gpus = state.machine.hardware.gpus.filter(isLendable)
  const slots = Math.min(slotsFor(turn, peer), tasksOnGpus(announcedGpus(needsOf(announce)), gpus))
  const bids = state.coordinators.get(peer)?.bids
  if (bids?.has(jobId) === false)
    turn.effect({ kind: 'expect-task', platform: needsOf(announce).platform, appHash: announce.appHash })
  bids?.set(jobId, { announce, price, slots, isExtra: owed !== undefined, at: turn.now })
  evictExcessBids(state)
  const bid = { jobId, round, price, slots, validForMs: BID_TTL_MS }
  if (owed === undefined)
    answer(turn, peer, announce, { bid: holdsAssets(state, peer, announce) ? { ...bid, hasAssets: true } : bid })
  else answer(turn, peer, announce, { noBid: { jobId, round, reason: owed, extraPrice: price } })
}

/** Enforces the global bid limit: evicts the oldest bid of the largest coordinator on the largest host. */
function evictExcessBids(state: WorkerState): void {
  const others = [...state.coordinators.values()].filter(({ peer }) => coordinatorPolicy(state, peer).enforcesQuotas)
  if (others.reduce((sum, { bids }) => sum + bids.size, 0) <= MAX_TOTAL_BIDS) return
  const counts = new Limiter<CoordinatorView>()
  for (const view of others) counts.hold(view, view.network ?? view.peer, view.bids.size)
  const [largest] = counts.evict(MAX_TOTAL_BIDS, 'largest')
  const [oldest = ''] = largest?.bids.keys() ?? []
  largest?.bids.delete(oldest)
}

/** @param publicReason sent to the coordinator when `why` has details for the owner only */
export function declineToBid(
  turn: WorkerTurn,
  peer: string,
  announce: Announce,
  why: Reason,
  publicReason = why
): void {
  const { jobId, round } = announce
  turn.state.coordinators.get(peer)?.bids.delete(jobId)
  answer(
    turn,
    peer,
    announce,
    { noBid: { jobId, round, reason: why } },
    { noBid: { jobId, round, reason: publicReason } }
  )
}

function answer(turn: WorkerTurn, peer: string, announce: Announce, kept: Message, sent = kept): void {
  rememberAuction(turn.state, peer, announce, kept, turn.now)
  turn.send(peer, sent)
}

/** A bid may be accepted for this long. */
const BID_TTL_MS = 60_000
/** Longer than the TTL: the coordinator counts from receipt, and may have another round open. */
const HONOURED_MS = 2 * BID_TTL_MS
/** Per connected coordinator, one per job. */
export const MAX_BIDS_PER_COORDINATOR = LIMITS.bidsPerCoordinator
/** Across all untrusted coordinators. A bid takes up to 3 KiB, and hundreds can be connected. */
const MAX_TOTAL_BIDS = LIMITS.bids
/** Further leases are declined. */
export const MAX_QUEUED_PER_SLOT = LIMITS.queuedLeasesPerSlot

/**
 * Caps a lease's rate relative to the bid. A coordinator mints its own money, so it could otherwise overpay to inflate
 * its credit limit.
 */
const MAX_OVERPAY_FACTOR = 4n

/**
 * Why a lease does not match this worker's bid, if so. Bids do not survive a disconnect or restart; the next round
 * renews them.
 * @param leased number of this job's leases already held
 */
export function bidProblem(
  state: WorkerState,
  coordinator: string,
  { attempt, price, mostMs }: Lease,
  leased: number,
  now: number
): Reason | undefined {
  const bid = state.coordinators.get(coordinator)?.bids.get(attempt?.jobId ?? '')
  if (bid === undefined || now - bid.at > HONOURED_MS)
    return reason('BUSY', 'this worker has no current bid for the job: it will bid in the next auction round')
  const minPrice = mostMs === undefined ? undefined : priceFor(bid.price, bid.announce.workMs, mostMs)
  if (minPrice === undefined || price < minPrice || price < bid.price) {
    const text =
      `the lease pays at most ${formatByc(price)} BYC for ${mostMs ?? 'any number of'} ms, ` +
      `the bid was ${formatByc(bid.price)} BYC for ${bid.announce.workMs} ms`
    return reason('NOT_AS_BID', text)
  }
  // a zero work estimate was priced as 1 ms
  if (
    price * BigInt(Math.max(1, Math.ceil(bid.announce.workMs))) >
    MAX_OVERPAY_FACTOR * bid.price * BigInt(mostMs ?? 1)
  )
    return reason('NOT_AS_BID', `the lease pays more than ${MAX_OVERPAY_FACTOR} times what was bid`)
  if (leased >= Math.max(1, bid.slots) * MAX_QUEUED_PER_SLOT)
    return reason('BUSY', `${leased} leases of the job are here already, and the bid was for ${bid.slots} at a time`)
  const obstacle = whyIneligible(state, coordinator, bid.announce, now)
  if (obstacle === undefined || OWNER_CODES.some(code => code === obstacle.code)) return obstacle
  // report BUSY: a temporary shortage here is not the chunk's fault
  return reason('BUSY', `conditions changed since the bid: ${obstacle.text}`)
}

/** Offers are renewed three times per TTL. */
export const OFFER_TTL_MS = 180_000
/** Minimum interval between offers that differ only in the coordinator's share. */
const SHARE_OFFER_MS = 1000

export const LAST_OFFER_SEQ = stored('last-offer-seq').value<number>()

/** Sends an offer. Its sequence number keeps a delayed offer from replacing a newer one. */
export function sendOffer(turn: WorkerTurn, peer: string): void {
  const { state } = turn
  const suspended = whyNoNewWork(state)
  const slotsTotal = slotsFor(turn, peer)
  const view = state.coordinators.get(peer)
  if (view !== undefined) view.offered = { slots: slotsTotal, at: turn.now }
  turn.write(LAST_OFFER_SEQ.put(++state.offerSeq))
  turn.send(peer, {
    offer: {
      ...offeredResources(state, peer),
      offerSeq: state.offerSeq,
      slotsTotal,
      priceLevel: advertisedLevel(state),
      validForMs: OFFER_TTL_MS,
      freeFor: freeForMs(state, turn.date),
      baseCredit: state.config.creditLimit,
      ...(state.offered.pinsCpus === true ? { pinsCpus: true } : {}),
      ...(suspended === undefined ? {} : { suspended })
    }
  })
}

export function sendOffers(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) if (view.admitted) sendOffer(turn, view.peer)
}

/** On each tick, sends an offer to coordinators whose slot share changed. */
export function offerChangedShares(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    if (!view.admitted || view.offered === undefined || turn.now - view.offered.at < SHARE_OFFER_MS) continue
    if (slotsFor(turn, view.peer) !== view.offered.slots) sendOffer(turn, view.peer)
  }
}

function slotsFor(turn: WorkerTurn, coordinator: string): number {
  const { state } = turn
  const slots = whyNoNewWork(state) === undefined ? Math.min(state.config.slots, state.owner.allowance.tasks) : 0
  return shareOf(turn, slots, coordinator)
}

/** A coordinator counts as having demand for this long after an announcement. */
const ANNOUNCED_MS = 5000

/** A coordinator's max-min fair share of the slots: its share by weight, plus whatever others leave unused. */
export function shareOf({ state, now, tally }: WorkerTurn, slots: number, coordinator: string): number {
  const demand = new Map<string, number>()
  const own = shareKeyFor(state, coordinator)
  for (const { peer, admitted, announcedAtMs } of state.coordinators.values()) {
    const count = tally.live(peer)
    const hasAnnounced = announcedAtMs !== undefined && now - announcedAtMs < ANNOUNCED_MS
    const key = shareKeyFor(state, peer)
    if (admitted && (count > 0 || key === own || hasAnnounced)) demand.set(key, (demand.get(key) ?? 0) + count)
  }
  if (slots === 0 || demand.size <= 1) return slots
  const weight = (key: string): number => labWeightOf(state, key)
  const weights = [...demand.keys()].reduce((sum, key) => sum + weight(key), 0)
  const due = (key: string): number => Math.ceil((slots * weight(key)) / weights)
  // assume unlimited demand if the share is saturated or nothing has started yet
  for (const [key, count] of demand) if (count >= due(key) || count === 0) demand.set(key, slots)
  return Math.max(due(own), fairShares(slots, demand, weight).get(own) ?? 0)
}

/** Time until the owner's schedule or the worker's lifetime ends all work here; 0 when neither does. */
export function freeForMs({ owner: { allowance }, config }: WorkerState, date: number): number {
  const until = config.ephemeral?.workUntil ?? allowance.scheduleChangesAt ?? Infinity
  return !allowance.takesWork || until === Infinity ? 0 : Math.max(1, until - date)
}
