import { executionsWanted } from '../scheduling/work-left.ts'
import { runsHere } from '../verification/local-checks.ts'
import {
  type Account,
  available,
  balance,
  escrowAccount,
  MINT,
  peerAccount,
  userAccount
} from '../../ledger/accounts.ts'
import type { Transfer } from '../../ledger/journal-entry.ts'
import { CLIENT_KEY_PREFIX } from '../../ledger/ledger.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { formatByc, isEnough, UNITS_PER_BYC } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type Advice, type Reason, reason } from '../../model/reasons.ts'
import { workMs } from '../scheduling/estimates.ts'
import type { CoordinatorEvent } from '../events.ts'
import type { Job, JobRecord } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { CONTRIBUTORS } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { checkLimit, countSpending, limitLeft, limitRemedy, limitText, spendingOf, spentIn } from './monthly-limit.ts'
import { hasFreeWorkers } from './policy.ts'
import { suggestedAmount } from '../remedies.ts'

// A user's funds are their ledger account plus the earnings of workers linked to them. A job moves funds into escrow
// only when chunks are leased: the estimated remaining cost, then more as needed, within its budget.

/** Units the job can still spend: unused escrow plus what it may withdraw. */
export function fundsOf(turn: Turn, job: Job): bigint {
  return available(escrowOf(turn.state, job)) + withdrawable(turn, job)
}

function escrowOf({ ledger }: CoordinatorState, { record }: Job) {
  return ledger.account(escrowAccount(record.id))
}

/** The accounts that fund a user's jobs, in withdrawal order. */
function fundingAccounts({ ledger, contributors }: CoordinatorState, user: string): readonly Account[] {
  const workers = [...contributors].filter(([, owner]) => owner === user).map(([worker]) => peerAccount(worker))
  return [userAccount(user), ...workers].map(id => ledger.account(id))
}

function isToppedUp({ config }: CoordinatorState, user: string): boolean {
  return config.autoTopup === true && user === config.user
}

/** Over 100,000 years of one core, and still within what the wire format can carry. */
const NO_BUDGET = 1_000_000_000n * UNITS_PER_BYC

/** The budget of a job that names none. */
export function defaultBudgetOf(state: CoordinatorState, user: string): bigint {
  return isToppedUp(state, user) ? NO_BUDGET : state.config.defaultBudget
}

export function userFunds(state: CoordinatorState, user: string): bigint {
  return fundingAccounts(state, user).reduce((sum, account) => sum + available(account), 0n)
}

/** Units that the job may still move into escrow. */
export function withdrawable(turn: Turn, job: Job): bigint {
  const { user } = job.record
  const left = budgetLeft(turn.state, job)
  const inAccount = isToppedUp(turn.state, user) ? left : userFunds(turn.state, user)
  const limits = [inAccount, limitLeft(turn, user) ?? left]
  return limits.reduce((min, limit) => (limit < min ? limit : min), left)
}

/** Budget that is neither spent nor in escrow. */
function budgetLeft(state: CoordinatorState, job: Job): bigint {
  return job.record.budget - paidToOthers(job.record) - balance(escrowOf(state, job))
}

/** Units that the job has paid to workers of other people. */
export function paidToOthers({ spent, ownWork, backPay = 0n }: JobRecord): bigint {
  return spent - ownWork + backPay
}

/** Units that the job has paid, or holds for work that it has given out. */
export function committedFunds(state: CoordinatorState, job: Job): bigint {
  return paidToOthers(job.record) + escrowOf(state, job).debitsPending
}

/** Gives back what the escrow has beyond a budget that was lowered. */
export function returnExcessFunds(turn: Turn, job: Job): void {
  const [excess, unheld] = [-budgetLeft(turn.state, job), available(escrowOf(turn.state, job))]
  refundJob(turn, job, excess < unheld ? excess : unheld)
}

/** Moves units from the job's escrow back to its user. */
export function refundJob(turn: Turn, { record: { id, user } }: Job, amount: bigint): void {
  if (amount <= 0n) return
  countSpending(turn, user, -amount)
  turn.book({
    key: `return:${id}:${turn.state.ledger.head.seq}`,
    transfers: [
      { kind: 'direct', debit: escrowAccount(id), credit: userAccount(user), amount, ref: { job: id, note: 'unspent' } }
    ]
  })
}

/** Margin over the estimate, so that not every slow chunk needs a withdrawal. */
const MARGIN_PERCENT = 125n

/**
 * Moves a hold's price into escrow, along with the job's estimated remaining cost.
 * @param runs how many such holds are to come; default: one for each run that the job still needs
 */
export function fundEscrow(turn: Turn, job: Job, price: bigint, runs?: number): void {
  const { state } = turn
  const onHand = available(escrowOf(state, job))
  if (onHand >= price) return
  const max = withdrawable(turn, job)
  const rest = (price * BigInt(Math.max(1, runs ?? executionsWanted(job))) * MARGIN_PERCENT) / 100n - onHand
  const missing = price - onHand
  const wanted = rest > missing ? rest : missing
  const amount = wanted < max ? wanted : max
  const lacking = amount - userFunds(state, job.record.user)
  if (lacking > 0n && isToppedUp(state, job.record.user))
    topUp(turn, { kind: 'top-up', user: job.record.user, amount: lacking, note: 'automatic top-up' })
  turn.book({ key: `funds:${job.record.id}:${state.ledger.head.seq}`, transfers: withdrawals(state, job, amount) })
  countSpending(turn, job.record.user, amount)
}

function withdrawals(state: CoordinatorState, { record }: Job, amount: bigint): readonly Transfer[] {
  const credit = escrowAccount(record.id)
  const transfers: Transfer[] = []
  let left = amount
  for (const account of fundingAccounts(state, record.user)) {
    const part = available(account) < left ? available(account) : left
    if (part <= 0n) continue
    transfers.push({ kind: 'direct', debit: account.id, credit, amount: part, ref: { job: record.id, note: 'funds' } })
    left -= part
  }
  return transfers
}

/**
 * Rejects a job that cannot be funded. Own workers need no funds.
 * @throws NS_E_FUNDS if the balance or the monthly limit is exhausted, or below an explicit budget
 */
export function checkFunds(turn: Turn, job: Job): void {
  const { state } = turn
  const { record, needs } = job
  if (hasFreeWorkers(state, job) || runsHere(state, job)) return
  const onHand = userFunds(state, record.user)
  const chunk = chunkPrice(needs, workMs(job), 1000)
  const min = chunk < record.budget ? chunk : record.budget
  checkLimit(turn, record.user, record.spec.config.budget === undefined ? min : record.budget)
  if (isToppedUp(state, record.user)) return
  if (!isEnough(onHand, min))
    throw new NightshiftError('NS_E_FUNDS', lowAccountText(state, record), { remedy: topUpRemedy(state, record).text })
  if (record.spec.config.budget === undefined || isEnough(onHand, record.budget)) return
  throw new NightshiftError(
    'NS_E_FUNDS',
    `the job may cost ${formatByc(record.budget)} BYC, ` +
      `and the account has ${formatByc(onHand)} BYC${escrowNote(state, record)}`,
    { remedy: `lower --budget, or ${topUpRemedy(state, record).text}` }
  )
}

function topUpRemedy({ config }: CoordinatorState, { user }: JobRecord, amount = 'AMOUNT'): Advice {
  const isOperator = user === config.user
  const command = `nightshift wallet topup ${amount}${isOperator ? '' : ` --user ${user}`}`
  const how = isOperator ? 'add funds with' : 'earn more by lending, or ask the operator for'
  return { text: `${how} "${command}"`, command }
}

function lowAccountText(state: CoordinatorState, record: JobRecord): string {
  const funds = userFunds(state, record.user)
  const note = escrowNote(state, record)
  if (funds === 0n && note === '') return 'the account is empty: it has 0 BYC'
  return `the account has only ${formatByc(funds)} BYC${note === '' ? '' : ` available${note}`}`
}

function escrowNote(state: CoordinatorState, { user }: JobRecord): string {
  const theirs = [...state.jobs.values()].filter(({ record }) => record.user === user)
  const taken = theirs.reduce((sum, job) => sum + balance(escrowOf(state, job)), 0n)
  return taken === 0n ? '' : `; jobs have taken ${formatByc(taken)} BYC, and give back what they do not use`
}

/** Why the job's next chunk cannot be funded. Of budget, monthly limit and account, it names the tightest. */
export function noFundsReason(turn: Turn, job: Job, price: bigint): Reason {
  const { state } = turn
  const { id, user, budget } = job.record
  // the price can still rest on an --estimate that was too low
  const soFar = committedFunds(state, job) / BigInt(Math.max(1, job.record.verified - (job.record.reused ?? 0)))
  // twice the estimate, because a run holds more than its expected price
  const rest = 2n * (soFar > price ? soFar : price) * BigInt(executionsWanted(job) + job.active.size + 1)
  const inBudget = budgetLeft(state, job)
  const inAccount = isToppedUp(state, user) ? inBudget : userFunds(state, user)
  const inLimit = limitLeft(turn, user)
  const isRationed = fundsOf(turn, job) >= price
  const next =
    `the next chunk costs ${formatByc(price)} BYC` +
    (isRationed ? ", but the job's remaining funds are kept for running chunks and other hosts" : '')
  const left = available(escrowOf(state, job)) + inBudget
  if (left < price || (inBudget <= inAccount && inBudget <= (inLimit ?? inBudget))) {
    const command = `nightshift job update ${id} --budget ${suggestedAmount(budget + (rest > budget ? rest : budget))}`
    const text = `${next}; ${formatByc(left)} BYC are left of the job's budget; to raise it: ${command}`
    return reason('BUDGET_EXHAUSTED', text, command)
  }
  if (inLimit !== undefined && (inLimit < price || inLimit < inAccount)) {
    const limit = suggestedAmount(spentIn(spendingOf(state, user), turn.date) + inLimit + rest)
    const { text, command } = limitRemedy(user, limit)
    return reason('MONTHLY_LIMIT', `${limitText(turn, user)}; ${next}: ${text}`, command)
  }
  const { text, command } = topUpRemedy(state, job.record, suggestedAmount(rest))
  return reason('PURSE_EMPTY', `${lowAccountText(state, job.record)}; ${next}: ${text}`, command)
}

/** Mints funds into a user's account. Jobs waiting for funds resume automatically. */
export function topUp(
  turn: Turn,
  { user, amount, key, note = 'top-up' }: Extract<CoordinatorEvent, { kind: 'top-up' }>
): void {
  if (amount <= 0n) throw new NightshiftError('NS_E_USAGE', 'the amount must be positive')
  const { ledger } = turn.state
  turn.book({
    // separate prefixes: a caller's key could equal a sequence number
    key: key === undefined ? `top-up-after:${ledger.head.seq}` : CLIENT_KEY_PREFIX + key,
    transfers: [{ kind: 'direct', debit: MINT, credit: userAccount(user), amount, ref: { note } }]
  })
}

/** Makes a worker's earnings fund this user's jobs. Without a user, removes the link. */
export function linkWorker(turn: Turn, worker: string, user?: string): void {
  const { contributors } = turn.state
  if (user === undefined) contributors.delete(worker)
  else contributors.set(worker, user)
  turn.write(user === undefined ? CONTRIBUTORS.delete(worker) : CONTRIBUTORS.put(worker, user))
}
