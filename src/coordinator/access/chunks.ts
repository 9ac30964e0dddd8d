import type { EnvironmentInput } from '../../data/blocks/task-inputs.ts'
import { formatByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { JobError } from '../../model/job.ts'
import { awaitsIngest } from '../../model/pending-hash.ts'
import { inputPathOf } from '../../model/result-names.ts'
import type { BlobRef } from '../../model/services.ts'
import { CHUNK_STEPS } from '../../model/states.ts'
import type { Limits } from '../../model/task.ts'
import { attemptsIn } from '../attempt.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { chunkEnvironment } from '../io/reference-run.ts'
import { isContentOf, grantContentAccess } from '../io/content/user-content.ts'
import { chunkRuns, chunkStep } from '../reports/profile/chunk-runs.ts'
import { JobProfile } from '../reports/profile/job-profile.ts'
import { appLimits, specOfApp } from '../scheduling/task.ts'
import type { Chunk, Job, JobRecord } from '../job-state.ts'
import { CHUNKS, RESULTS } from '../tables.ts'
import { hasResults } from '../kept-results.ts'
import { type AssetChoices, pinnedChoices } from '../../model/asset.ts'

/** A chunk's full app input and its outcome. */
export interface ChunkView {
  readonly jobId: string
  readonly chunk: number
  readonly state: Chunk['state']
  /** `name@version` of the app that ran it, or will */
  readonly app: string
  /** content of `data.bin`; `isHere` if it can be downloaded */
  readonly input: BlobRef & { readonly isHere: boolean }
  /** the input file that it came from, if it is one */
  readonly inputPath?: string | undefined
  readonly environment: EnvironmentInput
  /** the versions of its assets, by slot */
  readonly assets?: AssetChoices | undefined
  readonly timeoutMs: number
  /** whether an app on a stock python image runs in python-wasm */
  readonly allowWasm: boolean
  /** result files, from acceptance until they are released */
  readonly result?: readonly FileRef[]
  /** the job that computed the result, and the chunk's number there */
  readonly reused?: { readonly job: string; readonly chunk: number }
  readonly error?: JobError
  readonly attempts: readonly AttemptView[]
}

/** @throws NS_E_USAGE when the job has no such chunk */
export async function viewChunk(io: CoordinatorIo, record: JobRecord, index: number): Promise<ChunkView> {
  const { id, chunkCount } = record
  await io.flushed()
  const chunk = await CHUNKS.get(io.store, [id, index])
  if (chunk === undefined && index < chunkCount && record.open !== undefined)
    throw new NightshiftError('NS_E_JOB_STATE', `chunk ${index} of job ${id} was consumed, and is released`, {
      remedy: 'use the copy that its consumer has kept'
    })
  if (chunk === undefined)
    throw new NightshiftError(
      'NS_E_USAGE',
      chunkCount === 0
        ? `job ${id} has no chunks yet`
        : `job ${id} has no chunk ${index}: its ${chunkCount} chunks are numbered from 0`,
      { remedy: `"nightshift job tasks ${id}" lists them` }
    )
  const spec = specOfApp(record.spec, chunk.app ?? 0)
  const { name, version } = spec.app.manifest
  const result = hasResults(record) ? await RESULTS.get(io.store, [id, index]) : undefined
  const isLost = record.state === 'COMPLETED' && chunk.state === 'FAILED'
  await grantContentAccess(io, record, isLost ? 'kept' : 'piece', [chunk.input])
  await grantContentAccess(io, record, 'result', result ?? [])
  // content released by a finished job may still be stored for another user's job
  const isTheirs = io.hasAllContent(record.user) || (await isContentOf(io, record.user, chunk.input.sha256))
  const { sha256, size } = chunk.input
  const isInBucket = record.direct !== undefined && !awaitsIngest(chunk.input)
  return {
    jobId: id,
    chunk: index,
    state: chunk.state,
    app: `${name}@${version}`,
    input: { sha256, size, isHere: isTheirs && (isInBucket || (await io.blobs.has(sha256))) },
    inputPath: inputPathOf(spec, chunk),
    environment: chunkEnvironment({ ...record, spec }, index, sha256),
    assets: pinnedChoices(spec.app.assets),
    timeoutMs: appLimits(spec).wallMs,
    allowWasm: spec.config.allowWasm,
    ...(result === undefined ? {} : { result }),
    ...(chunk.error === undefined ? {} : { error: chunk.error }),
    ...(chunk.reused === undefined ? {} : { reused: { job: chunk.reused.job, chunk: chunk.reused.chunk } }),
    attempts: attemptViews(chunk)
  }
}

export type AttemptView = ReturnType<typeof attemptViews>[number] & Pick<ChunkView, 'inputPath'>

export function attemptViews(chunk: Chunk) {
  return chunk.attempts.map(attempt => ({
    chunk: chunk.index,
    epoch: attempt.epoch,
    worker: attempt.worker,
    state: attempt.state,
    // until its result is accepted an attempt has cost nothing
    price: formatByc(attempt.mostMs === undefined ? attempt.price : 0n),
    ...('reason' in attempt ? { reason: attempt.reason } : {}),
    ...(attempt.usage === undefined ? {} : { usage: attempt.usage }),
    chunkState: chunk.state,
    // hash of the accepted result's file list
    ...(chunk.value === undefined ? {} : { result: chunk.value }),
    ...(chunk.error === undefined ? {} : { error: chunk.error })
  }))
}

/** Polls of a running job between full scans. */
const FULL_SCAN_INTERVAL = 50

/**
 * Tracks per-chunk progress. A poll visits only chunks that may have changed, so a chunk that was reopened and decided
 * again between polls shows up at the next full scan.
 */
export class ChunkWatch {
  readonly #io: CoordinatorIo
  readonly #job: Job
  /** Index into `CHUNK_STEPS` for each chunk. Mutated by the next poll. */
  steps = new Uint8Array()
  #open: readonly number[] = []
  #freshFrom = 0
  #state = ''
  #polls = 0

  constructor(io: CoordinatorIo, job: Job) {
    this.#io = io
    this.#job = job
  }

  /** Flat pairs of chunk index and new step; undefined if most chunks changed. */
  async poll(): Promise<readonly number[] | undefined> {
    const { record, chunks, active, needsAttempt, freshFrom } = this.#job
    const { state } = record
    // it may have had a billion chunks
    if (record.open !== undefined) return this.#polls++ === 0 ? undefined : []
    const open = [...active, ...needsAttempt]
    const changes: number[] = []
    const note = (index: number, step: number): void => {
      if (this.steps[index] === step) return
      this.steps[index] = step
      changes.push(index, step)
    }
    let isNew = this.steps.length !== record.chunkCount
    if (!isNew && state === 'RUNNING' && this.#state === 'RUNNING' && ++this.#polls % FULL_SCAN_INTERVAL !== 0) {
      const candidates = new Set([...this.#open, ...open])
      for (let index = this.#freshFrom; index < freshFrom; index++) candidates.add(index)
      for (const index of candidates) note(index, stepOf(this.#io, record, chunks[index]))
    } else {
      const steps = await allSteps(this.#io, this.#job)
      isNew = this.steps.length !== steps.length
      if (isNew) this.steps = new Uint8Array(steps.length)
      steps.forEach((step, index) => note(index, step))
    }
    this.#state = state
    this.#open = open
    this.#freshFrom = freshFrom
    return isNew || changes.length > this.steps.length / 2 ? undefined : changes
  }
}

async function allSteps(io: CoordinatorIo, { record, chunks }: Job): Promise<Uint8Array> {
  const steps = new Uint8Array(record.chunkCount)
  if (chunks.length > 0) for (const chunk of chunks) steps[chunk.index] = stepOf(io, record, chunk)
  else if (record.state === 'COMPLETED' && record.verified === record.chunkCount)
    steps.fill(CHUNK_STEPS.indexOf('done'))
  else {
    await io.flushed()
    for await (const chunk of CHUNKS.values(io.store, record.id)) steps[chunk.index] = stepOf(io, record, chunk)
  }
  return steps
}

const stepOf = ({ state }: CoordinatorIo, { id }: JobRecord, chunk: Chunk | undefined): number =>
  CHUNK_STEPS.indexOf(chunk === undefined ? 'waiting' : chunkStep(state, id, chunk))

export async function chunkProfile(io: CoordinatorIo, job: Job): Promise<JobProfile> {
  const { id, spec } = job.record
  const profile = new JobProfile()
  const limitsByApp: Limits[] = []
  await io.flushed()
  for await (const stored of CHUNKS.values(io.store, id)) {
    // the job goes on during the scan, and a lease that has ended since would look queued
    const isLeased = attemptsIn(stored, 'LEASED', 'RUNNING').length > 0
    const chunk = (isLeased ? await CHUNKS.get(io.store, [id, stored.index]) : undefined) ?? stored
    const limits = (limitsByApp[chunk.app ?? 0] ??= appLimits(specOfApp(spec, chunk.app ?? 0)))
    profile.add(chunk.index, chunkStep(io.state, id, chunk), chunkRuns(io.state, id, chunk, limits, io.clock.now()))
  }
  return profile
}
