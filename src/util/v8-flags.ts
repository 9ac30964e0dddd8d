// Every V8 flag that is set at run time. Flags are process-wide, so embedded nodes set none.
// When the supported version changes, compare `npm run bench table host` and `memory` with and without them.
import { constants, PerformanceObserver } from 'node:perf_hooks'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'

/** V8 assumes idle cores for its optimizing compiler, which otherwise takes a third of a node's CPU during warm-up. */
export const LIMITED_INLINING = '--max-inlined-bytecode-size-cumulative=200'

/** Leaves more of the CPU to tasks. */
export function limitHelperThreads(): void {
  setFlagsFromString(LIMITED_INLINING)
  // on busy cores, a parallel collection waits for helpers that have been descheduled
  setFlagsFromString('--no-parallel-scavenge')
}

const MIN_GROWTH_PERCENT = 30
/** Buffers count as growth until they are collected. With less room, a transfer causes many full collections. */
const BUFFER_ROOM_BYTES = 64 * 1024 ** 2
/** That room shrinks so that it takes no heap beyond this size. */
const SMALL_HEAP_BYTES = 128 * 1024 ** 2

/**
 * By default the heap may double between collections, which costs hundreds of MiB on a job of 100,000 chunks. Call
 * this after startup, so that loading the ledger stays fast. `--optimize-for-size` would save another 40 MiB, but
 * costs a fifth of the throughput.
 */
export function tuneHeapGrowth(): void {
  // otherwise the buffers of a transfer have a limit of their own, and reach it more often
  setFlagsFromString('--external-memory-accounted-in-global-limit')
  const adjust = (): void => {
    const used = getHeapStatistics().used_heap_size
    const percent = Math.round((100 * Math.min(BUFFER_ROOM_BYTES, SMALL_HEAP_BYTES - used)) / used)
    setFlagsFromString(`--heap-growing-percent=${Math.max(MIN_GROWTH_PERCENT, percent)}`)
  }
  adjust()
  new PerformanceObserver(list => {
    if (list.getEntries().some(isFullCollection)) adjust()
  }).observe({ type: 'gc' })
}

function isFullCollection(entry: object): boolean {
  return (entry as { readonly detail: { readonly kind: number } }).detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR
}
