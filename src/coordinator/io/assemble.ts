import { blobInputs } from '../../data/blocks/task-inputs.ts'
import { FILE_BYTES, layoutResults, resultsIndex, tooManyResults } from '../../data/blocks/task-files.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { isolatedAssembler } from '../../data/engines/process/engine-process.ts'
import { Warnings } from '../../data/engines/warnings.ts'
import { filePathOf } from '../../fs/key-path.ts'
import type {
  Assembler,
  Block,
  ChunkResult,
  JobOutputFile,
  OutputMode,
  OutputSink,
  ProgramEngine,
  ResultSet
} from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { countImpliedDirs, type FileRef, totalSize } from '../../model/files.ts'
import { isBuiltin } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { inputPathOf, keepsNames, resultNamer } from '../../model/result-names.ts'
import type { InputFile, Task } from '../../model/task.ts'
import { collectBytes } from '../../util/byte-queue.ts'
import type { Job } from '../job-state.ts'
import { hasReleasedResults, requireAllResults } from '../open-jobs.ts'
import { CHUNKS, CUTS, RESULTS } from '../tables.ts'
import { stagedAmong } from './buckets/window-results.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import type { StepContent } from './content/job-locks.ts'
import { writeOutputs } from './content/output-list.ts'
import { grantContentAccess } from './content/user-content.ts'
import { type EngineRun, processLimits, runEngine } from './run-engine.ts'
import { acquireUserPermit } from './user-permits.ts'
import { ignoredFileTest } from '../../data/compare/rules.ts'

interface Assembled {
  readonly outputs: number
  readonly resultBytes: number
  readonly warnings: readonly string[]
}

type AssembleContext = Required<Pick<EngineRun, 'signal' | 'warn'>>

/** Assembles the decided results and stores the output with its file list. Failed chunks contribute no files. */
export async function assembleJob(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<Assembled> {
  const { record } = job
  if (record.spec.dataDestination !== undefined) requireAllResults(record)
  const isEmpty = (record.open ?? record.leftOut) !== undefined && record.verified === 0
  if (isEmpty || hasReleasedResults(record)) return { outputs: 0, resultBytes: 0, warnings: [] }
  await io.storage.of(job).flush(signal)
  return await assembleResults(io, job, resultSet(io, job), signal, async files => {
    // the user may be downloading results that are also output files
    await grantContentAccess(io, record, 'kept', files)
    await io.blobs.sync()
    await writeOutputs(io, record.id, files, signal)
  }).catch((error: unknown) => {
    throw withRetryHint(error, record.id)
  })
}

/** Runs the job's assembler. Its files are protected from garbage collection until `keep` has recorded them. */
export async function assembleResults(
  io: CoordinatorIo,
  job: Job,
  results: ResultSet,
  signal: AbortSignal,
  keep: (files: readonly JobOutputFile[]) => Promise<void>
): Promise<Assembled> {
  const { id, user, spec } = job.record
  const engine = 'block' in spec.assembler ? spec.assembler.block : engineOf(spec.assembler.builtin)
  const { bytes, listBytes, resultBytes } = await sizeOf(job, results, signal)
  // other assemblers keep no result list, or keep it in a subprocess
  const listsHere = !('assemble' in engine) || engine.name === 'passthrough'
  const release =
    listsHere && listBytes > SHORT_LIST_BYTES ? await acquireUserPermit(io, `list ${user}`, 1, signal) : undefined
  const outputs = new OutputCollector(io, id, signal)
  const warnings = new Warnings()
  const context = { signal, warn: warnings.warn }
  try {
    if ('assemble' in engine) await assembleBuiltin(io, job, engine, { ...results, bytes }, outputs, context)
    else await assembleInSandbox(io, job, engine, results, outputs, context)
    const files = outputs.files()
    await keep(files)
    return { outputs: files.length, resultBytes, warnings: warnings.texts }
  } finally {
    release?.()
    outputs.end()
  }
}

function withRetryHint(error: unknown, jobId: string): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_ENGINE_FAILED') return error
  if (error.remedy.includes('nightshift job retry')) return error
  const hint = `the results are kept: "nightshift job retry ${jobId} --param assembler.NAME=VALUE" assembles again`
  return new NightshiftError(error.code, error.message, { remedy: `${error.remedy}; ${hint}` })
}

const zipRemedy = (jobId: string): string =>
  `pack the results into one file: nightshift job retry ${jobId} --assembler zip`

/** A user's jobs with longer result lists assemble one at a time: the names can take 512 MiB per job. */
const SHORT_LIST_BYTES = 1024 * 1024

/** What a kept result counts besides its content. It bounds their number, as garbage collection visits each. */
const KEPT_FILE_BYTES = 8192

async function sizeOf(
  { record }: Job,
  results: ResultSet,
  signal: AbortSignal
): Promise<Record<'bytes' | 'listBytes' | 'resultBytes', number>> {
  let [bytes, listBytes, entries, stagedBytes] = [0, 0, 0, 0]
  for await (const { files } of results.chunks()) {
    signal.throwIfAborted()
    entries += Math.max(1, files.length)
    if (record.direct !== undefined) stagedBytes += totalSize(stagedAmong(record, files))
    for (const { path, size } of files) {
      bytes += size
      listBytes += path.length + FILE_BYTES
    }
  }
  return { bytes, listBytes, resultBytes: bytes - stagedBytes + entries * KEPT_FILE_BYTES }
}

async function assembleBuiltin(
  io: CoordinatorIo,
  job: Job,
  engine: Assembler,
  results: ResultSet & { readonly bytes: number },
  outputs: OutputCollector,
  context: AssembleContext
): Promise<void> {
  const step = io.steps.start(job.record.id, results.bytes)
  try {
    const counted = { ...results, open: (file: FileRef) => step.count(results.open(file)) }
    const assemble = isolatedAssembler(engine, processLimits(io, job.record.user))
    const notes = await CUTS.get(io.store, job.record.id)
    await assemble(counted, outputs, await assemblerParams(job, results), { ...context, notes })
  } finally {
    step.end()
  }
}

/** The assembler's parameters, with what the user has already settled by other options. */
async function assemblerParams({ record: { spec } }: Job, results: ResultSet): Promise<Record<string, unknown>> {
  const { assembler, params } = spec
  const implied: Record<string, unknown> = {}
  if (isBuiltin(assembler, 'csv') && params.partitioner['header'] === true) implied['header'] = true
  if (['audio', 'video', 'mosaic'].some(name => isBuiltin(assembler, name))) {
    // chunks are missing only from a result that was asked for as a partial one
    let count = 0
    for await (const _ of results.chunks()) count++
    if (count < results.chunkCount) implied['gaps'] = true
  }
  return { ...implied, ...params.assembler }
}

function engineOf(name: string): Assembler | ProgramEngine {
  const engine = builtinEngines.assembler(name)
  if (engine === undefined)
    throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `this version has no built-in assembler ${name}`)
  return engine
}

export function resultSet(io: CoordinatorIo, job: Job): ResultSet {
  return {
    chunkCount: job.record.chunkCount,
    chunks: () => readResults(io, job),
    open: file => io.storage.of(job).read(file.sha256)
  }
}

/** Files that a chunk's app leaves out of verification never reach the assembler. */
async function* readResults(io: CoordinatorIo, job: Job): AsyncGenerator<ChunkResult> {
  const { id, spec } = job.record
  const tests = [...(spec.earlier ?? []), spec].map(({ app }) => ignoredFileTest({ ...spec, app }))
  const named = resultNamer(spec)
  for await (const [index, files] of RESULTS.entries(io.store, id)) {
    const chunk = Number.parseInt(index, 16)
    const ofChunk = [tests[job.chunks[chunk]?.app ?? 0], tests.at(-1)]
    const verified = files.filter(({ path }) => !ofChunk.some(isIgnored => isIgnored?.(path)))
    yield {
      chunk,
      files: job.record.open === undefined ? named(chunk, verified) : await belowKey(io, job, chunk, verified)
    }
  }
}

/** Puts the files of an open job's chunk into a directory that is named after its key. */
async function belowKey(
  io: CoordinatorIo,
  { record: { id, spec }, chunks }: Job,
  index: number,
  files: readonly FileRef[]
): Promise<readonly FileRef[]> {
  if (!keepsNames(spec.assembler)) return files
  // a completed job has no chunks in memory
  const chunk = chunks[index] ?? (await CHUNKS.get(io.store, [id, index]))
  const key = chunk && inputPathOf(spec, chunk)
  if (key === undefined) return files
  return files.map(file => ({ ...file, path: filePathOf(`${filePathOf(key)}/${file.path}`) }))
}

async function assembleInSandbox(
  io: CoordinatorIo,
  job: Job,
  engine: Block | ProgramEngine,
  results: ResultSet,
  outputs: OutputCollector,
  context: AssembleContext
): Promise<void> {
  const { id, user, spec, chunkCount } = job.record
  if (job.record.direct !== undefined)
    throw new NightshiftError('NS_E_CONFIG', 'this assembler cannot read results that are in a bucket', {
      remedy: `nightshift job retry ${id} --assembler passthrough, or submit the job with --reuse ${id} --no-direct`
    })
  const { input, index } = await resultDirectory(io, results)
  const extras = 'program' in engine ? await programInputs(io, job, engine) : {}
  await runEngine(io, 'assembler', {
    engine,
    jobId: id,
    user,
    spec: { ...spec, params: { ...spec.params, assembler: await assemblerParams(job, results) } },
    chunkCount,
    input,
    ...extras,
    extraFiles: { RESULTS_INDEX: index, ...extras.extraFiles },
    ...context,
    keepsLog: true,
    collect: async file => await outputs.write(file.path, file.data)
  })
}

/** The results index is built in memory and contains each name three times. */
const MAX_INDEX_BYTES = 256 * 1024 * 1024

/** The results directory and its index file, for a sandboxed engine. */
async function resultDirectory(
  io: CoordinatorIo,
  results: ResultSet
): Promise<{ readonly input: Task['input']; readonly index: InputFile }> {
  const placed: FileRef[] = []
  const layout = layoutResults(() => results.chunks(), results.chunkCount)
  for await (const { file, placedPath } of layout) placed.push({ ...file, path: placedPath })
  const index = await collectBytes(resultsIndex(layout), MAX_INDEX_BYTES, tooManyResults)
  return {
    input: { directory: 'TASK_RESULTS_DIR', files: await blobInputs(placed, io.blobs) },
    index: { path: 'results-index.json', size: index.length, content: index }
  }
}

/** Extra inputs of a program engine: the partitioner's cut points and, if requested, the job's source. */
async function programInputs(
  io: CoordinatorIo,
  { record: { id, spec } }: Job,
  { program }: ProgramEngine
): Promise<Pick<Task, 'extraFiles' | 'extraInputs'>> {
  const cuts = await CUTS.get(io.store, id)
  const notes = Buffer.from(JSON.stringify(cuts ?? null))
  return {
    ...(cuts === undefined ? {} : { extraFiles: { CUTS: { path: 'cuts.json', size: notes.length, content: notes } } }),
    ...(program.readsSource === true ? { extraInputs: { SOURCE_DIR: await blobInputs(spec.source, io.blobs) } } : {})
  }
}

/** Bounds the output list, which is held in memory while it is built or read. */
const MAX_LIST_CHARS = 64 * 1024 * 1024

/** Collects output files and rejects duplicate paths. */
export class OutputCollector implements OutputSink {
  readonly #jobId: string
  readonly #content: StepContent
  readonly #signal: AbortSignal
  readonly #maxChars: number
  readonly #directSize: (sha256: string) => Promise<number | undefined>
  readonly #files = new Map<string, FileRef>()
  #chars = 0

  constructor(io: CoordinatorIo, jobId: string, signal: AbortSignal, maxChars = MAX_LIST_CHARS) {
    this.#jobId = jobId
    this.#content = io.locks.openStep(jobId, io.blobs)
    this.#signal = signal
    this.#maxChars = maxChars
    const job = io.state.jobs.get(jobId)
    this.#directSize = async sha256 => job && (await io.storage.of(job).outsideSize(sha256))
  }

  async write(path: string, data: AsyncIterable<Uint8Array>, { isExecutable }: OutputMode = {}): Promise<void> {
    const checked = this.#unused(path)
    const { size, sha256 } = await this.#content.put(data, { signal: this.#signal })
    this.#add({ path: checked, size, sha256, ...(isExecutable === true ? { isExecutable } : {}) })
  }

  /** @throws NS_E_BLOB_MISSING */
  async link(path: string, { size, sha256 }: FileRef): Promise<void> {
    const checked = this.#unused(path)
    if (((await this.#directSize(sha256)) ?? (await this.#content.size(sha256))) !== size)
      throw new NightshiftError('NS_E_BLOB_MISSING', `the result ${checked} is no longer stored`, {
        remedy: `submit the job again with --reuse ${this.#jobId}, which runs only the chunks that are missing`
      })
    this.#add({ path: checked, size, sha256 })
  }

  #unused(path: string): string {
    const checked = checkRelativePath(path)
    if (!this.#files.has(checked)) return checked
    throw new NightshiftError('NS_E_ENGINE_FAILED', `the assembler wrote ${checked} twice`)
  }

  #add(file: JobOutputFile): void {
    // the database mirror stores the record double-encoded
    this.#chars += JSON.stringify(JSON.stringify(file)).length
    if (this.#chars > this.#maxChars)
      throw new NightshiftError('NS_E_TOO_LARGE', `the list of ${this.#files.size} output files is too long`, {
        remedy: zipRemedy(this.#jobId)
      })
    this.#files.set(file.path, file)
  }

  end(): void {
    this.#content.close()
  }

  /** @throws NS_E_TOO_LARGE for too many directories */
  files(): readonly FileRef[] {
    const dirs = countImpliedDirs([...this.#files.keys()])
    if (dirs > LIMITS.directories)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `the output has ${dirs} directories, ${LIMITS.directories} are allowed`,
        { remedy: zipRemedy(this.#jobId) }
      )
    return [...this.#files.values()].sort((a, b) => (a.path < b.path ? -1 : 1))
  }
}
