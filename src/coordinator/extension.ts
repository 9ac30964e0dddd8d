import type { Store } from '../model/services.ts'
import type { CoordinatorEvent } from './events.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'

/** State outside the core that changes in the core's turns. Like the core it is deterministic and free of I/O. */
export interface CoordinatorExtension {
  afterEvent(turn: Turn, event: CoordinatorEvent): void
}

export type LoadExtension = (state: CoordinatorState, store: Store) => Promise<CoordinatorExtension>
