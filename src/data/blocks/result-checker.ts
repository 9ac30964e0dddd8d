import { CHECKER_EXIT, type Verdict, type Manifest } from '../../model/block.ts'
import { type InputFile, type Limits, MIN_APP_MEMORY_MIB, type Task, type TaskOutcome } from '../../model/task.ts'
import { checkerConfigOf } from '../../model/checker-config.ts'

/** A result checker's input comes from untrusted workers. */
const TIMEOUT_MS = 60_000

/** Quota for temporary files in the checker's results directory. */
const SCRATCH_BYTES = 16 * 1024 * 1024

/** A result checker's outcome. No verdict means an infrastructure failure. */
export interface ResultCheckerOutcome {
  readonly verdict?: Verdict
  readonly text?: string
}

/** Runs the script once with these input directories. */
export type RunChecker = (extraInputs: NonNullable<Task['extraInputs']>) => Promise<TaskOutcome>

/** Limits of a result checker: the memory of its app, but less time, unless the manifest gives it its own. */
export function resultCheckerLimits(manifest: Manifest, app: Limits): Limits {
  const { timeout, device_requirements: device } = checkerConfigOf(manifest) ?? {}
  const memoryGiB = device?.min_memory
  return {
    ...app,
    wallMs: timeout === undefined ? Math.min(app.wallMs, TIMEOUT_MS) : timeout * 1000,
    memoryMiB: memoryGiB === undefined ? app.memoryMiB : Math.max(MIN_APP_MEMORY_MIB, Math.ceil(memoryGiB * 1024)),
    outputBytes: SCRATCH_BYTES
  }
}

/** Runs a checker on one result, in RESULT_DIR. */
export async function check(run: RunChecker, result: readonly InputFile[]): Promise<ResultCheckerOutcome> {
  return toCheckerOutcome(await run({ RESULT_DIR: result }))
}

/**
 * Runs a comparator on FIRST_RESULT_DIR and SECOND_RESULT_DIR, then again with them swapped. Both verdicts must agree,
 * and matching results must have the same file names.
 */
export async function compare(
  run: RunChecker,
  first: readonly InputFile[],
  second: readonly InputFile[]
): Promise<ResultCheckerOutcome> {
  const forward = toCheckerOutcome(await run({ FIRST_RESULT_DIR: first, SECOND_RESULT_DIR: second }))
  if (forward.verdict !== 'yes' && forward.verdict !== 'no') return forward
  // a comparator may ignore extra files that the assembler would include
  if (forward.verdict === 'yes' && !haveSameNames(first, second))
    return { verdict: 'failed', text: 'it accepted two results whose files have different names' }
  const reversed = toCheckerOutcome(await run({ FIRST_RESULT_DIR: second, SECOND_RESULT_DIR: first }))
  if (reversed.verdict === undefined || reversed.verdict === 'failed' || reversed.verdict === forward.verdict)
    return reversed
  return { verdict: 'failed', text: 'its verdict depends on the order of the two results' }
}

function haveSameNames(first: readonly InputFile[], second: readonly InputFile[]): boolean {
  const names = new Set(first.map(({ path }) => path))
  return first.length === second.length && second.every(({ path }) => names.has(path))
}

function toCheckerOutcome(outcome: TaskOutcome): ResultCheckerOutcome {
  if (outcome.ok) return { verdict: 'yes' }
  if (outcome.code === 'EXIT_NONZERO' && outcome.exitCode === CHECKER_EXIT.no) return { verdict: 'no' }
  return outcome.failureClass === 'app' ? { verdict: 'failed', text: outcome.message } : { text: outcome.message }
}
