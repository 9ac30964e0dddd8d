import type { Store } from '../model/services.ts'
import type { Netting, Resume } from '../protocol/control.ts'
import type { WorkerState, WorkerTurn } from './state.ts'

/** Where bank and netting (compat/bank) plug into the core. Like the core it is deterministic and free of I/O. */
export interface WorkerExtension {
  /** added to wallet.json */
  readonly walletFields: object
  /** added to the report on a coordinator's account */
  accountFields(coordinator: string): object
  /** added to the greeting */
  resumeFields(coordinator: string): Partial<Resume>
  onNetting(turn: WorkerTurn, coordinator: string, netting: Netting): void
}

export type LoadWorkerExtension = (state: WorkerState, store: Store) => Promise<WorkerExtension>
