import { NightshiftError } from '../../model/errors.ts'
import type { JobSpec } from '../../model/job.ts'
import type { ObstacleCounts, ReuseObstacle, ReuseView } from '../../model/reuse.ts'
import type { BlobRef, Store } from '../../model/services.ts'
import { jobEnded } from '../../model/states.ts'
import { countsOf } from '../../util/counts.ts'
import { listSize } from '../attempt.ts'
import type { ReusedResult } from '../events.ts'
import type { Job, JobRecord } from '../job-state.ts'
import { ReuseRules } from '../reuse/rules.ts'
import { appSeedOf } from '../scheduling/chunk-seed.ts'
import type { CoordinatorState } from '../state.ts'
import { CHUNKS, RESULTS } from '../tables.ts'
import type { StepContent } from './content/job-locks.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import type { JobStorage } from './job-storage.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'

/** @throws NS_E_JOB_UNKNOWN, or NS_E_JOB_STATE while the job runs, as its results can still be revoked */
function endedJob({ jobs }: CoordinatorState, user: string, id: string): JobRecord {
  const record = jobs.get(id)?.record
  if (record?.user !== user)
    throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id} to reuse`, {
      remedy: 'submit the job again with another --reuse, or without it'
    })
  if (jobEnded(record.state)) return record
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} cannot be reused before it has ended`, {
    remedy: `wait for it, or end it, which keeps its results: nightshift job abort ${id}`
  })
}

export function resolveReuse(state: CoordinatorState, user: string, id: string | undefined): Pick<JobSpec, 'reuse'> {
  return id === undefined ? {} : { reuse: { job: id, seed: appSeedOf(endedJob(state, user, id)) } }
}

interface Matching {
  readonly state: CoordinatorState
  readonly store: Pick<Store, 'get' | 'range'>
  readonly now: number
  readonly isStored: (file: BlobRef) => Promise<boolean>
  readonly onResult?: (result: ReusedResult) => Promise<void>
  readonly signal?: AbortSignal
}

/**
 * Finds the results that a job can take over, in one pass over the earlier job. Returns why the other chunks run.
 * @param inputs the hashes of the job's chunks
 */
export async function matchResults(job: Job, inputs: readonly string[], matching: Matching): Promise<ObstacleCounts> {
  const { state, store, now, isStored, onResult, signal } = matching
  const { user, spec } = job.record
  const earlier = endedJob(state, user, spec.reuse?.job ?? '')
  const { id, endedAt } = earlier
  const rules = new ReuseRules(state, job, earlier, now)
  const isMovable = ignoresPosition(spec)
  const keyOf = (input: string, index: number, count: number): string =>
    isMovable ? input : `${input} ${index} ${count}`
  const wanted = new Map<string, { readonly indexes: number[]; obstacle?: ReuseObstacle }>()
  for (const [index, input] of inputs.entries()) {
    const key = keyOf(input, index, inputs.length)
    const entry = wanted.getOrInsertComputed(key, () => ({ indexes: [] }))
    entry.indexes.push(index)
  }
  const unseen = new Set(inputs)
  for await (const chunk of CHUNKS.values(store, id)) {
    signal?.throwIfAborted()
    unseen.delete(chunk.input.sha256)
    const key = keyOf(chunk.input.sha256, chunk.index, earlier.chunkCount)
    const entry = wanted.get(key)
    if (entry === undefined) continue
    const result = rules.judge(chunk)
    entry.obstacle = typeof result === 'string' ? result : 'NOT_KEPT'
    if (typeof result === 'string') continue
    const files = await RESULTS.get(store, [id, chunk.index])
    if (files === undefined || !(await areStored(files, isStored))) continue
    wanted.delete(key)
    for (const index of entry.indexes) await onResult?.({ ...result, index, files })
  }
  if (earlier.endedAt !== endedAt)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was retried while its results were read`, {
      remedy: 'wait until it has ended'
    })
  const obstacles = [...wanted.values()].flatMap(({ indexes, obstacle }) =>
    indexes.map(index => obstacle ?? (unseen.has(inputs[index] ?? '') ? 'INPUT_CHANGED' : 'POSITION_CHANGED'))
  )
  return Object.fromEntries(countsOf(obstacles))
}

async function areStored(files: ReusedResult['files'], isStored: Matching['isStored']): Promise<boolean> {
  for (const file of files) if (!(await isStored(file))) return false
  return true
}

/** Chunks and result files in one event. */
const EVENT_ENTRIES = 1024
/** Database size of each of those. */
const ENTRY_BYTES = 1024

/** Posts the results that a job takes over, once all its chunks are posted. Returns undefined if it reuses no job. */
export async function postReusedResults(
  io: CoordinatorIo,
  job: Job,
  { run, content, signal }: { readonly run: number; readonly content: StepContent; readonly signal: AbortSignal }
): Promise<ObstacleCounts | undefined> {
  if (job.record.spec.reuse === undefined) return undefined
  const pending: ReusedResult[] = []
  let entries = 0
  const flush = async (): Promise<void> => {
    await io.reserve.admit(entries * ENTRY_BYTES)
    signal.throwIfAborted()
    const results = pending.splice(0)
    entries = 0
    io.post({ kind: 'reused', jobId: job.record.id, run, results })
    content.handOff(results.flatMap(({ files }) => files))
    await io.caughtUp()
  }
  const onResult = async (result: ReusedResult): Promise<void> => {
    pending.push(result)
    entries += 1 + listSize(result.files)
    if (entries >= EVENT_ENTRIES) await flush()
  }
  await io.caughtUp()
  const { state, store, clock } = io
  const inputs = job.chunks.map(({ input }) => input.sha256)
  const earlier = state.jobs.get(job.record.spec.reuse.job)
  const isStored = async (file: BlobRef): Promise<boolean> =>
    (await content.has(file.sha256)) ||
    (earlier !== undefined && (await adoptResult(io.storage.of(earlier), io.storage.of(job), content, file, signal)))
  const notReused = await matchResults(job, inputs, { state, store, now: clock.now(), isStored, onResult, signal })
  await flush()
  return notReused
}

/**
 * Gives a job a result file of an earlier, direct one: in its own staging area if it is direct too, and else in the
 * blob store. Returns false if the file is gone.
 */
async function adoptResult(
  earlier: JobStorage,
  { staging: to }: JobStorage,
  content: StepContent,
  file: BlobRef,
  signal: AbortSignal
): Promise<boolean> {
  const [{ sha256 }, from] = [file, earlier.staging]
  if (from === undefined || (await earlier.outsideSize(sha256)) === undefined) return false
  if ((await to?.find(sha256)) !== undefined) return true
  const object = await from.find(sha256)
  if (object !== undefined && !(await from.isIntact(object, signal))) return false
  const read = (): AsyncIterable<Uint8Array> => earlier.read(sha256, signal)
  if (to === undefined) await content.put(read(), { expect: sha256, signal })
  else await (object === undefined ? to.upload(file, read, signal) : to.copyFrom(from, object, file, signal))
  return true
}

/** What a job would take over. `inputs` is undefined if a plan cannot know its chunks. */
export async function planReuse(
  io: CoordinatorIo,
  job: Job,
  inputs: readonly string[] | undefined,
  signal: AbortSignal
): Promise<ReuseView | undefined> {
  const { reuse } = job.record.spec
  if (reuse === undefined || inputs === undefined) return reuse && { job: reuse.job }
  const { state, store, clock, blobs } = io
  const earlier = state.jobs.get(reuse.job)
  const isStored = async ({ sha256 }: BlobRef): Promise<boolean> =>
    (await blobs.has(sha256)) ||
    (earlier !== undefined && (await io.storage.of(earlier).outsideSize(sha256)) !== undefined)
  const notReused = await matchResults(job, inputs, { state, store, now: clock.now(), isStored, signal })
  const chunks = Object.values(notReused).reduce((left, count) => left - count, inputs.length)
  return { job: reuse.job, chunks, notReused }
}
