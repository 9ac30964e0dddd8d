import { peerAccount } from '../../ledger/accounts.ts'
import { BASE_CREDIT, coversOf, type PayerChannel } from '../../ledger/payment-channel.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'

// Every key ever paid keeps its last and its unacknowledged receipts in memory. An untrusted peer can rotate keys and
// a member can feed it unlimited chunks, so the keys of a host share a slowly refilling memory quota.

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
  state.receiptMemory.of(host, now).take(more, now)
}

const QUOTA_EXCEEDED = reason(
  'NO_ANSWER',
  'its host has too many receipts stored here: work resumes once they are acknowledged, or in a few days'
)

/** Why a worker is over quota, if it is. Keys with substantial earnings are necessarily few, and exempt. */
export function channelQuotaReason(state: CoordinatorState, worker: WorkerView, now: number): Reason | undefined {
  if (worker.network === undefined || !state.receiptMemory.isExceeded(worker.network, now)) return undefined
  return state.ledger.account(peerAccount(worker.peer)).creditsPosted < BASE_CREDIT ? QUOTA_EXCEEDED : undefined
}
