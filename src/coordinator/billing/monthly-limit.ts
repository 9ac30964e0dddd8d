import { formatByc, isEnough } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { CoordinatorState, Spending } from '../state.ts'
import { SPENDING } from '../tables.ts'
import type { Turn } from '../turn.ts'

/** Months of history kept. */
const MAX_MONTHS = 24

/** The calendar month, in UTC, as `2026-12`. */
const monthOf = (now: number): string => new Date(now).toISOString().slice(0, 7)

export const spentIn = ({ months }: Spending, now: number): bigint => months[monthOf(now)] ?? 0n

/** @param units negative for a refund, which may exceed this month's spending */
function withSpending(spending: Spending, now: number, units: bigint): Spending {
  const sum = spentIn(spending, now) + units
  const months = Object.entries({ ...spending.months, [monthOf(now)]: sum > 0n ? sum : 0n })
  const newest = months.sort(([a], [b]) => (a < b ? 1 : -1)).slice(0, MAX_MONTHS)
  return { ...spending, months: Object.fromEntries(newest) }
}

export function spendingOf({ spending }: CoordinatorState, user: string): Spending {
  return spending.get(user) ?? { months: {} }
}

/** @param units negative for a refund */
export function countSpending(turn: Turn, user: string, units: bigint): void {
  save(turn, user, withSpending(spendingOf(turn.state, user), turn.now, units))
}

/** @param limit units per month; undefined removes the limit */
export function limitUser(turn: Turn, user: string, limit: bigint | undefined): void {
  const { months } = spendingOf(turn.state, user)
  save(turn, user, limit === undefined ? { months } : { months, limit })
}

function save(turn: Turn, user: string, spending: Spending): void {
  turn.state.spending.set(user, spending)
  turn.write(SPENDING.put(user, spending))
}

/** Units left of the user's monthly limit; undefined without a limit. */
export function limitLeft({ state, now }: Turn, user: string): bigint | undefined {
  const spending = spendingOf(state, user)
  if (spending.limit === undefined) return undefined
  const left = spending.limit - spentIn(spending, now)
  return left > 0n ? left : 0n
}

/** @throws NS_E_FUNDS if `units` would exceed the user's monthly limit */
export function checkLimit(turn: Turn, user: string, units: bigint): void {
  const left = limitLeft(turn, user)
  if (left === undefined || isEnough(left, units)) return
  throw new NightshiftError('NS_E_FUNDS', limitText(turn, user), { remedy: limitRemedy(user) })
}

export function limitText({ state, now }: Turn, user: string): string {
  const spending = spendingOf(state, user)
  const limit = formatByc(spending.limit ?? 0n)
  const spent = formatByc(spentIn(spending, now))
  return `the jobs of ${user} may cost ${limit} BYC a month, and have taken ${spent} BYC in ${monthOf(now)}`
}

export function limitRemedy(user: string, amount = 'BYC'): string {
  return (
    'wait for the next month, or have an administrator raise the limit: ' +
    `nightshift user change ${user} --monthly-limit ${amount}`
  )
}
