import {
  check,
  compare,
  type ResultCheckerOutcome,
  resultCheckerLimits,
  type RunChecker
} from '../../data/blocks/result-checker.ts'
import { blobInputs, type EnvironmentInput } from '../../data/blocks/task-inputs.ts'
import { resultCheckerOf } from '../../model/block.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { fileListProblem, type FileRef, resultHash } from '../../model/files.ts'
import type { Reason } from '../../model/reasons.ts'
import type { ChunkStore } from '../../model/services.ts'
import { chunkTaskId, type FailureClass, type InputFile, taskId } from '../../model/task.ts'
import { discardFile } from '../../runtime/warm/warm-process.ts'
import { WarmPool } from '../../runtime/warm/warm-pool.ts'
import type { CoordinatorEffect, ResultToCheck } from '../effects.ts'
import type { ReferenceOutcome, ResultsChecked } from '../events.ts'
import { chunkSeed } from '../scheduling/chunk-seed.ts'
import { appLimits, chunkCountFor, specOfApp } from '../scheduling/task.ts'
import type { Job, JobRecord } from '../job-state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { fetchFiles } from './result-files.ts'
import { type BlockRun, runBlock } from './run-block.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { compareStoredResults } from './compare-results.ts'
import { pinnedCpus } from '../verification/machine-traits.ts'
import { checkerConfigOf, withCheckerRequirements } from '../../model/checker-config.ts'
import { checksInParallel } from '../verification/local-checks.ts'

/** Runs a chunk on the coordinator when worker results cannot decide it. */
export async function runReference(
  io: CoordinatorIo,
  job: Job,
  store: ChunkStore,
  { attempt, isWarm, after }: Omit<Extract<CoordinatorEffect, { kind: 'run-reference' }>, 'kind'>,
  signal: AbortSignal
): Promise<ReferenceOutcome> {
  const content = io.locks.openStep(job.record.id, store)
  const ownPool =
    after === undefined ? undefined : new WarmPool({ slots: 1, memoryMiB: () => Infinity, idleMs: Infinity })
  const how = {
    id: taskId(attempt),
    cpus: pinnedCpus(io.state, job),
    isWarm: isWarm === true || after !== undefined,
    pool: ownPool ?? io.pool,
    skipsQueue: true,
    signal
  }
  try {
    for (const index of after ?? [])
      await replayChunk(io, job, { index, app: job.chunks[attempt.chunk]?.app ?? 0 }, how)
    const files: FileRef[] = []
    // the sandbox reports every error of `collect` alike
    const storing: { error?: NightshiftError } = {}
    const outcome = await runBlock(io, {
      ...how,
      ...(await chunkTask(store, job, attempt.chunk)),
      onLog: (stream, text) => io.logs.add(attempt, 'coordinator', stream, text),
      collect: async file => {
        const ref = await content.put(file.data, { signal }).catch((error: unknown) => {
          storing.error = asNightshiftError(error)
          throw error
        })
        files.push({ path: file.path, size: ref.size, sha256: ref.sha256 })
      }
    })
    if (storing.error?.code === 'NS_E_DISK') throw storing.error
    const problem = outcome.ok ? fileListProblem(files, appLimits(job.record.spec)) : undefined
    if (problem !== undefined) return failed('app', { code: 'OUTPUT_INVALID', text: `its result ${problem}` })
    if (outcome.ok) return { ok: true, value: resultHash({ exitCode: 0, files }), files, usage: outcome.usage }
    return {
      ok: false,
      usage: outcome.usage,
      failureClass: outcome.failureClass,
      reason: { code: outcome.code, text: outcome.message },
      exitCode: outcome.exitCode ?? 0,
      stderrTail: outcome.logs.stderr.slice(-2000)
    }
  } catch (error) {
    const { code, message } = asNightshiftError(error)
    return failed('node', { code: code === 'NS_E_DISK' ? 'DISK_FULL' : 'SANDBOX_UNAVAILABLE', text: message })
  } finally {
    content.close()
    await ownPool?.close()
  }
}

/**
 * Runs a chunk only for what it leaves in the process.
 * @throws if that cannot be done, as for a chunk that a worker has made up
 */
async function replayChunk(
  io: CoordinatorIo,
  job: Job,
  { index, app }: { readonly index: number; readonly app: number },
  how: Pick<BlockRun, 'id' | 'signal'>
): Promise<void> {
  if (job.chunks[index] === undefined) throw new NightshiftError('NS_E_BLOB_MISSING', `the job has no chunk ${index}`)
  await io.storage.of(job).withChunk(index, async store => {
    const outcome = await runBlock(io, { ...how, ...(await chunkTask(store, job, index, app)), collect: discardFile })
    if (!outcome.ok) throw new NightshiftError('NS_E_APP_FAILED', `chunk ${index} failed: ${outcome.message}`)
  })
}

function failed(failureClass: FailureClass, reason: Reason): ReferenceOutcome {
  return { ok: false, failureClass, reason, exitCode: 0, stderrTail: '' }
}

/**
 * Runs the built-in comparator, or the app's result checker in the app's sandbox: on one result, or on two to compare.
 * The files of the results are fetched first.
 */
export async function runResultChecker(
  io: CoordinatorIo,
  job: Job,
  store: ChunkStore,
  index: number,
  results: readonly ResultToCheck[],
  signal: AbortSignal
): Promise<ResultsChecked> {
  const { id } = job.record
  const spec = specOfApp(job.record.spec, job.chunks[index]?.app ?? 0)
  const unavailableAt = new Set<string>()
  const done = (found: Pick<ResultsChecked, 'verdict' | 'text' | 'comparison'>): ResultsChecked => ({
    kind: 'results-checked',
    jobId: id,
    chunk: index,
    values: results.map(({ value }) => value),
    unavailableAt: [...unavailableAt],
    ...found
  })
  return await io.locks.withStep(id, store, async content => {
    for (const { files, from } of results) {
      const wanted = { files, from: from.filter(peer => peer !== io.state.self) }
      if (!(await fetchFiles(io, content, wanted, unavailableAt, signal)))
        return done({ text: 'the result files could not be fetched' })
    }
    const entrypoint = resultCheckerOf(spec.app.manifest)
    const lists = results.map(({ files }) => files)
    if (entrypoint === undefined) return done(await compareStoredResults(io, job, store, index, lists, signal))
    const dirs = await Promise.all(lists.map(async files => await blobInputs(files, store)))
    const base = await chunkTask(store, job, index)
    const app = withCheckerRequirements(base.block)
    const run: RunChecker = async extraInputs =>
      await runBlock(io, {
        ...base,
        id: `${id}-check-${index}`,
        block: { ...app, manifest: { ...app.manifest, entrypoint } },
        extraInputs,
        limits: resultCheckerLimits(app.manifest, base.limits),
        skipsQueue: checksInParallel(job),
        signal,
        onLog: (stream, text) => io.logs.add({ jobId: id, chunk: index, epoch: 0 }, entrypoint, stream, text),
        collect: discardFile
      })
    const opinion = await askChecker(run, dirs)
    // a moment of load on this machine must not cost a volunteer its pay
    if (opinion.verdict === 'failed' && checkerConfigOf(app.manifest) !== undefined)
      return done(await askChecker(run, dirs))
    if (opinion.verdict !== undefined) return done(opinion)
    // a check that cannot run is retried indefinitely, so a result whose files prevent it from running must fail
    const empty = dirs.map(() => [])
    const runsWithoutThem = (await askChecker(run, empty)).verdict !== undefined
    return done(runsWithoutThem ? { verdict: 'failed', ...(await askChecker(run, dirs)) } : opinion)
  })
}

async function askChecker(
  run: RunChecker,
  [first = [], second]: readonly (readonly InputFile[])[]
): Promise<ResultCheckerOutcome> {
  try {
    return second === undefined ? await check(run, first) : await compare(run, first, second)
  } catch (error) {
    return { text: asNightshiftError(error).message }
  }
}

/** Gives the app the same task here as on a worker. */
async function chunkTask(
  store: ChunkStore,
  job: Job,
  index: number,
  app = job.chunks[index]?.app ?? 0
): Promise<Pick<BlockRun, 'block' | 'chunk' | 'input' | 'output' | 'env' | 'limits' | 'images'>> {
  const spec = specOfApp(job.record.spec, app)
  const input = job.chunks[index]?.input ?? { sha256: '', size: 0 }
  return {
    block: spec.app,
    chunk: index,
    input: { directory: 'TASK_DIR', files: await blobInputs([{ path: 'data.bin', ...input }], store) },
    output: 'TASK_RESULTS_DIR',
    env: chunkEnvironment({ ...job.record, spec }, index, input.sha256),
    limits: appLimits(spec),
    images: spec.images
  }
}

/** The app's environment for a chunk, identical to a worker's. */
export function chunkEnvironment(record: JobRecord, chunk: number, inputHash: string): EnvironmentInput {
  const { id, chunkCount, spec } = record
  return {
    kind: 'app',
    params: spec.params.app,
    jobId: id,
    taskId: chunkTaskId({ jobId: id, chunk }),
    chunk,
    chunkCount: chunkCountFor(spec, chunkCount),
    seed: chunkSeed(record, chunk, inputHash).toHex(),
    ...(ignoresPosition(spec) ? { hidesPosition: true } : {})
  }
}
