import { SCORE_TERMS } from '../market/auction.ts'
import { formatByc } from '../model/bytechip.ts'
import type { Reason } from '../model/reasons.ts'
import { reasonFromWire } from '../protocol/codec.ts'
import type { Announce, Message, RoundResult } from '../protocol/control.ts'
import type { WorkerState } from './state.ts'

/** The last round of a job's auction that this worker was asked in. Amounts are ByteChips in decimal text. */
export interface AuctionView {
  readonly coordinator: string
  readonly job: string
  readonly app: string
  readonly round: number
  /** when it was last asked, milliseconds */
  readonly at: number
  /** rounds of the job in which it was asked */
  readonly times: number
  readonly asked: { readonly chunks: number; readonly workMs: number; readonly maxPrice: string }
  /** `bid`: the coordinator has not said what came of the bid */
  readonly state: 'bid' | 'no-bid' | 'won' | 'lost' | 'unneeded'
  readonly bid?: { readonly price: string; readonly slots: number }
  /** why it did not bid, lost or was not needed */
  readonly reason?: Reason
  /** `term`: price, time, failure or executions */
  readonly lostOn?: { readonly term: string; readonly by: string; readonly perMille: number }
}

/** Remembers an announcement and its answer, one record for each job. */
export function rememberAuction(
  { auctions }: WorkerState,
  coordinator: string,
  { jobId, appName, round, chunksPending, workMs, maxPrice }: Announce,
  { bid, noBid }: Message,
  now: number
): void {
  const key = `${coordinator}/${jobId}`
  auctions.set(key, {
    coordinator,
    job: jobId,
    app: appName,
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

/** Remembers what came of a bid. A result of a round without a bid is ignored. */
export function onRoundResult(
  { auctions }: WorkerState,
  coordinator: string,
  { jobId, round, outcome, term, byUnits, byPerMille, reason: why }: RoundResult
): void {
  const key = `${coordinator}/${jobId}`
  const known = auctions.get(key)
  const state = OUTCOMES.find(one => one === outcome)
  if (known?.bid === undefined || known.round !== round || state === undefined) return
  // reports print it between their own words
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
