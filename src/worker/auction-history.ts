import { SCORE_TERMS } from '../market/auction.ts'
import { formatByc } from '../model/bytechip.ts'
import { reasonFromWire } from '../protocol/codec.ts'
import type { Announce, Message, RoundResult } from '../protocol/control.ts'
import type { AuctionView, WorkerState } from './state.ts'
import { descriptionLine } from '../model/invitation.ts'

/** Records an announcement and the response, one entry per job. */
export function rememberAuction(
  { auctions }: WorkerState,
  coordinator: string,
  { jobId, appName, appDescription, round, chunksPending, workMs, maxPrice }: Announce,
  { bid, noBid }: Message,
  now: number
): void {
  const key = `${coordinator}/${jobId}`
  auctions.set(key, {
    coordinator,
    job: jobId,
    app: appName,
    ...(appDescription === undefined ? {} : { description: descriptionLine(appDescription) }),
    round,
    at: now,
    times: (auctions.get(key)?.times ?? 0) + 1,
    asked: { chunks: chunksPending, workMs, maxPrice: formatByc(maxPrice) },
    state: bid === undefined ? 'no-bid' : 'bid',
    ...(bid === undefined ? {} : { bid: { price: formatByc(bid.price), slots: bid.slots } }),
    ...(noBid === undefined ? {} : { reason: reasonFromWire(noBid.reason) })
  })
}

const OUTCOMES = ['won', 'lost', 'unneeded'] as const

/** Records a job for which this worker was not asked, because it does not meet the requirements. */
export function onExclusion({ auctions }: WorkerState, coordinator: string, result: RoundResult, now: number): void {
  const key = `${coordinator}/${result.jobId}`
  if (auctions.has(key)) return
  auctions.set(key, {
    coordinator,
    job: result.jobId,
    app: '',
    round: result.round,
    at: now,
    times: 0,
    asked: { chunks: 0, workMs: 0, maxPrice: '0' },
    state: 'no-bid',
    reason: reasonFromWire(result.reason)
  })
}

/** Records a bid's outcome. Ignores rounds in which this worker did not bid. */
export function onRoundResult(
  { auctions }: WorkerState,
  coordinator: string,
  { jobId, round, outcome, term, byUnits, byPerMille, reason: why }: RoundResult
): void {
  const key = `${coordinator}/${jobId}`
  const known = auctions.get(key)
  const state = OUTCOMES.find(one => one === outcome)
  if (known?.bid === undefined || known.round !== round || state === undefined) return
  // allowlist the term: reports print it verbatim
  const isTerm = SCORE_TERMS.some(one => one === term)
  auctions.set(key, {
    ...known,
    state,
    ...(why === undefined ? {} : { reason: reasonFromWire(why) }),
    ...(isTerm ? { lostOn: { term, by: formatByc(byUnits), perMille: byPerMille } } : {})
  })
}

/** The last auctions, newest first. */
export function viewAuctions({ auctions }: WorkerState): readonly AuctionView[] {
  return [...auctions.values()].reverse()
}
