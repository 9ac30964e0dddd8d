import { createHash } from 'node:crypto'
import { chunkFiles, noChunks } from '../../data/blocks/task-files.ts'
import { builtinEngines, partitionerFor } from '../../data/engines/engines.ts'
import { isolatedPartitioner } from '../../data/engines/process/engine-process.ts'
import { type Warn, Warnings } from '../../data/engines/warnings.ts'
import type { ByteRange, ChunkData } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type FileRef, totalSize } from '../../model/files.ts'
import { isBuiltin, type JobSpec } from '../../model/job.ts'
import { newJobId } from '../../model/task.ts'
import { LIMITS } from '../../model/limits.ts'
import type { ChunkRef } from '../../model/pending-hash.ts'
import type { BlobRef } from '../../model/services.ts'
import { blobSource, bypassSource } from '../../data/sources/input-files.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import { taskOf } from '../scheduling/task.ts'
import type { Job, JobRecord } from '../job-state.ts'
import { CUTS } from '../tables.ts'
import { isListed, BucketListing } from './buckets/listing.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { Destination } from './destination.ts'
import { hashedSource, hashJobSource, ingestEarly } from './ingest.ts'
import { requireJobQuota } from './memory-quota.ts'
import type { StepContent } from './content/job-locks.ts'
import { processLimits } from './run-engine.ts'
import { scanInput } from './scan-input.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { EqualChunks } from './equal-chunks.ts'
import { acquireUserPermit } from './user-permits.ts'
import { postReusedResults } from './reuse.ts'
import { whenSpace } from '../../fs/disk-reserve.ts'
import { cutInSandbox, partitionInSandbox } from './partition-in-sandbox.ts'

const EVENT_CHUNKS = 256

/**
 * Splits a job's input into chunks, posts them as they are stored, and then posts the task that all of them share.
 * A large input is only scanned for its chunk boundaries here, and copied while the job runs: see ingest.ts.
 * @param run the number of this partitioning: chunks of an earlier one are ignored
 * @throws NS_E_NO_CHUNKS, NS_E_CHUNK_HOLE, NS_E_ENGINE_FAILED and the errors of built-in engines
 */
export async function partitionJob(io: CoordinatorIo, job: Job, run: number, signal: AbortSignal): Promise<void> {
  const { record } = job
  await io.locks.withStep(record.id, io.blobs, async content => {
    content.waitForSpace = await io.waits.spaceWaiter(record.id, signal)
    // any other job has done this while it fetched its input
    if ((record.spec.dataSource ?? record.spec.inputFrom) === undefined)
      await (await Destination.open(io, record, signal))?.checkAtStart()
    const usualBytes = defaultChunkBytes(io, record.spec)
    const warnings = new Warnings()
    const equal = ignoresPosition(record.spec) ? new EqualChunks() : undefined
    let count = 0
    let pending: ChunkRef[] = []
    const postPending = (): void => {
      requireJobQuota(io.state, job, count)
      if (pending.length > 0)
        io.post({ kind: 'chunks', jobId: record.id, run, first: count - pending.length, inputs: pending })
      content.handOff(pending)
      pending = []
    }
    for await (const chunk of jobChunks(io, { job, content, options: { signal, usualBytes, warn: warnings.warn } })) {
      signal.throwIfAborted()
      pending.push(chunk)
      equal?.add(chunk, count)
      checkCount(++count)
      if (pending.length >= EVENT_CHUNKS) postPending()
    }
    signal.throwIfAborted()
    postPending()
    if (equal?.warning !== undefined) warnings.warn(equal.warning)
    if (count === 0 && record.open === undefined) throw noChunks('the partitioner made no chunk')
    const notReused = await postReusedResults(io, job, { run, content, signal })
    const revisions = record.spec.revisions?.length ?? 0
    const task = await content.put(Buffer.from(JSON.stringify(taskOf(record.spec, count))), {
      maxBytes: LIMITS.specBytes
    })
    await io.blobs.sync()
    signal.throwIfAborted()
    io.post({
      kind: 'partitioned',
      jobId: record.id,
      run,
      task,
      revisions,
      notReused,
      usualBytes,
      warnings: warnings.texts
    })
  })
}

/** A counted or assumed number of chunks. */
export interface ChunkCount {
  readonly count: number
  /** mean chunk size */
  readonly inputBytes: number
  /** if false, `why` explains the assumption */
  readonly exact: boolean
  readonly why?: string
  /** time spent partitioning and counting */
  readonly tookMs?: number
}

/**
 * Counts the chunks for a plan. Runs a built-in partitioner and discards its output; a custom one is not run without
 * payment. For a job that reuses results it also returns their hashes.
 * @param assumed chunk count for a custom partitioner
 */
export async function countChunks(
  io: CoordinatorIo,
  { user, spec }: Pick<JobRecord, 'user' | 'spec'>,
  assumed: number | undefined,
  signal: AbortSignal
): Promise<ChunkCount & { readonly hashes?: readonly string[] }> {
  if (startsEmpty(spec)) {
    const why = 'an open job has no total: estimates are for one chunk, or as many as --chunks'
    return { count: assumed ?? 1, inputBytes: 0, exact: false, why }
  }
  if ('block' in spec.partitioner) {
    const bytes = totalSize(spec.source)
    const count = assumed ?? 1
    const why =
      assumed === undefined
        ? 'its partitioner is a block, which is not run for a plan: ' +
          'estimates are for one chunk; set the count with --chunks'
        : 'set by --chunks: its partitioner is a block, which is not run for a plan'
    return { count, inputBytes: Math.ceil(bytes / count), exact: false, why }
  }
  let [count, size] = [0, 0]
  const found: Omit<FileRef, 'size'>[] = []
  const add = async (data: AsyncIterable<Uint8Array>, path = ''): Promise<void> => {
    const hash = spec.reuse && createHash('sha256')
    for await (const part of data) {
      size += part.length
      hash?.update(part)
    }
    if (hash !== undefined) found.push({ path, sha256: hash.digest('hex') })
    checkCount(++count)
  }
  const counted = (chunks: typeof found) => ({
    count,
    inputBytes: Math.ceil(size / count),
    exact: true,
    // a plan does not fetch a remote input
    ...(spec.reuse === undefined || spec.dataSource !== undefined ? {} : { hashes: chunks.map(({ sha256 }) => sha256) })
  })
  const engine = await partitionerFor(spec.partitioner.builtin, blobSource(io.blobs, spec.source))
  if (engine !== undefined && 'program' in engine) {
    const jobId = newJobId(io.random)
    const content = io.locks.openStep(jobId, io.blobs)
    try {
      const source = await hashedSource(io, spec.source, content, signal)
      const run = { engine, jobId, user, spec: { ...spec, source }, signal, keepsLog: false }
      await cutInSandbox(io, run, async ({ data, path }) => await add(data, path))
    } finally {
      io.locks.releaseJob(jobId)
    }
    return counted(found.length === 0 ? found : chunkFiles(found))
  }
  const release = await acquireUserPermit(io, `plan ${user}`, LIMITS.concurrentPlans, signal)
  try {
    const options = { signal, usualBytes: defaultChunkBytes(io, spec) }
    const scanned = await scanInput(io, { user, spec }, options)
    if (scanned !== undefined) [count, size] = [scanned.length, totalSize(scanned)]
    else
      for await (const chunk of builtinChunks(io, { user, spec }, spec.partitioner.builtin, options)) await add(chunk)
  } finally {
    release()
  }
  if (count === 0) throw noChunks('the partitioner made no chunk')
  return counted(found)
}

/**
 * The chunks of a remote input, which a plan lists but does not read.
 * @param files empty if the listing has failed
 */
export function countListed(
  { partitioner, params }: JobSpec,
  files: readonly { readonly size?: number }[],
  assumed: number | undefined
): ChunkCount {
  const bytes = files.reduce((sum, { size = 0 }) => sum + size, 0)
  const { n, num_replicas: replicas } = params.partitioner
  const isReplicated = isBuiltin(partitioner, 'replicate')
  if (files.length > 0 && (isReplicated || isBuiltin(partitioner, 'passthrough'))) {
    const count = files.length * (isReplicated ? Number(n ?? replicas) : 1)
    return { count, inputBytes: Math.ceil(bytes / files.length), exact: true }
  }
  const count = assumed ?? Math.max(1, files.length)
  const why = files.length === 0 ? 'the input was not listed' : 'a plan does not read a remote input; see --chunks'
  return { count, inputBytes: Math.ceil(bytes / count), exact: false, why }
}

/** Any other job without input has one empty chunk. */
function startsEmpty({ config, source, partitioner }: JobSpec): boolean {
  return config.open === true && source.length === 0 && !isBuiltin(partitioner, 'params')
}

function checkCount(count: number): void {
  if (count > LIMITS.chunksPerJob)
    throw new NightshiftError('NS_E_TOO_LARGE', `the partitioner made more than ${LIMITS.chunksPerJob} chunks`, {
      remedy: 'choose larger chunks'
    })
}

interface CutOptions {
  readonly signal: AbortSignal
  readonly usualBytes: number
  readonly warn?: Warn
  readonly note?: (notes: unknown) => Promise<void>
}

interface Cutting {
  readonly job: Job
  readonly content: StepContent
  readonly options: CutOptions
}

async function* jobChunks(io: CoordinatorIo, cutting: Cutting): AsyncGenerator<ChunkRef> {
  const { job, content, options } = cutting
  if (startsEmpty(job.record.spec)) return
  const direct = io.storage.direct(job)
  if (direct !== undefined || isListed(job.record)) {
    if (isListed(job.record) && job.record.spec.reuse !== undefined) await direct?.input.hashAll(options.signal)
    yield* new BucketListing(io, job.record).chunks(job.record.spec.source)
    return
  }
  const scanned = await scanJob(io, cutting)
  if (scanned === undefined) await hashJobSource(io, job, content, options.signal)
  yield* scanned ?? storedChunks(io, cutting)
}

async function scanJob(
  io: CoordinatorIo,
  { job, content, options }: Cutting
): Promise<readonly ChunkRef[] | undefined> {
  const step = io.steps.start(job.record.id, totalSize(job.record.spec.source))
  let first: Promise<ChunkRef> | undefined
  const onFirst = (chunk: ChunkRef): void => {
    first = ingestEarly(io, job, content, chunk, options.signal)
  }
  try {
    const scanned = await scanInput(io, job.record, { ...options, onProgress: step.add, onFirst })
    return first === undefined ? scanned : scanned?.with(0, await first)
  } finally {
    step.end()
    await first
  }
}

async function* storedChunks(io: CoordinatorIo, { job, content, options }: Cutting): AsyncGenerator<BlobRef> {
  const { signal } = options
  const { spec } = job.record
  if ('block' in spec.partitioner) {
    yield* await partitionInSandbox(io, job, spec.partitioner.block, content, options)
    return
  }
  const engine = await partitionerFor(spec.partitioner.builtin, blobSource(io.blobs, spec.source))
  if (engine !== undefined && 'program' in engine) {
    yield* await partitionInSandbox(io, job, engine, content, options)
    return
  }
  if (spec.partitioner.builtin === 'passthrough' && spec.source.length > 0) {
    yield* wholeFiles(io, content, spec.source)
    return
  }
  const step = io.steps.start(job.record.id, totalSize(spec.source))
  const { builtin } = spec.partitioner
  const note = async (notes: unknown): Promise<void> => {
    if (isBuiltin(spec.assembler, builtin)) await io.store.batch([CUTS.put(job.record.id, notes)])
  }
  try {
    const cut = () => builtinChunks(io, job.record, builtin, { ...options, note }, step.count)
    yield* store(content, countedFirst(cut, spec), spec.source, signal)
  } finally {
    step.end()
  }
}

/** Allows for a compressed input, and for a first chunk that is larger than most. */
const COUNT_MARGIN = 10

/** Storing a million chunks takes minutes. If the first suggests too many, counts them before any is stored. */
async function* countedFirst(cut: () => AsyncIterable<ChunkData>, spec: JobSpec): AsyncGenerator<ChunkData> {
  const tinyBytes = Math.min(LIMITS.inlineBytes, (COUNT_MARGIN * totalSize(spec.source)) / LIMITS.chunksPerJob)
  let [count, isCounting] = [0, isBuiltin(spec.partitioner, 'replicate')]
  for await (const chunk of cut()) {
    checkCount(++count)
    if (isCounting) continue
    const start = count === 1 ? await head(chunk, tinyBytes) : undefined
    if (start === undefined) yield chunk
    else if ('rest' in start) yield Object.assign(start.rest, { file: chunk.file })
    else isCounting = true
  }
  if (isCounting) yield* cut()
}

/** Disk usage of a chunk record and its copies. Other chunks account for it when their content is stored. */
const CHUNK_RECORD_BYTES = 1024

/** Uses each input file as one chunk. */
async function* wholeFiles(
  io: CoordinatorIo,
  content: StepContent,
  files: readonly FileRef[]
): AsyncGenerator<BlobRef> {
  for (const { path, sha256, size } of files) {
    if (!(await content.has(sha256)))
      throw new NightshiftError('NS_E_BLOB_MISSING', `the input file ${path} is no longer stored`)
    await whenSpace(async () => await io.reserve.admit(CHUNK_RECORD_BYTES), content.waitForSpace)
    await whenSpace(async () => await io.blobs.copy(sha256), content.waitForSpace)
    yield { sha256, size }
  }
}

async function* builtinChunks(
  io: CoordinatorIo,
  { user, spec }: Pick<JobRecord, 'user' | 'spec'>,
  name: string,
  options: CutOptions,
  count: (data: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array> = data => data
): AsyncGenerator<ChunkData> {
  const engine = builtinEngines.partitioner(name, spec.source)
  if (engine === undefined || 'program' in engine)
    throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `this version has no built-in partitioner ${name}`)
  const source = spec.source.length === 0 ? bypassSource() : blobSource(io.blobs, spec.source)
  const counted = source.map(file => ({ ...file, open: (range?: ByteRange) => count(file.open(range)) }))
  const yielder = new TimeSlicer()
  const partition = isolatedPartitioner(engine, processLimits(io, user))
  for await (const chunk of partition(counted, spec.params.partitioner, options)) {
    // yield explicitly, as a million small chunks may never block on I/O
    await yielder.yieldIfDue()
    options.signal.throwIfAborted()
    yield chunk
  }
}

/** Bounds of the default chunk size. */
export const MIN_DEFAULT_CHUNK_BYTES = 1024 ** 2
const MAX_DEFAULT_CHUNK_BYTES = 64 * 1024 ** 2
/** Enough chunks for all slots to finish at about the same time. */
const CHUNKS_PER_SLOT = 8

function defaultChunkBytes({ state }: CoordinatorIo, { source, reuse }: JobSpec): number {
  // the same boundaries, however the input and the pool have changed
  const earlier = state.jobs.get(reuse?.job ?? '')?.record.usualBytes
  if (earlier !== undefined) return earlier
  let slots = 0
  for (const { connected, offer } of state.workers.values()) slots += connected ? (offer?.slotsTotal ?? 0) : 0
  const share = Math.ceil(totalSize(source) / (CHUNKS_PER_SLOT * Math.max(1, slots)))
  return Math.min(MAX_DEFAULT_CHUNK_BYTES, Math.max(MIN_DEFAULT_CHUNK_BYTES, share))
}

/** Stores small chunks concurrently, since per-write latency would dominate. */
async function* store(
  content: StepContent,
  chunks: AsyncIterable<ChunkData>,
  source: readonly FileRef[],
  signal: AbortSignal
): AsyncGenerator<ChunkRef> {
  const indexes = new Map(source.length > 1 ? source.map(({ path }, index) => [path, index]) : [])
  let window: Promise<ChunkRef>[] = []
  for await (const chunk of chunks) {
    const file = indexes.get(chunk.file ?? '')
    const put = async (data: AsyncIterable<Uint8Array> | Uint8Array): Promise<ChunkRef> => {
      const stored = await content.put(data, { signal })
      return file === undefined ? stored : { ...stored, file }
    }
    const start = await head(chunk, LIMITS.inlineBytes)
    if ('whole' in start) {
      const stored = put(start.whole)
      // awaited later; an unhandled rejection until then would kill the process
      stored.catch(() => undefined)
      window.push(stored)
    } else window.push(Promise.resolve(await put(start.rest)))
    if (window.length >= EVENT_CHUNKS) {
      yield* await Promise.all(window)
      window = []
    }
  }
  yield* await Promise.all(window)
}

/** Buffers content of up to `maxBuffered` bytes, and streams anything longer. */
async function head(
  data: AsyncIterable<Uint8Array>,
  maxBuffered: number
): Promise<{ whole: Uint8Array } | { rest: AsyncIterable<Uint8Array> }> {
  const iterator = data[Symbol.asyncIterator]()
  const parts: Uint8Array[] = []
  let size = 0
  for (;;) {
    const next = await iterator.next()
    if (next.done === true) return { whole: Buffer.concat(parts) }
    parts.push(Buffer.from(next.value))
    size += next.value.length
    if (size > maxBuffered) break
  }
  return {
    rest: (async function* () {
      yield* parts
      for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) yield next.value
    })()
  }
}
