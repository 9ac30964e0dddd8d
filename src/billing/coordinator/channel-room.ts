import { LIMITS } from '../../model/limits.ts'
import { peerAccount } from '../ledger/accounts.ts'
import { BASE_CREDIT, coversOf, type PayerChannel } from '../ledger/payment-channel.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { CoordinatorState, WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'

// Each key that was ever paid stays in memory, with its last receipt and all that it has not acknowledged. A stranger
// can take a new key for every few results, and a member can give it any number of chunks. So the keys of a host share
// some room, which comes back slowly.

/** The time in which a byte of it comes back, milliseconds: about 8 MiB a day. */
const MS_PER_BYTE = 10
/** What a key, a receipt, and a result in it take, roughly. */
const BYTES = { key: 600, receipt: 1200, hold: 100 } as const

function bytesOfChannel(channel: PayerChannel | undefined): number {
  if (channel === undefined) return 0
  const { acked, unacked, owed } = channel
  const receipts = acked === undefined ? unacked : [acked.receipt, ...unacked]
  return BYTES.key + BYTES.receipt * receipts.length + BYTES.hold * (coversOf(receipts) + owed.length)
}

/** To be called before a channel takes the place of the one there is: what it takes more, or less, is its host's. */
export function countChannel({ state, now, hostsPaid }: Turn, channel: PayerChannel): void {
  const host = hostsPaid.get(channel.payee) ?? state.workers.get(channel.payee)?.network
  if (host === undefined) return
  const more = bytesOfChannel(channel) - bytesOfChannel(state.channels.get(channel.payee))
  state.channelsUntil.set(host, Math.max(now, state.channelsUntil.get(host) ?? 0) + more * MS_PER_BYTE)
}

const NO_ROOM = reason(
  'NO_ANSWER',
  'keys of its host have left too many receipts here: it gets work again when they acknowledge these, or in some days'
)

/** Why a worker gets no work for now. Keys that have earned much cannot be many, and do not wait for the others. */
export function noRoomForChannel(state: CoordinatorState, worker: WorkerView, now: number): Reason | undefined {
  const until = worker.network === undefined ? 0 : (state.channelsUntil.get(worker.network) ?? 0)
  if (until - now <= LIMITS.receiptBytes * MS_PER_BYTE) return undefined
  return state.ledger.account(peerAccount(worker.peer)).creditsPosted < BASE_CREDIT ? NO_ROOM : undefined
}
