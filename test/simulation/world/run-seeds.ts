import { runInProcessPool } from '../farm.ts'
import type { SeedResult } from './run-seed.ts'

const PROGRAM = new URL('seed-process.ts', import.meta.url)

export interface SeedRange {
  readonly first: number
  readonly count: number
  /** default: one for each core */
  readonly processes?: number
}

/** Runs seeds on all cores and reports them in completion order. Starts no more once `onResult` returns false. */
export async function runSeeds(
  { first, count, processes }: SeedRange,
  onResult: (result: SeedResult) => boolean
): Promise<void> {
  await runInProcessPool(
    PROGRAM,
    Array.from({ length: count }, (_, i) => first + i),
    onResult,
    processes
  )
}
