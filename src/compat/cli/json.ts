import type { MachineView } from '../../coordinator/reports/views.ts'
import type { CoordinatorAccount, WorkerStatus } from '../../worker/reports.ts'
import {
  accountFields,
  checkpointFields,
  coordinatorStatusFields,
  explanationFields,
  ledgerFields,
  machineFields,
  machineRecordFields,
  statementFields,
  workerStatusFields
} from '../fields.ts'

function statusFields(status: WorkerStatus | { nodes: WorkerStatus[] } | { incarnation: number }): object {
  if ('nodes' in status) return { ...status, nodes: status.nodes.map(statusFields) }
  if ('coordinators' in status) return workerStatusFields(status)
  return 'incarnation' in status ? coordinatorStatusFields(status) : status
}

/** By command: adds the fields that its `--output json` had in 7e27023. */
export const LEGACY_JSON: Readonly<Record<string, (result: never) => object>> = {
  status: statusFields,
  'node pause': statusFields,
  'node resume': statusFields,
  'node finish': statusFields,
  'node drain': statusFields,
  'node list': (result: { nodes: MachineView[] }) => ({ ...result, nodes: result.nodes.map(machineFields) }),
  'node describe': machineRecordFields,
  'job explain': explanationFields,
  'ledger checkpoint': checkpointFields,
  'cluster chaos': ledgerFields,
  'wallet balance': ledgerFields,
  'wallet peers': (result: { coordinators?: CoordinatorAccount[] }) => ({
    ...result,
    coordinators: result.coordinators?.map(accountFields)
  }),
  'receipt verify': (result: { statement?: object }) => ({
    ...result,
    statement: result.statement && statementFields(result.statement)
  })
}
