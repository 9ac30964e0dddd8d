import { CHECKER_EXIT, type Verdict } from '../../model/block.ts'
import type { InputFile, Limits, Task, TaskOutcome } from '../../model/task.ts'

/** Longest run of a result checker, milliseconds. Its input comes from strangers. */
const MOST_MS = 60_000

/** Room for temporary files in its results folder. They are not results. */
const SCRATCH_BYTES = 16 * 1024 * 1024

/** The answer of a result checker. Without a verdict it could not be run, which is not its fault. */
export interface Opinion {
  readonly verdict?: Verdict
  readonly text?: string
}

/** Runs the script once with these folders to read. */
export type RunChecker = (extraInputs: NonNullable<Task['extraInputs']>) => Promise<TaskOutcome>

/** Limits of a result checker: the memory of its app, but less time. */
export function resultCheckerLimits(app: Limits): Limits {
  return { ...app, wallMs: Math.min(app.wallMs, MOST_MS), outputBytes: SCRATCH_BYTES }
}

/** Runs a checker on one result, in RESULT_DIR. */
export async function check(run: RunChecker, result: readonly InputFile[]): Promise<Opinion> {
  return opinionOf(await run({ RESULT_DIR: result }))
}

/**
 * Runs a comparator on two results, in FIRST_RESULT_DIR and SECOND_RESULT_DIR, and then the same two in the other
 * order. Both answers must agree, and results are alike only where their files have the same names.
 */
export async function compare(
  run: RunChecker,
  first: readonly InputFile[],
  second: readonly InputFile[]
): Promise<Opinion> {
  const there = opinionOf(await run({ FIRST_RESULT_DIR: first, SECOND_RESULT_DIR: second }))
  if (there.verdict !== 'yes' && there.verdict !== 'no') return there
  // a comparator looks at the files that it knows, and an assembler takes all
  if (there.verdict === 'yes' && !haveSameNames(first, second))
    return { verdict: 'failed', text: 'it finds two results alike whose files have different names, which must not be' }
  const back = opinionOf(await run({ FIRST_RESULT_DIR: second, SECOND_RESULT_DIR: first }))
  if (back.verdict === undefined || back.verdict === 'failed' || back.verdict === there.verdict) return back
  return {
    verdict: 'failed',
    text: 'it says of the same two results once that they are alike, and once that they are not'
  }
}

function haveSameNames(first: readonly InputFile[], second: readonly InputFile[]): boolean {
  const names = new Set(first.map(({ path }) => path))
  return first.length === second.length && second.every(({ path }) => names.has(path))
}

function opinionOf(outcome: TaskOutcome): Opinion {
  if (outcome.ok) return { verdict: 'yes' }
  if (outcome.code === 'EXIT_NONZERO' && outcome.exitCode === CHECKER_EXIT.no) return { verdict: 'no' }
  return outcome.failureClass === 'app' ? { verdict: 'failed', text: outcome.message } : { text: outcome.message }
}
