import { withBigints } from '../../kernel/collection.ts'
import { stored } from '../../kernel/stored.ts'
import { LIMITS } from '../../model/limits.ts'
import { coordinatorPolicy } from '../coordinator-policy.ts'
import { exceedsCredit, coversOf, creditLimit } from '../../ledger/payment-channel.ts'
import { type AgreedPay, payFor } from '../../market/pricing.ts'
import { formatByc } from '../../model/bytechip.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { SHARED_ADDRESS } from '../../protocol/transport.ts'
import type { FinishedAttempt, WorkerAttempt } from '../attempts.ts'
import { chargedFor, type Earnings, isNew, paidBy, recordOf, shareKeyFor } from './accounts.ts'
import { EARNINGS, evictCoordinators, hasPaid, saveRecord } from './coordinator-records.ts'
import type { WorkerState, WorkerTurn } from '../state.ts'
import type { Outstanding } from './tally.ts'

/** Pay for a chunk of this coordinator's typical duration. */
export function expectedPay(state: WorkerState, coordinator: string, agreed: AgreedPay): bigint {
  return payFor(agreed, state.queue.runMs(shareKeyFor(state, coordinator)))
}

/** A coordinator's debt and credit limit, as applied to one user's jobs. */
interface Credit extends Outstanding {
  /** units; grows only with pay for accepted work, since other receipts are free to forge */
  readonly limit: bigint
  /** unpaid work deducted from the limit, units */
  readonly lost: bigint
  /** the member whose jobs do not count */
  readonly apart: string | undefined
}

type Books = Pick<WorkerTurn, 'state' | 'now' | 'tally'>

/**
 * A member can leave results unpaid at no cost, so the largest member debt is not held against other users. Inventing
 * members at most doubles a coordinator's credit.
 * @param member the job's user; undefined for the owner or no job
 * @param charged the coordinator's host at lease time, as it may have disconnected
 */
export function creditFor(
  books: Books,
  coordinator: string,
  member?: string,
  charged = chargedFor(books.state, coordinator)
): Credit {
  const { state, now, tally } = books
  const losses = membersLosses(state, coordinator, now)
  const debts = new Map(losses)
  for (const { member: other, exposure, promised } of tally.partsOf(coordinator))
    if (other !== undefined) debts.set(other, (debts.get(other) ?? 0n) + exposure + promised)
  let [apart, debt]: [string | undefined, bigint] = [undefined, 0n]
  for (const [other, units] of debts) if (other !== member && units > debt) [apart, debt] = [other, units]
  const paid = paidBy(state, coordinator)
  const spared = apart === undefined ? 0n : (losses.get(apart) ?? 0n)
  const lost = lossBy(state, { coordinator, charged }, now, spared)
  return {
    limit: creditLimit(state.config.creditLimit, paid, lost),
    ...tally.outstanding(coordinator, apart),
    lost,
    apart
  }
}

/**
 * Losses attributed to a coordinator. A new one inherits its host's losses, since keys are free.
 * @param spared units to exclude
 */
function lossBy(state: WorkerState, { coordinator, charged }: Charged, now: number, spared: bigint): bigint {
  const loss = ownLoss(state, coordinator, now) - spared
  const host = state.hostLosses.get(charged)
  const ofHost = host !== undefined && isNew(state, coordinator) && now < host.until ? host.units - spared : 0n
  const ofEach = ofHost / hostsAt(charged)
  return ofEach > loss ? ofEach : loss
}

/** Members per coordinator whose losses are tracked, largest first. */
const MAX_TRACKED_MEMBERS = 8

function membersLosses(state: WorkerState, coordinator: string, now: number): Map<string, bigint> {
  const { lostBy = [], lostAt = 0 } = recordOf(state, coordinator)
  return new Map(Math.abs(now - lostAt) < LOSS_MS ? lostBy.map(([member, units]) => [member, BigInt(units)]) : [])
}

/**
 * After a day, credit recovers to at least that of a new key. Otherwise any user could ruin an honest coordinator's
 * credit permanently.
 */
function ownLoss(state: WorkerState, coordinator: string, now: number): bigint {
  const { unpaidLoss, lostAt = 0 } = recordOf(state, coordinator)
  const earned = paidBy(state, coordinator) / 2n
  return Math.abs(now - lostAt) < LOSS_MS || unpaidLoss < earned ? unpaidLoss : earned
}

/** A shared address counts as this many hosts, so that one defaulter cannot lock out the rest. */
const HOSTS_AT_SHARED = 4n

function hostsAt(charged: string): bigint {
  return charged.startsWith(SHARED_ADDRESS) ? HOSTS_AT_SHARED : 1n
}

/** How long losses can keep a coordinator and its host below the base credit. */
const LOSS_MS = 24 * 3600 * 1000

/** Deducts unpaid work from a coordinator's credit, even if it has disconnected. */
export function addLoss(turn: WorkerTurn, { coordinator, charged, member }: Charged, units: bigint): void {
  const { state, now } = turn
  // work for the machine's owner is never a loss
  if (!coordinatorPolicy(state, coordinator).limitsCredit) return
  const losses = membersLosses(state, coordinator, now)
  if (member !== undefined) losses.set(member, (losses.get(member) ?? 0n) + units)
  const largest = [...losses].sort(([, a], [, b]) => Number(b - a)).slice(0, MAX_TRACKED_MEMBERS)
  const lostBy = largest.map(([who, lost]) => [who, String(lost)] as const)
  saveRecord(turn, coordinator, { unpaidLoss: ownLoss(state, coordinator, now) + units, lostAt: now, lostBy })
  // new coordinators only: a large one's daily failures would lock out all others at its host or relay
  if (charged !== coordinator && isNew(state, coordinator)) addForADay(turn, state.hostLosses, charged, units)
}

type Charged = Pick<WorkerAttempt, 'coordinator' | 'charged' | 'member'>

function addForADay({ now }: WorkerTurn, sums: WorkerState['hostLosses'], host: string, units: bigint): void {
  const before = sums.get(host)
  const sum = (before !== undefined && now < before.until ? before.units : 0n) + units
  sums.set(host, { units: sum > 0n ? sum : 0n, until: now + LOSS_MS })
}

/** Records a coordinator's debt for results billed in aggregate. */
export function setOwedInSum(turn: WorkerTurn, coordinator: string, units: bigint): void {
  const { state } = turn
  const more = units - recordOf(state, coordinator).owedInSum
  saveRecord(turn, coordinator, { owedInSum: units })
  if (more < 0n || isNew(state, coordinator))
    addForADay(turn, state.newCoordinatorDebts, chargedFor(state, coordinator), more)
}

/** Maximum offline new coordinators to remember, since keys are free. */
const MAX_NEW_RECORDS = LIMITS.newCoordinators
/** Covered results that occupy one more slot, since tiny tasks are nearly free too. */
const COVERS_PER_SLOT = 128

export function evictNewCoordinators(turn: WorkerTurn): void {
  const { state } = turn
  const busy = new Set(turn.tally.parts.filter(part => part.live + part.results > 0).map(part => part.coordinator))
  evictCoordinators(turn, MAX_NEW_RECORDS, (peer, { channel }) => {
    const isSpared = busy.has(peer) || !coordinatorPolicy(state, peer).limitsCredit || hasPaid(state, peer)
    return isSpared ? 0 : 1 + Math.floor(coversOf(channel.kept) / COVERS_PER_SLOT)
  })
}

/**
 * Sybil limit: new coordinators together get this multiple of the base credit, and one host gets the base. Beyond
 * that, each host still gets one task or this fraction of the base, so that a few defaulters cannot lock out the rest.
 */
const NEW_CREDIT_MULTIPLE = 8n

/** All tally parts except those of this coordinator's excluded member. */
function partsBeside({ parts }: Books['tally'], coordinator: string, { apart }: Credit) {
  return apart === undefined ? parts : parts.filter(part => part.coordinator !== coordinator || part.member !== apart)
}

/** Why a new coordinator is blocked by the shared limit for new coordinators. */
function sharedLimitProblem(
  { state, now, tally }: WorkerTurn,
  { coordinator, charged }: Charged,
  credit: Credit,
  price: bigint
): Reason | undefined {
  const base = state.config.creditLimit
  if (!isNew(state, coordinator)) return undefined
  const owed = new Map<string, bigint>()
  const add = (charged: string, units: bigint) => owed.set(charged, (owed.get(charged) ?? 0n) + units)
  for (const [host, { units, until }] of state.newCoordinatorDebts) if (now < until) add(host, units)
  for (const part of partsBeside(tally, coordinator, credit))
    if (part.isNew) add(part.charged, part.exposure + part.promised)
  const ofHost = owed.get(charged) ?? 0n
  const limitAt = (host: string): bigint => base * hostsAt(host)
  if (exceedsCredit(ofHost, price, limitAt(charged))) return sharedLimitReason(' on its host', ofHost, limitAt(charged))
  if (charged !== coordinator && !exceedsCredit(ofHost, price, base / NEW_CREDIT_MULTIPLE)) return undefined
  // cap each host's debt, or one absurd unpaid price would exhaust the shared limit
  const ofAll = [...owed].reduce((sum, [host, units]) => sum + (units < limitAt(host) ? units : limitAt(host)), 0n)
  return exceedsCredit(ofAll, price, base * NEW_CREDIT_MULTIPLE)
    ? sharedLimitReason('', ofAll, base * NEW_CREDIT_MULTIPLE)
    : undefined
}

function sharedLimitReason(where: string, owed: bigint, max: bigint): Reason {
  return reason(
    'CREDIT_LIMIT',
    `coordinators that are new here${where} owe ${formatByc(owed)} BYC together, ` +
      `and may owe ${formatByc(max)} BYC: this one has to wait until they have paid`
  )
}

/**
 * Why another chunk at this price exceeds the coordinator's credit, if it does. The owner's coordinators have no
 * limit, which would throttle large machines with long tasks.
 */
export function creditProblem(turn: WorkerTurn, debtor: Charged, price: bigint): Reason | undefined {
  const { coordinator, member, charged } = debtor
  if (!coordinatorPolicy(turn.state, coordinator).limitsCredit) return undefined
  const credit = creditFor(turn, coordinator, member, charged)
  const { exposure, promised, limit, lost } = credit
  if (!exceedsCredit(exposure + promised, price, limit)) return sharedLimitProblem(turn, debtor, credit, price)
  const losses =
    lost === 0n ? '' : `, less for ${formatByc(lost)} BYC of work that it, or another of its host, never paid`
  return reason(
    'CREDIT_LIMIT',
    `finished and unpaid: ${formatByc(exposure)} BYC, leased: ${formatByc(promised)} BYC; ` +
      `a chunk for ${formatByc(price)} BYC more would be beyond this worker's limit ` +
      `of ${formatByc(limit)} BYC for this coordinator${losses}: settle what is owed`
  )
}

/**
 * True if this worker grants one run beyond the limit. This breaks the deadlock where all workers await pay for
 * results that need each other's checks. Untrusted coordinators share one such run per host.
 */
export function lendsExtraRun(turn: WorkerTurn, coordinator: string, member: string | undefined): boolean {
  const { state, now, tally } = turn
  const credit = creditFor(turn, coordinator, member)
  const charged = chargedFor(state, coordinator)
  const { units = 0n, until = 0 } = state.newCoordinatorDebts.get(charged) ?? {}
  return (
    credit.unpaid > 0 &&
    credit.limit > 0n &&
    // aggregated results leave the tally, which would free the extra run again, even for another key
    recordOf(state, coordinator).owedInSum === 0n &&
    (units === 0n || now >= until) &&
    !partsBeside(tally, coordinator, credit).some(
      part => part.extraRuns > 0 && (part.charged === charged || part.coordinator === coordinator)
    )
  )
}

/** Why a coordinator is still rejected for debt; undefined once it has paid enough or the rejection expired. */
export function debtProblem(turn: WorkerTurn, coordinator: string): Reason | undefined {
  const { state, now } = turn
  const { rejectedUntilMs } = recordOf(state, coordinator)
  const { exposure, limit } = creditFor(turn, coordinator)
  return rejectedUntilMs > now && exposure >= limit ? debtReason(exposure, limit, rejectedUntilMs - now) : undefined
}

export function debtReason(exposure: bigint, limit: bigint, forMs: number): Reason {
  return reason(
    'CREDIT_LIMIT',
    `${formatByc(exposure)} BYC are unpaid, the limit is ${formatByc(limit)} BYC: ` +
      `rejected for ${Math.ceil(forMs / 60_000)} min, or until it has paid`
  )
}

/**
 * Any unpaid revealed or accepted result reduces credit, whatever the reason given: a Sybil key can sign any evidence,
 * and a user can cause any other reason.
 */
export function countLoss(turn: WorkerTurn, attempt: WorkerAttempt): void {
  if (attempt.state === 'REVEALED' || attempt.state === 'ACCEPTED') addLoss(turn, attempt, attempt.price)
  else if (attempt.state === 'COMMITTED') addWaste(turn, attempt, attempt.price)
}

/** Pay below 1/N of the time's value counts the shortfall as a loss. */
const UNDERPAYMENT_DIVISOR = 4n

/**
 * Counts a run without a revealed result as a loss, since an app can log its answer and then fail. Only in part,
 * because honest apps fail and honest jobs are aborted.
 */
export function addWaste(turn: WorkerTurn, task: Charged, units: bigint): void {
  addLoss(turn, task, (units + UNDERPAYMENT_DIVISOR - 1n) / UNDERPAYMENT_DIVISOR)
}

/** Records the actual pay for a result, at most the agreed price, and any serious shortfall. */
export function setPaid(turn: WorkerTurn, attempt: FinishedAttempt, amount: bigint): void {
  const { coordinator, id, price } = attempt
  if (amount >= price) return
  turn.state.attempts.setPrice(attempt, amount)
  if (amount * UNDERPAYMENT_DIVISOR >= price) return
  const text = `paid ${formatByc(amount)} BYC for work that comes to ${formatByc(price)} BYC`
  turn.warn(text, { coordinator, ...id })
  addLoss(turn, attempt, price - amount)
}

/** by date, in UTC; a little over a year */
export const DAYS = stored('day').collection<Earnings>(withBigints('amount'))

const NOTHING: Earnings = { amount: 0n, accepted: 0, rejected: 0, ranMs: 0 }
const MAX_DAYS = 400

/** Counts work that a coordinator accepted or rejected. Receipts say whether it was paid. */
export function countEarnings(turn: WorkerTurn, coordinator: string, more: Partial<Earnings>): void {
  const { earnings, days } = turn.state
  const ofCoordinator = sumOf(earnings.get(coordinator), more)
  earnings.set(coordinator, ofCoordinator)
  turn.write(EARNINGS.put(coordinator, ofCoordinator))
  const date = dateOf(turn.now)
  const ofDay = sumOf(days.get(date), more)
  days.set(date, ofDay)
  turn.write(DAYS.put(date, ofDay))
  for (const old of [...days.keys()].sort().slice(0, -MAX_DAYS)) {
    days.delete(old)
    turn.write(DAYS.delete(old))
  }
}

function sumOf(before: Earnings = NOTHING, more: Partial<Earnings>): Earnings {
  return {
    amount: before.amount + (more.amount ?? 0n),
    accepted: before.accepted + (more.accepted ?? 0),
    rejected: before.rejected + (more.rejected ?? 0),
    ranMs: before.ranMs + (more.ranMs ?? 0)
  }
}

export function earningsToday(state: WorkerState, now: number): Earnings {
  return state.days.get(dateOf(now)) ?? NOTHING
}

function dateOf(now: number): string {
  return new Date(now).toISOString().slice(0, 10)
}
