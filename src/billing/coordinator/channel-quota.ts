import { LIMITS } from '../../model/limits.ts'
import { peerAccount } from '../ledger/accounts.ts'
import { BASE_CREDIT, coversOf, type PayerChannel } from '../ledger/payment-channel.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { CoordinatorState, WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'

// Every key ever paid keeps its last and its unacknowledged receipts in memory. An untrusted peer can rotate keys and
// a member can feed it unlimited chunks, so the keys of a host share a slowly refilling memory quota.

/** Refill rate: about 8 MiB a day. */
const MS_PER_BYTE = 10
/** Approximate memory use per item. */
const BYTES = { key: 600, receipt: 1200, hold: 100 } as const

function bytesOfChannel(channel: PayerChannel | undefined): number {
  if (channel === undefined) return 0
  const { acked, unacked, owed } = channel
  const receipts = acked === undefined ? unacked : [acked.receipt, ...unacked]
  return BYTES.key + BYTES.receipt * receipts.length + BYTES.hold * (coversOf(receipts) + owed.length)
}

/** Charges a channel's change in size to its host. Call before replacing the stored channel. */
export function chargeChannelQuota({ state, now, hostsPaid }: Turn, channel: PayerChannel): void {
  const host = hostsPaid.get(channel.payee) ?? state.workers.get(channel.payee)?.network
  if (host === undefined) return
  const more = bytesOfChannel(channel) - bytesOfChannel(state.channels.get(channel.payee))
  state.channelsUntil.set(host, Math.max(now, state.channelsUntil.get(host) ?? 0) + more * MS_PER_BYTE)
}

const QUOTA_EXCEEDED = reason(
  'NO_ANSWER',
  'its host has too many receipts stored here: work resumes once they are acknowledged, or in a few days'
)

/** Why a worker is over quota, if it is. Keys with substantial earnings are necessarily few, and exempt. */
export function channelQuotaReason(state: CoordinatorState, worker: WorkerView, now: number): Reason | undefined {
  const until = worker.network === undefined ? 0 : (state.channelsUntil.get(worker.network) ?? 0)
  if (until - now <= LIMITS.receiptBytes * MS_PER_BYTE) return undefined
  return state.ledger.account(peerAccount(worker.peer)).creditsPosted < BASE_CREDIT ? QUOTA_EXCEEDED : undefined
}
