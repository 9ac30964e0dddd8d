import { formatByc, isEnough } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Advice } from '../../model/reasons.ts'
import type { CoordinatorState, Spending } from '../state.ts'
import { SPENDING } from '../tables.ts'
import type { Turn } from '../turn.ts'

/** Months of history kept. */
const MAX_MONTHS = 24

/** The calendar month, in UTC, as `2026-12`. */
const monthOf = (date: number): string => new Date(date).toISOString().slice(0, 7)

export const spentIn = ({ months }: Spending, date: number): bigint => months[monthOf(date)] ?? 0n

/** @param units negative for a refund, which may exceed this month's spending */
function withSpending(spending: Spending, date: number, units: bigint): Spending {
  const sum = spentIn(spending, date) + units
  const months = Object.entries({ ...spending.months, [monthOf(date)]: sum > 0n ? sum : 0n })
  const newest = months.sort(([a], [b]) => (a < b ? 1 : -1)).slice(0, MAX_MONTHS)
  return { ...spending, months: Object.fromEntries(newest) }
}

export function spendingOf({ spending }: CoordinatorState, user: string): Spending {
  return spending.get(user) ?? { months: {} }
}

/** @param units negative for a refund */
export function countSpending(turn: Turn, user: string, units: bigint): void {
  save(turn, user, withSpending(spendingOf(turn.state, user), turn.date, units))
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
export function limitLeft({ state, date }: Turn, user: string): bigint | undefined {
  const spending = spendingOf(state, user)
  if (spending.limit === undefined) return undefined
  const left = spending.limit - spentIn(spending, date)
  return left > 0n ? left : 0n
}

/** @throws NS_E_FUNDS if `units` would exceed the user's monthly limit */
export function checkLimit(turn: Turn, user: string, units: bigint): void {
  const left = limitLeft(turn, user)
  if (left === undefined || isEnough(left, units)) return
  throw new NightshiftError('NS_E_FUNDS', limitText(turn, user), { remedy: limitRemedy(user).text })
}

export function limitText({ state, date }: Turn, user: string): string {
  const spending = spendingOf(state, user)
  const limit = formatByc(spending.limit ?? 0n)
  const spent = formatByc(spentIn(spending, date))
  return `the jobs of ${user} may cost ${limit} BYC a month, and have taken ${spent} BYC in ${monthOf(date)}`
}

export function limitRemedy(user: string, amount = 'BYC'): Advice {
  const command = `nightshift user change ${user} --monthly-limit ${amount}`
  return { text: `wait for the next month, or have an administrator raise the limit: ${command}`, command }
}
