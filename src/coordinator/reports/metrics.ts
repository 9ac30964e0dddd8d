import { available, userAccount } from '../../ledger/accounts.ts'
import { UNITS_PER_BYC } from '../../model/bytechip.ts'
import { jobEnded, type JobState } from '../../model/states.ts'
import type { CoordinatorState } from '../state.ts'
import { paidToOthers } from '../billing/funds.ts'

export interface CoordinatorGauges {
  readonly workers: { readonly connected: number; readonly away: number; readonly slots: number }
  readonly jobs: ReadonlyMap<JobState, number>
  /** stalled jobs, by reason code */
  readonly stalled: ReadonlyMap<string, number>
  readonly users: ReadonlyMap<string, UserGauges>
}

/** Per-user gauges. Amounts are ByteChips. */
interface UserGauges {
  /** chunks of open jobs */
  running: number
  queued: number
  /** cost of the retained jobs */
  spent: number
  readonly available: number
}

/** @param away number of offline machines */
export function coordinatorGauges(state: CoordinatorState, away: number): CoordinatorGauges {
  const jobs = new Map<JobState, number>()
  const stalled = new Map<string, number>()
  const users = new Map<string, UserGauges>()
  const userOf = (user: string): UserGauges => {
    const known = users.get(user)
    if (known !== undefined) return known
    const left = byc(available(state.ledger.account(userAccount(user))))
    const fresh = { running: 0, queued: 0, spent: 0, available: left }
    users.set(user, fresh)
    return fresh
  }
  userOf(state.config.user)
  for (const { record, active, owed } of state.jobs.values()) {
    count(jobs, record.state)
    if (record.state === 'STALLED') count(stalled, record.reason?.code ?? 'unknown')
    const user = userOf(record.user)
    user.spent += byc(paidToOthers(record) + owed)
    if (jobEnded(record.state)) continue
    user.running += active.size
    user.queued += Math.max(0, record.chunkCount - record.verified - record.failed - active.size)
  }
  const connected = [...state.workers.values()].filter(worker => worker.connected && worker.offer !== undefined)
  const slots = connected.reduce((sum, { offer }) => sum + (offer?.slotsTotal ?? 0), 0)
  return { workers: { connected: connected.length, away, slots }, jobs, stalled, users }
}

function count<K>(counts: Map<K, number>, key: K): void {
  counts.set(key, (counts.get(key) ?? 0) + 1)
}

function byc(units: bigint): number {
  return Number(units) / Number(UNITS_PER_BYC)
}
