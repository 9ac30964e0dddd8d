import { existsSync } from 'node:fs'
import { cp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type ThrowAwayCluster, throwAwayCluster } from '../../cluster/throw-away.ts'
import { errorView, NightshiftError } from '../../model/errors.ts'
import type { JobError } from '../../model/job.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { type JobEnd, runToEnd } from '../job/job-run.ts'
import { WaitController } from '../wait-controller.ts'
import { type CommandOptions, EXIT, say } from '../output.ts'
import { type Example, libraryOf, prepareExample, withoutSamples } from '../../sdk/examples/catalog.ts'
import { checkResult, type ExampleVerdict, checkExampleDependencies } from '../../sdk/examples/check.ts'
import { hasLocalCoordinator } from '../../sdk/client/connect.ts'
import { TERMINAL } from '../terminal.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { warnIfUnsandboxed } from '../../sdk/approval/unsandboxed.ts'

interface RunOptions extends CommandOptions {
  /** user input that replaces the sample data */
  readonly input?: string
  /** output directory */
  readonly out: string
  /** a cluster that outlives this run */
  readonly cluster?: ThrowAwayCluster
}

export interface CheckedRun {
  readonly exitCode: number
  readonly ranMs: number
  /** undefined without a result, or with user input */
  readonly verdict?: ExampleVerdict
  /** why there is no result */
  readonly error?: JobError
}

export const WORKERS = 2
/** Placement timeout in seconds. */
const PLACEMENT_S = 60

/** Installs an example's dependencies, runs it and checks the result. */
export async function runAndCheck(example: Example, options: RunOptions): Promise<CheckedRun> {
  const leaving = new WaitController()
  let dir = example.dir
  try {
    if (options.data === undefined && !(await hasLocalCoordinator())) await checkExampleDependencies(example.chosen)
    dir = await prepareExample(
      TERMINAL,
      options.input === undefined ? example : withoutSamples(example),
      leaving.signal
    )
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say('you stopped the command before the example ran; parts that were finished are kept')
    return { exitCode: leaving.exitCode, ranMs: 0 }
  } finally {
    leaving.close()
  }
  const startedAt = Date.now()
  const { exitCode, job, error } = await runRounds(example, dir, options)
  const ran = { exitCode, ranMs: Date.now() - startedAt }
  if (exitCode !== EXIT.done) return { ...ran, error: error === undefined ? job?.error : errorView(error) }
  if (options.input !== undefined) return ran
  const library = await libraryOf(example, new AbortController().signal)
  const { chosen } = example
  const verdict = await checkResult(example.dir, {
    dir,
    out: options.out,
    library,
    ...(chosen === undefined ? {} : { chosen, chunks: job?.chunks.total ?? 0 })
  })
  return { ...ran, verdict }
}

/** Runs every round of the example, copying the `carry` outputs into the next round's app directory. */
async function runRounds(example: Example, dir: string, options: RunOptions): Promise<JobEnd> {
  const { rounds: { count, carry } = { count: 1, carry: {} }, chosen } = example
  const inputs = join(dir, 'input')
  const hasSamples = existsSync(inputs) || example.files.some(({ to }) => to.startsWith('input/'))
  const hasInput = chosen === undefined ? hasSamples : chosen.input !== undefined
  if (options.input !== undefined && !hasInput)
    throw new NightshiftError('NS_E_USAGE', `${example.name} takes no input`, {
      remedy: `its page says what can be changed: nightshift app new my-${example.name} --like ${example.name}`
    })
  const input = options.input ?? (hasInput ? join(inputs, chosen?.input ?? '') : undefined)
  const isRunning = options.data !== undefined || (await hasLocalCoordinator())
  const work = count === 1 ? undefined : await createScratchDirectory(join(cacheDirectory(), 'examples', 'unfinished'))
  const folder = work === undefined ? dir : join(work, example.name)
  const leaving = new WaitController()
  let shared: ThrowAwayCluster | undefined
  try {
    if (count > 1 && !isRunning && options.cluster === undefined) {
      say(`starting a coordinator and ${WORKERS} workers for all rounds`)
      await warnIfUnsandboxed(TERMINAL)
      shared = await throwAwayCluster({ workers: WORKERS, signal: leaving.signal })
    }
    const cluster = options.cluster ?? shared
    if (work !== undefined) await cp(dir, folder, { recursive: true })
    for (let round = 1; ; round++) {
      if (count > 1) say(`round ${round} of ${count}`)
      const end = await runToEnd({
        data: options.data,
        cluster,
        localCluster: isRunning ? undefined : WORKERS,
        input,
        partitioner: chosen?.partitioner,
        assembler: chosen?.assembler,
        param: chosen?.param,
        app: folder,
        name: `example ${example.name}`,
        out: options.out,
        output: options.output,
        placementTimeout: PLACEMENT_S,
        // With user input, the final result is printed as for any job.
        isStep: options.input === undefined || round < count
      })
      if (end.exitCode !== EXIT.done || round === count) return end
      for (const [from, to] of Object.entries(carry))
        await writeFile(join(folder, to), fileBytes(join(options.out, from)))
    }
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    return { exitCode: leaving.exitCode }
  } finally {
    leaving.close()
    await shared?.close()
    if (work !== undefined) await rm(work, { recursive: true, force: true })
  }
}
