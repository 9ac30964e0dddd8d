// JSON fields of 7e27023 that were renamed or dropped. Each function adds them and keeps today's.
import type { MachineRecord, MachineView } from '../coordinator/reports/views.ts'
import type { JobChecks } from '../model/job.ts'
import type { Reason } from '../model/reasons.ts'
import type { CoordinatorAccount, WorkerStatus } from '../worker/reports.ts'

/** `doubts` counted accusations by other coordinators, which are no longer exchanged. */
export const machineFields = (machine: MachineView) => ({ ...machine, doubts: 0 })

export const machineRecordFields = (record: MachineRecord) => ({ ...record, node: machineFields(record.machine) })

export const explanationFields = (explanation: { costs?: object }) => ({ ...explanation, account: explanation.costs })

export const ledgerFields = (report: { ledger?: object }) => ({ ...report, books: report.ledger })

export const checkpointFields = (checkpoint: object = {}) =>
  'balancesHash' in checkpoint ? { ...checkpoint, accountsRoot: checkpoint.balancesHash } : checkpoint

export const coordinatorStatusFields = (status: object) => ({ state: 'serving', ...status })

const withRefusal = <T extends { rejection?: Reason }>(peer: T): T & { refusal?: Reason } => ({
  refusal: peer.rejection,
  ...peer
})

export interface LegacyWorkerStatus extends WorkerStatus {
  readonly coordinators: readonly (WorkerStatus['coordinators'][number] & { readonly refusal?: Reason })[]
}

export const workerStatusFields = (status: WorkerStatus): LegacyWorkerStatus => ({
  ...status,
  coordinators: status.coordinators.map(withRefusal)
})

export const accountFields = <T extends CoordinatorAccount>(account: T) => ({
  conduct: account.reputation,
  equivocated: account.proof !== undefined,
  ...withRefusal(account)
})

export function statementFields(statement: { referenceRuns?: number; checks?: JobChecks }) {
  const { referenceRuns, checks } = statement
  return { trustedRuns: referenceRuns, ...statement, checks: checks && { ...checks, backtracked: checks.revoked } }
}

/** States and reason codes, from today's name to that of 7e27023. */
export const FORMER_NAMES: ReadonlyMap<string, string> = new Map([
  ['STALLED', 'HELD'],
  ['REVOKED', 'BACKTRACKED'],
  ['RESULT_CHECKER_FAILED', 'EXAMINER_FAILED'],
  ['RESULT_CHECKER_REJECTED', 'CHECKER_REFUSES']
])

export const currentName = (name: string): string =>
  [...FORMER_NAMES].find(([, former]) => former === name.toUpperCase())?.[0] ?? name

/** Renames states and codes in a report. A value has only one name, so this is for routes that only 7e27023 had. */
export function withFormerNames(value: unknown, key = ''): unknown {
  if (typeof value === 'string') return key === 'state' || key === 'code' ? (FORMER_NAMES.get(value) ?? value) : value
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(item => withFormerNames(item))
  return Object.fromEntries(
    Object.entries(value).map(([name, item]) => [FORMER_NAMES.get(name) ?? name, withFormerNames(item, name)])
  )
}
