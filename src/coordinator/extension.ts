import type { Store } from '../model/services.ts'
import type { CoordinatorEvent } from './events.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'

/** State outside the core that changes in the core's turns. Like the core it is deterministic and free of I/O. */
export interface CoordinatorExtension {
  afterEvent(turn: Turn, event: CoordinatorEvent): void
}

export type LoadExtension = (state: CoordinatorState, store: Store) => Promise<CoordinatorExtension>

/** Kept beside the state, so that an extension depends on the state's type and not the reverse. */
const extensions = new WeakMap<CoordinatorState, CoordinatorExtension | undefined>()

export function attachExtension(state: CoordinatorState, extension: CoordinatorExtension | undefined): void {
  extensions.set(state, extension)
}

export function attachedExtension(state: CoordinatorState): CoordinatorExtension | undefined {
  return extensions.get(state)
}
