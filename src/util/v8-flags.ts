// Every V8 flag that is set at run time. Flags are process-wide, so embedded nodes set none.
// They were tuned on Node 20: rerun the noop and memory benchmarks when the supported version changes.
import { setFlagsFromString } from 'node:v8'

/** V8 assumes idle cores for its optimizing compiler, which otherwise takes a third of a node's CPU during warm-up. */
export const LIMITED_INLINING = '--max-inlined-bytecode-size-cumulative=200'

/** Leaves more of the CPU to tasks. */
export function limitHelperThreads(): void {
  setFlagsFromString(LIMITED_INLINING)
  // on busy cores, a parallel collection waits for helpers that have been descheduled
  setFlagsFromString('--no-parallel-scavenge')
}

/**
 * By default the heap may double between collections, which costs hundreds of MiB on a job of 100,000 chunks. Call
 * this after startup, so that loading the ledger stays fast. `--optimize-for-size` would save another 40 MiB, but
 * costs a fifth of the throughput.
 */
export function limitHeapGrowth(): void {
  setFlagsFromString('--heap-growing-percent=30')
}
