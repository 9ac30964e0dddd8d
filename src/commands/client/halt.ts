import type { CommandEvents, CommandOutcome, FilledCommand, Halt } from './types.ts'

export interface Counts {
  readonly failed: number
  readonly succeeded: number
  readonly total: number
}

/** The reason of a signal that `--halt` has aborted. */
export const HALTED = new DOMException('the halt condition holds', 'AbortError')

function isHalted({ on, count, share = 1 }: Halt, { failed, succeeded, total }: Counts): boolean {
  const reached = { fail: failed, success: succeeded, done: failed + succeeded }[on]
  // as in GNU parallel, a share counts only after three commands
  return count === undefined ? failed + succeeded >= 3 && reached >= share * total : reached >= count
}

/** Whether the run halted for a reason other than failure. */
export function haltedSuccessfully(halt: Halt | undefined, counts: Counts): boolean {
  return halt !== undefined && isHalted(halt, counts) && (halt.on === 'success' || counts.failed === 0)
}

/** Extends `events` to abort or drain a run of `total` commands once the halt condition holds. */
export function withHalt<C extends FilledCommand>(
  events: CommandEvents<C>,
  halt: Halt | undefined,
  total: number
): CommandEvents<C> {
  if (halt === undefined) return events
  const counts = { failed: 0, succeeded: 0, total }
  const stop = { now: new AbortController(), soon: new AbortController() }
  const count = ({ exitCode }: CommandOutcome): void => {
    counts[exitCode === 0 ? 'succeeded' : 'failed']++
    if (isHalted(halt, counts)) stop[halt.when].abort(HALTED)
  }
  return {
    ...events,
    signal: AbortSignal.any([stop.now.signal, events.signal].filter(signal => signal !== undefined)),
    drain: AbortSignal.any([stop.soon.signal, events.drain].filter(signal => signal !== undefined)),
    onEnded: outcome => {
      events.onEnded?.(outcome)
      count(outcome)
    },
    onEarlier: async outcome => {
      await events.onEarlier?.(outcome)
      count(outcome)
    }
  }
}
