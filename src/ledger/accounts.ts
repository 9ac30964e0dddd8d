import { createSha256, sha256Hex } from '#crypto'
import { NightshiftError } from '../model/errors.ts'
import type { AttemptId } from '../model/task.ts'

/**
 * An account of the double-entry ledger. Every transfer debits one account and
 * credits another. Pending sums belong to open holds.
 */
export interface Account {
  readonly id: string
  readonly debitsPending: bigint
  readonly debitsPosted: bigint
  readonly creditsPending: bigint
  readonly creditsPosted: bigint
}

/** The source of all money, and so the only account that may go negative. */
export const MINT = 'mint'

export const userAccount = (user: string): string => `user:${user}`
export const escrowAccount = (jobId: string): string => `escrow:${jobId}`
export const peerAccount = (peerId: string): string => `peer:${peerId}`

export function emptyAccount(id: string): Account {
  return { id, debitsPending: 0n, debitsPosted: 0n, creditsPending: 0n, creditsPosted: 0n }
}

/** Posted balance, ignoring open holds. */
export function balance(account: Account): bigint {
  return account.creditsPosted - account.debitsPosted
}

/** Balance available for new transfers. */
export function available(account: Account): bigint {
  return balance(account) - account.debitsPending
}

export function isUnused({ debitsPending, debitsPosted, creditsPending, creditsPosted }: Account): boolean {
  return debitsPending === 0n && debitsPosted === 0n && creditsPending === 0n && creditsPosted === 0n
}

export function addAmount(account: Account, field: Exclude<keyof Account, 'id'>, amount: bigint): Account {
  return { ...account, [field]: account[field] + amount }
}

export function encodeAccount({ debitsPending, debitsPosted, creditsPending, creditsPosted }: Account): string {
  return `["${debitsPending}","${debitsPosted}","${creditsPending}","${creditsPosted}"]`
}

export function decodeAccount(id: string, text: string): Account {
  const [debitsPending, debitsPosted, creditsPending, creditsPosted] = (
    JSON.parse(text) as [string, string, string, string]
  ).map(BigInt) as [bigint, bigint, bigint, bigint]
  return { id, debitsPending, debitsPosted, creditsPending, creditsPosted }
}

/** Money reserved for a payment. A hold is open until it is posted or voided. */
export interface Hold {
  readonly id: string
  readonly debit: string
  readonly credit: string
  readonly amount: bigint
}

/** Derived from the attempt, so that it can be paid only once. */
export function holdIdOf(attempt: AttemptId): string {
  return createSha256()
    .update(`nightshift/hold/1\0${attempt.jobId}\0${attempt.chunk}\0${attempt.epoch}`)
    .digest('hex')
    .slice(0, 32)
}

/**
 * Hold ID for an own worker's aggregated work on a job.
 * @param seq the preceding ledger entry
 */
export function sumIdOf(jobId: string, worker: string, seq: number): string {
  return sha256Hex(`nightshift/sum/1\0${jobId}\0${worker}\0${seq}`).slice(0, 32)
}

/** Accounts and open holds at one moment. */
export interface LedgerBalances {
  readonly accounts: ReadonlyMap<string, Account>
  readonly holds: ReadonlyMap<string, Hold>
}

export interface LedgerTotals {
  readonly debits: bigint
  readonly credits: bigint
  /** all money that the mint has issued */
  readonly issued: bigint
}

/**
 * Checks the balances to the unit: debits equal credits (posted and pending), no
 * account but the mint is negative, and the pending sums are those of the holds.
 * @throws NS_E_LEDGER naming the first invariant that does not hold
 */
export function checkBalances(accounts: Iterable<Account>, holds: Iterable<Hold>): LedgerTotals {
  let debits = 0n
  let credits = 0n
  let debitsPending = 0n
  let creditsPending = 0n
  let issued = 0n
  for (const account of accounts) {
    debits += account.debitsPosted
    credits += account.creditsPosted
    debitsPending += account.debitsPending
    creditsPending += account.creditsPending
    if (account.id === MINT) issued = account.debitsPosted - account.creditsPosted
    else if (available(account) < 0n) fail(`account ${account.id} is negative: ${available(account)} units`)
    if (account.debitsPending < 0n || account.creditsPending < 0n)
      fail(`account ${account.id} has a negative pending sum`)
  }
  let held = 0n
  for (const hold of holds) held += hold.amount
  if (debits !== credits) fail(`posted debits ${debits} differ from posted credits ${credits}`)
  if (debitsPending !== creditsPending)
    fail(`pending debits ${debitsPending} differ from pending credits ${creditsPending}`)
  if (debitsPending !== held) fail(`pending debits ${debitsPending} differ from open holds ${held}`)
  return { debits, credits, issued }
}

function fail(what: string): never {
  throw new NightshiftError('NS_E_LEDGER', `the ledger does not balance: ${what}`, {
    remedy: 'stop the node and keep its data directory: this is a defect'
  })
}
