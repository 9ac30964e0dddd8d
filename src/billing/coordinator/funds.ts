import { executionsWanted } from '../../coordinator/scheduling/work-left.ts'
import { runsHere } from '../../verification/local-checks.ts'
import { type Account, available, balance, escrowAccount, MINT, peerAccount, userAccount } from '../ledger/accounts.ts'
import type { Transfer } from '../ledger/journal-entry.ts'
import { CHOSEN_KEY } from '../ledger/ledger.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { formatByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { workMs } from '../../coordinator/scheduling/estimates.ts'
import type { CoordinatorEvent } from '../../coordinator/events.ts'
import type { Job, JobRecord } from '../../coordinator/job-state.ts'
import type { CoordinatorState } from '../../coordinator/state.ts'
import { CONTRIBUTORS } from '../../coordinator/tables.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { checkLimit, countSpending, limitLeft, limitRemedy, limitText } from './monthly-limit.ts'
import { hasFreeWorkers } from './policy.ts'

// Each user has a purse: an account in the ledger, and what workers have earned here that the operator has linked to
// the user. A job takes money out of it when its chunks are leased: what the chunks left are estimated to cost, and
// more as it goes, within its budget. A job that waits takes nothing.

/** Units that may still be spent on a job: what it has taken and not used, and what it may take. */
export function fundsOf(turn: Turn, job: Job): bigint {
  return available(escrowOf(turn.state, job)) + takeable(turn, job)
}

function escrowOf({ ledger }: CoordinatorState, { record }: Job) {
  return ledger.account(escrowAccount(record.id))
}

/** The accounts that pay for a user's jobs, in this order. */
function purseAccounts({ ledger, contributors }: CoordinatorState, user: string): readonly Account[] {
  const workers = [...contributors].filter(([, owner]) => owner === user).map(([worker]) => peerAccount(worker))
  return [userAccount(user), ...workers].map(id => ledger.account(id))
}

/** Units that a user has for jobs. */
export function purseOf(state: CoordinatorState, user: string): bigint {
  return purseAccounts(state, user).reduce((sum, account) => sum + available(account), 0n)
}

function takeable(turn: Turn, job: Job): bigint {
  const { user } = job.record
  const left = budgetLeft(turn.state, job)
  const limits = [purseOf(turn.state, user), limitLeft(turn, user) ?? left]
  return limits.reduce((least, limit) => (limit < least ? limit : least), left)
}

/** The part of its budget that a job has neither spent nor taken. */
function budgetLeft(state: CoordinatorState, job: Job): bigint {
  const { budget, spent, ownWork } = job.record
  return budget - (spent - ownWork) - balance(escrowOf(state, job))
}

/** What is taken beyond the estimate, so that a job need not come back for every chunk that takes longer. */
const MARGIN_PERCENT = 125n

/** Takes money for a lease out of the purse, and with it what the rest of the job is estimated to cost. */
export function takeFunds(turn: Turn, job: Job, price: bigint): void {
  const { state } = turn
  const there = available(escrowOf(state, job))
  if (there >= price) return
  const most = takeable(turn, job)
  const rest = (price * BigInt(Math.max(1, executionsWanted(job))) * MARGIN_PERCENT) / 100n - there
  const missing = price - there
  const wanted = rest > missing ? rest : missing
  const amount = wanted < most ? wanted : most
  turn.book({ key: `funds:${job.record.id}:${state.ledger.head.seq}`, transfers: withdrawals(state, job, amount) })
  countSpending(turn, job.record.user, amount)
}

function withdrawals(state: CoordinatorState, { record }: Job, amount: bigint): readonly Transfer[] {
  const credit = escrowAccount(record.id)
  const transfers: Transfer[] = []
  let left = amount
  for (const account of purseAccounts(state, record.user)) {
    const part = available(account) < left ? available(account) : left
    if (part <= 0n) continue
    transfers.push({ kind: 'direct', debit: account.id, credit, amount: part, ref: { job: record.id, note: 'funds' } })
    left -= part
  }
  return transfers
}

/**
 * Refuses a job for which there is no money, now or soon. Own machines need no money.
 * @throws NS_E_FUNDS when the purse is empty or the user's month is spent, or there is less than the budget that the
 *   submitter named
 */
export function checkFunds(turn: Turn, job: Job): void {
  const { state } = turn
  const { record, needs } = job
  if (hasFreeWorkers(state, job) || runsHere(state, job)) return
  const there = purseOf(state, record.user)
  const chunk = chunkPrice(needs, workMs(job), 1000)
  const least = chunk < record.budget ? chunk : record.budget
  checkLimit(turn, record.user, record.spec.config.budget === undefined ? least : record.budget)
  if (there < least)
    throw new NightshiftError('NS_E_FUNDS', emptyPurse(state, record), { remedy: whatHelps(state, record) })
  if (record.spec.config.budget === undefined || there >= record.budget) return
  throw new NightshiftError(
    'NS_E_FUNDS',
    `the job may cost ${formatByc(record.budget)} BYC, ` +
      `and the purse has ${formatByc(there)} BYC${takenByJobs(state, record)}`,
    { remedy: `lower --budget, or ${whatHelps(state, record)}` }
  )
}

function whatHelps({ config }: CoordinatorState, { user }: JobRecord): string {
  return `fill the purse with "nightshift wallet topup AMOUNT${user === config.user ? '' : ` --user ${user}`}"`
}

function emptyPurse(state: CoordinatorState, record: JobRecord): string {
  return `the purse is empty: it has ${formatByc(purseOf(state, record.user))} BYC${takenByJobs(state, record)}`
}

function takenByJobs(state: CoordinatorState, { user }: JobRecord): string {
  const theirs = [...state.jobs.values()].filter(({ record }) => record.user === user)
  const taken = theirs.reduce((sum, job) => sum + balance(escrowOf(state, job)), 0n)
  return taken === 0n ? '' : `; jobs have taken ${formatByc(taken)} BYC, and give back what they do not use`
}

/** Why there is no money for the next chunk of a job. */
export function noFundsReason(turn: Turn, job: Job, price: bigint): Reason {
  const { state } = turn
  const { user } = job.record
  const left = available(escrowOf(state, job)) + budgetLeft(state, job)
  if (left < price) {
    return reason(
      'BUDGET_EXHAUSTED',
      `the next chunk costs ${formatByc(price)} BYC, and ${formatByc(left)} BYC are left of the job's budget: ` +
        'submit again with a higher --budget'
    )
  }
  if ((limitLeft(turn, user) ?? price) < price)
    return reason(
      'MONTHLY_LIMIT',
      `${limitText(turn, user)}; the next chunk costs ${formatByc(price)} BYC: ${limitRemedy(user)}`
    )
  return reason(
    'PURSE_EMPTY',
    `${emptyPurse(state, job.record)}; the next chunk costs ${formatByc(price)} BYC: ${whatHelps(state, job.record)}`
  )
}

/** The operator puts new money into a user's purse. Jobs that lack it go on by themselves. */
export function topUp(
  turn: Turn,
  { user, amount, key, note = 'top-up' }: Extract<CoordinatorEvent, { kind: 'top-up' }>
): void {
  if (amount <= 0n) throw new NightshiftError('NS_E_USAGE', 'only more than nothing can be added')
  const { ledger } = turn.state
  turn.book({
    // the number of an entry may be somebody's key
    key: key === undefined ? `top-up-after:${ledger.head.seq}` : CHOSEN_KEY + key,
    transfers: [{ kind: 'direct', debit: MINT, credit: userAccount(user), amount, ref: { note } }]
  })
}

/** What a worker earns here pays for the jobs of this user from now on; without a user, for none. */
export function linkWorker(turn: Turn, worker: string, user?: string): void {
  const { contributors } = turn.state
  if (user === undefined) contributors.delete(worker)
  else contributors.set(worker, user)
  turn.write(user === undefined ? CONTRIBUTORS.delete(worker) : CONTRIBUTORS.put(worker, user))
}
