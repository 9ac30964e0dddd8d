import { randomBytes } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import pLimit from 'p-limit'
import { AnswerRoom, LIST_BYTES } from '../../api/client/answer-room.ts'
import { askLasting, type Following, followItems, followJob, followLogs } from '../../api/client/follow.ts'
import type { Nightshift } from '../../api/client/nightshift.ts'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import type { ChunkResult, Manifest } from '../../model/block.ts'
import { asNightshiftError, errorMessage } from '../../model/errors.ts'
import { type FileRef, resultHash } from '../../model/files.ts'
import type { JobView } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import { newJobId } from '../../model/task.ts'
import { uploadBlock } from '../../api/client/uploads.ts'
import { sha256Of } from '../../util/files/file-hash.ts'
import { formatShortDuration, say } from '../output.ts'
import { withByteProgress } from '../progress.ts'
import { chunkBytes, type CommandChunk, cutCommands, mapApp, readChunk, type RunSettings } from './chunks.ts'
import { type Collector, ownFiles } from './collector.ts'
import type { LocalFile } from './files.ts'
import { mayGoToOthers } from './manifest.ts'
import type { MappedCommand } from './prepare.ts'
import type { CommandRecord, RecordedJob } from './record.ts'

/** Commands that run alone at first, to see how long one takes, for each that can run at the same time. */
const TRIED_PER_SLOT = 2
/** Commands that take longer than this go alone anyway, milliseconds. */
const TRIAL_MS = 2000

/** Codes of errors that one result can cause, such as by the names of its files. Other results may be fine. */
const UNUSABLE = new Set<unknown>([
  ...['NS_E_APP_FAILED', 'NS_E_BLOB_MISSING', 'NS_E_PATH_UNSAFE', 'NS_E_OUTPUT_UNWRITABLE'],
  ...['EACCES', 'EEXIST', 'EISDIR', 'ENAMETOOLONG', 'ENOENT', 'ENOTDIR', 'EPERM']
])

type MapFollowing = Following<Nightshift> & { readonly signal: AbortSignal }

interface MapJobsOptions {
  readonly name: string
  readonly manifest: Manifest
  /** files that every command gets */
  readonly base: readonly LocalFile[]
  readonly settings: Omit<RunSettings, 'token'>
  readonly config: Readonly<Record<string, unknown>>
  /** commands that run at the same time */
  readonly slots: number
  /** commands in a chunk, where the user said so */
  readonly chunk?: number | undefined
  /** what commands print is shown while they run */
  readonly isLive: boolean
  /** results may come from machines of others */
  readonly byOthers: boolean
  readonly onChange: (job: JobView) => void
}

/** Runs commands as jobs: usually one, after a short one that shows how long a command takes. */
export class MapJobs {
  readonly #commands: ReadonlyMap<string, MappedCommand>
  readonly #collector: Collector
  readonly #record: CommandRecord
  readonly #options: MapJobsOptions
  readonly #following: MapFollowing
  readonly #running = new Set<string>()

  /** @param commands by key */
  constructor(
    commands: ReadonlyMap<string, MappedCommand>,
    to: { readonly collector: Collector; readonly record: CommandRecord },
    options: MapJobsOptions,
    following: MapFollowing
  ) {
    this.#commands = commands
    this.#collector = to.collector
    this.#record = to.record
    this.#options = options
    this.#following = following
  }

  async run(): Promise<void> {
    // an earlier call may have sent them to another coordinator than the one that answers now
    for (const job of this.#record.openJobs) await this.#takeOver({ ...job, ...this.#origin })
    const keys = [...this.#commands.keys()].filter(key => !this.#collector.taken.has(key))
    if (keys.length === 0) return
    const { slots, chunk } = this.#options
    const tried = TRIED_PER_SLOT * slots
    if (chunk !== undefined || keys.length <= 2 * tried) {
      await this.#runJob(keys, () => chunk ?? 1, this.#options.name)
      return
    }
    let begunAt = Infinity
    let onBegin: () => void = () => undefined
    const hasBegun = new Promise<void>(resolve => {
      onBegin = () => {
        begunAt = Math.min(begunAt, Date.now())
        resolve()
      }
    })
    const trial = this.#runJob(keys.slice(0, tried), () => 1, `${this.#options.name}, the first ${tried}`, onBegin)
    const patience = hasBegun.then(async () => await delay(TRIAL_MS, undefined, { ref: false }))
    await Promise.race([trial, patience])
    const sizeOf = this.#measuredSizes(Date.now() - begunAt)
    await Promise.all([trial, this.#runJob(keys.slice(tried), sizeOf, this.#options.name)])
  }

  /** Ends jobs that still run: without this call their results would not be fetched. */
  async abort(): Promise<void> {
    const client = await this.#following.connect()
    for (const id of this.#running) await client.jobs.abort(id)
  }

  /** @param trialMs how long the first commands have run; results that are compared name no times */
  #measuredSizes(trialMs: number): SizeOf {
    const times = this.#collector.runMs.map(ms => (this.#options.settings.clock ? ms : trialMs)).sort((a, b) => a - b)
    const median = times[Math.floor(times.length / 2)]
    if (median === undefined) return () => 1
    const sizeOf = measuredSizes(median, this.#options.slots)
    const most = sizeOf(this.#commands.size - times.length)
    if (most > 1)
      say(
        `a command takes ${formatShortDuration(median)}, so up to ${most} go to a machine at once; ` +
          '--chunk N changes that'
      )
    return sizeOf
  }

  get #origin(): Pick<RecordedJob, 'byOthers'> {
    return this.#options.byOthers ? { byOthers: true } : {}
  }

  async #runJob(keys: readonly string[], sizeOf: SizeOf, name: string, onBegin?: () => void): Promise<void> {
    const place = new Map(keys.map(key => [this.#commands.get(key)?.command, key]))
    const chunks = cutCommands(
      keys.flatMap(key => this.#commands.get(key)?.command ?? []),
      sizeOf
    )
    const token = randomBytes(16).toString('hex')
    const job: RecordedJob = {
      job: '',
      token,
      ...this.#origin,
      chunks: chunks.map(({ commands }) => commands.flatMap(command => place.get(command) ?? []))
    }
    let started = job
    const onStart = (id: string): void => {
      started = { ...job, job: id }
      this.#running.add(id)
      this.#record.jobStarted(started)
    }
    await submitChunks(chunks, { name, token, onStart }, this.#options, this.#following)
    const unusable = new Map<number, string>()
    const end = await this.#follow(started, unusable, onBegin)
    for (const chunk of chunks.keys())
      if (!started.chunks[chunk]?.every(key => this.#collector.taken.has(key)))
        this.#collector.lose(started, chunk, unusable.get(chunk) ?? shortened(await this.#whyLost(end, chunk)))
  }

  /** @param unusable gets the chunks whose results cannot be taken, and why: one of them must not cost the others */
  async #follow(job: RecordedJob, unusable: Map<number, string>, onBegin?: () => void): Promise<JobView> {
    const logs = this.#options.isLive ? this.#followLogs(job) : undefined
    // its error is thrown below
    logs?.catch(() => undefined)
    const take: OnChunk = async (result, before, isOfOutput) => {
      const client = await this.#following.connect()
      // the worker of another chunk may have written into this one's folder: only the chunk's hash says what counts
      const isDoubted = isOfOutput && job.byOthers === true
      const view = before !== undefined || isDoubted ? await client.jobs.chunk(job.job, result.chunk) : undefined
      const value = view?.attempts[0]?.result
      if (before !== undefined && !hasHash(before, value)) await this.#collector.revoke(job, result.chunk)
      if (isDoubted && !hasHash(result, value)) {
        if (value !== undefined) unusable.set(result.chunk, 'the machine of another command wrote among its files')
        return
      }
      await this.#collector.take(client, job, result, this.#following.signal).catch((error: unknown) => {
        if (!UNUSABLE.has((error as NodeJS.ErrnoException).code)) throw error
        unusable.set(result.chunk, shortened(errorMessage(error)))
      })
    }
    const end = await followChunks(job, this.#following, take, view => {
      if (view.chunks.active + view.chunks.done > 0) onBegin?.()
      this.#options.onChange(view)
    })
    await logs
    this.#running.delete(job.job)
    this.#record.jobEnded(job.job)
    return end
  }

  async #followLogs(job: RecordedJob): Promise<void> {
    // by the job, as an earlier call may have begun it. No check covers a log: a stranger could add any lines
    const { verification } = await askLasting(this.#following, async client => await client.jobs.get(job.job))
    if (mayGoToOthers(verification)) return
    const path = `/v1/computing/jobs/${job.job}/logs?follow=true`
    for await (const line of followLogs<LogLine>(path, this.#following)) this.#collector.takeLog(job, line)
  }

  /** Takes the results of a job that an earlier call has started. What it did not do runs again. */
  async #takeOver(job: RecordedJob): Promise<void> {
    try {
      const client = await this.#following.connect()
      const { state } = await client.jobs.get(job.job)
      say(`going on with job ${job.job}, which is ${state.toLowerCase()}`)
      await this.#follow(job, new Map())
    } catch (error) {
      this.#following.signal.throwIfAborted()
      // it ran on a coordinator that is gone, or was removed there
      if (asNightshiftError(error).code !== 'NS_E_JOB_UNKNOWN') throw error
      this.#record.jobEnded(job.job)
    }
  }

  async #whyLost({ id, error }: JobView, chunk: number): Promise<string> {
    const client = await this.#following.connect()
    const view = await client.jobs.chunk(id, chunk)
    return view.error?.message ?? error?.message ?? 'its job ended before it'
  }
}

/** A reason is kept for each chunk. It is copied, as a part of a text keeps the whole in memory. */
function shortened(why: string): string {
  return Buffer.from(why.slice(0, LIMITS.reasonChars)).toString()
}

/** How many commands go into the next chunk when so many are left. */
type SizeOf = (left: number) => number

/** Starting a sandbox and sending results take a small part of this, milliseconds. */
const LEAST_MS = 1000
/** What is lost when a machine goes away stays small, milliseconds. */
const MOST_MS = 10_000

/**
 * Sizes for commands that take so long. The first chunks are large, because they cost least; the last ones are small,
 * so that all machines end at about the same time.
 * @param slots commands that run at the same time
 */
function measuredSizes(commandMs: number, slots: number): SizeOf {
  const within = (ms: number): number => Math.max(1, Math.floor(ms / Math.max(1, commandMs)))
  return left => Math.min(within(MOST_MS), Math.max(within(LEAST_MS), Math.ceil(left / (2 * slots))))
}

const UPLOADS_AT_ONCE = 4

/**
 * Sends the files of these chunks that the coordinator lacks, and submits the job that runs them. It becomes one job,
 * however often the connection breaks.
 * @param onStart called with the id before the job can begin
 */
async function submitChunks(
  chunks: readonly CommandChunk[],
  { name, token, onStart }: { readonly name: string; readonly token: string; readonly onStart: (id: string) => void },
  { manifest, base, settings, config }: MapJobsOptions,
  following: MapFollowing
): Promise<JobView> {
  const id = newJobId({ bytes: randomBytes })
  const { signal } = following
  const app = await mapApp(manifest, chunks, base, { ...settings, token })
  const total = chunks.reduce((sum, chunk) => sum + chunkBytes(chunk), 0)
  onStart(id)
  return await askLasting(following, async connected => {
    const client = connected.within(signal)
    const { hash } = await uploadBlock(client, app, false, signal)
    const limit = pLimit(UPLOADS_AT_ONCE)
    const files = await withByteProgress('sending the files', total, async counter =>
      Promise.all(
        chunks.map(
          async (chunk, i) =>
            await limit(async (): Promise<FileRef> => {
              signal.throwIfAborted()
              const path = `chunk-${String(i).padStart(7, '0')}`
              const size = chunkBytes(chunk)
              const sha256 = await sha256Of(readChunk(chunk))
              if (await client.hasContent(sha256)) {
                counter.skip(size)
                return { path, size, sha256 }
              }
              return { path, ...(await client.upload(counter.count(readChunk(chunk)), signal)) }
            })
        )
      )
    )
    return await client.jobs.submit({
      jobId: id,
      name,
      description: manifest.description,
      app: `sha256:${hash}`,
      partitioner: 'passthrough',
      assembler: 'passthrough',
      params: { partitioner: {}, app: {}, assembler: {} },
      files,
      config
    })
  })
}

/** Chunks whose results are handled at the same time. */
const CHUNKS_AT_ONCE = 4
/** What a result takes beside its text while it waits for its turn, roughly. */
const WAITING_BYTES = 512

/**
 * @param before the result that was handed over for this chunk last
 * @param isOfOutput the files are those in the chunk's folder of the job's output
 */
type OnChunk = (result: ChunkResult, before: ChunkResult | undefined, isOfOutput: boolean) => Promise<void>

/** In an output all names are composed, also those that a Mac gave apart. */
function hasHash({ files }: ChunkResult, hash: string | undefined): boolean {
  const apart = files.map(file => ({ ...file, path: file.path.normalize('NFD') }))
  return [files, apart].some(spelt => resultHash({ exitCode: 0, files: spelt }) === hash)
}

/**
 * Hands over the results of a job as they come, until it has ended.
 * @param onChunk called for every chunk with a result, and again when another result takes its place
 */
async function followChunks(
  { job: id, chunks, byOthers }: RecordedJob,
  following: MapFollowing,
  onChunk: OnChunk,
  onChange: (job: JobView) => void
): Promise<JobView> {
  const handled = new Map<number, { readonly result: ChunkResult; readonly done: Promise<void> }>()
  const limit = pLimit(CHUNKS_AT_ONCE)
  const room = new AnswerRoom(LIST_BYTES)
  const valueOf = (result: ChunkResult): string => resultHash({ exitCode: 0, files: ownFiles(result) })
  const handle = (result: ChunkResult, isOfOutput = false): void => {
    // a stranger can give a folder of the output any name
    if (!Number.isInteger(result.chunk) || chunks[result.chunk] === undefined) return
    const before = handled.get(result.chunk)
    if (before !== undefined && valueOf(before.result) === valueOf(result)) return
    if (byOthers === true && !isOfOutput) room.take(JSON.stringify(result), WAITING_BYTES)
    const done = limit(async () => {
      await before?.done
      await onChunk(result, before?.result, isOfOutput)
    })
    // its error is thrown below; until then it must not count as unhandled
    done.catch(() => undefined)
    handled.set(result.chunk, { result, done })
  }
  const results = (async () => {
    for await (const result of followItems<ChunkResult>(`/v1/computing/jobs/${id}/chunk-results`, following))
      handle(result)
  })()
  // the job may end, or the connection break for good, before the results are read
  results.catch(() => undefined)
  let job: JobView | undefined
  for await (job of followJob(id, following)) onChange(job)
  await results
  const client = await following.connect()
  // what was accepted last may be assembled already when it is asked for
  const last = resultsIn(await client.jobs.outputs(id))
  for (const result of last) handle(result, true)
  // a chunk may have lost its result and got no other
  const kept = new Set(last.map(({ chunk }) => chunk))
  for (const chunk of handled.keys()) if (!kept.has(chunk)) handle({ chunk, files: [] }, true)
  await Promise.all([...handled.values()].map(async ({ done }) => await done))
  return job ?? (await client.jobs.get(id))
}

/** The results of a complete job: its output has a folder for each chunk. */
function resultsIn(output: readonly FileRef[]): readonly ChunkResult[] {
  const chunks = new Map<number, FileRef[]>()
  for (const file of output) {
    const chunk = Number(file.path.slice(0, file.path.indexOf('/')))
    const found = chunks.get(chunk) ?? []
    chunks.set(chunk, found)
    found.push(file)
  }
  return [...chunks].map(([chunk, own]) => ({ chunk, files: own }))
}
