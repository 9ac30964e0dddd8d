import { errorView } from '../../model/errors.ts'
import type { JobError } from '../../model/job.ts'
import { type JobEnd, runToEnd } from '../job/job-run.ts'
import { WaitController } from '../wait-controller.ts'
import { type CommandOptions, EXIT, say } from '../output.ts'
import type { Example } from '../../sdk/examples/catalog.ts'
import type { ExampleVerdict } from '../../sdk/examples/check.ts'
import { TERMINAL } from '../terminal.ts'
import { type ExampleOptions, installExample, runRounds, runScripted, checkExample } from '../../sdk/examples/run.ts'
import { hasLabScript } from '../../sdk/examples/lab-script.ts'

export interface CheckedRun {
  readonly exitCode: number
  readonly ranMs: number
  /** undefined without a result, or with user input */
  readonly verdict?: ExampleVerdict
  /** why there is no result */
  readonly error?: JobError
}

/** Installs an example's dependencies, runs it and checks the result. */
export async function runAndCheck(example: Example, options: CommandOptions & ExampleOptions): Promise<CheckedRun> {
  const leaving = new WaitController()
  let dir = example.dir
  try {
    dir = await installExample(TERMINAL, example, options, leaving.signal)
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say('you stopped the command before the example ran; parts that were finished are kept')
    return { exitCode: leaving.exitCode, ranMs: 0 }
  } finally {
    leaving.close()
  }
  const startedAt = Date.now()
  const { exitCode, job, error } = await runJobs(example, dir, options)
  const ran = { exitCode, ranMs: Date.now() - startedAt }
  if (exitCode !== EXIT.done) return { ...ran, error: error === undefined ? job?.error : errorView(error) }
  if (options.input !== undefined) return ran
  return { ...ran, verdict: await checkExample(example, dir, options.out, job?.chunks.total ?? 0) }
}

/** Shows each round as a job, and returns the end of the last one that ran. */
async function runJobs(example: Example, dir: string, options: CommandOptions & ExampleOptions): Promise<JobEnd> {
  const leaving = new WaitController()
  const { signal } = leaving
  try {
    if (hasLabScript(dir)) {
      await runScripted(TERMINAL, example, { ...options, dir, signal })
      return { exitCode: EXIT.done }
    }
    return await runRounds(TERMINAL, example, { ...options, dir, signal }, async (job, isLast) => {
      // With user input, the final result is printed as for any job.
      const end = await runToEnd({ ...job, output: options.output, isStep: options.input === undefined || !isLast })
      return { ...end, ok: end.exitCode === EXIT.done }
    })
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    return { exitCode: leaving.exitCode }
  } finally {
    leaving.close()
  }
}
