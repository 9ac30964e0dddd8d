import { randomBytes } from 'node:crypto'
import { resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { requestWithReconnect, type ReconnectOptions, followLogs } from '../../../sdk/client/follow.ts'
import type { JobClient } from '../../../sdk/client/jobs-api.ts'
import { uploadBlock, uploadFiles } from '../../../sdk/client/uploads.ts'
import type { LogLine } from '../../../coordinator/io/job-logs.ts'
import type { MachineView } from '../../../coordinator/reports/views.ts'
import { asNightshiftError, NightshiftError } from '../../../model/errors.ts'
import type { AbortAfter } from '../../../model/job.ts'
import type { JobView } from '../../../model/job-view.ts'
import { newJobId } from '../../../model/ids.ts'
import { UNATTENDED } from '../../../sdk/frontend.ts'
import { imageTools } from '../../../sdk/images.ts'
import type { RecordedJob } from '../journal.ts'
import { allowsUntrustedWorkers } from '../exposure-checks.ts'
import type { CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import { type CommandRequest, type FilledCommand, hasCheckpoints } from '../types.ts'
import { type CommandChunk, batchIntoChunks, readParts } from './chunks.ts'
import { Collector, boundedReason } from './collector.ts'
import { followChunks, hasHash, type OnChunk } from './follow-chunks.ts'
import { comparesResults, imageOf } from './manifest.ts'
import { isolatedCommand, requestedApp } from './requested-app.ts'
import { checkRows } from '../../../model/coverage.ts'
import { COMPARISON_SETTINGS, unmatchedChecksError } from '../../../model/job-comparison.ts'
import { WarningFilter } from '../../../sdk/client/warning-filter.ts'
import { pick } from '../../../util/pick.ts'
import { jobEnded } from '../../../model/states.ts'
import { HALTED } from '../halt.ts'
import { ignoreCodes } from '../../../util/fallible.ts'
import { ASSET_REFERENCE, type AssetChoices } from '../../../model/asset.ts'

/** Commands per slot that run alone first, to measure how long one takes. */
const TRIALS_PER_SLOT = 2
const MAX_TRIAL_MS = 2000
/** Long enough to amortize sandbox startup, short enough that losing a worker wastes little. */
const [MIN_CHUNK_MS, MAX_CHUNK_MS] = [1000, 10_000]
/** Without a trial, a chunk has about this share of the commands that are left for a slot. */
const UNMEASURED_CHUNK_SHARE = 1 / 50
const CHUNK_TIMEOUT_S = 86_400

type CountFor = (left: number) => number

interface Cluster {
  readonly slots: number
  /** results may come from untrusted workers */
  readonly byOthers: true | undefined
}

/** Runs isolated commands as ordinary jobs: usually one, after a short one that measures the commands. */
export class ChunkJobs<C extends FilledCommand> {
  readonly #request: CommandRequest<C>
  readonly #session: CommandSession<C>
  readonly #cluster: Cluster
  readonly #following: ReconnectOptions<JobClient>
  readonly #collector: Collector<C>
  readonly #running = new Set<string>()
  /** the globs of `check` that none of the ended jobs has matched */
  #unmatched: readonly string[] | undefined
  #assets: AssetChoices | undefined

  private constructor(client: JobClient, request: CommandRequest<C>, session: CommandSession<C>, cluster: Cluster) {
    this.#request = request
    this.#session = session
    this.#cluster = cluster
    this.#following = { connect: client.reconnect, signal: session.signal, onAway: session.events.onAway }
    this.#collector = new Collector(request, session)
  }

  static async open<C extends FilledCommand>(
    client: JobClient,
    request: CommandRequest<C>,
    session: CommandSession<C>
  ) {
    const { machines } = await requestWithReconnect(
      { connect: client.reconnect, signal: session.signal, onAway: session.events.onAway },
      async connected => await connected.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')
    )
    const wantsOthers = allowsUntrustedWorkers(request)
    if (wantsOthers && request.image === undefined) explainMissingImage(machines, session.events.onNotice)
    const usable = machines.filter(
      ({ connected, trusted, platforms }) =>
        connected && (trusted || (wantsOthers && request.image !== undefined && platforms.includes('docker')))
    )
    const slots = Math.min(request.jobs ?? Infinity, usable.reduce((sum, machine) => sum + machine.slots, 0) || 1)
    // Only own machines run commands without an image; with one, allowlisted workers of other people do too.
    const hasAllowlisted = async (): Promise<boolean> =>
      request.image !== undefined &&
      request.trust !== 'local' &&
      (await client.get<{ readonly trustsOthers?: boolean }>('/v1/computing/status')).trustsOthers === true
    const byOthers = wantsOthers || client.isElsewhere || (await hasAllowlisted()) || undefined
    return new ChunkJobs(client, request, session, { slots, byOthers })
  }

  /**
   * @param earlier jobs of a run that was killed; their results are taken first
   * @param unchanged the commands for which those results still hold, by key
   */
  async run(
    tasks: readonly PlannedTask<C>[],
    earlier: readonly RecordedJob[],
    unchanged: ReadonlyMap<string, PlannedTask<C>>
  ): Promise<void> {
    const session = this.#session
    const stop = (): void => (this.#isDraining() ? void this.#abort('runs') : session.stop())
    session.events.drain?.addEventListener('abort', stop)
    try {
      for (const job of earlier) await this.#adopt(job, unchanged)
      const left = tasks.filter(task => !session.hasResult(task))
      if (left.length === 0) return
      await this.#provideImage()
      await this.#provideAssets()
      await this.#runAll(left)
      if (this.#unmatched?.length && session.counts.succeeded > 0) throw unmatchedChecksError(this.#unmatched)
    } catch (error) {
      if (session.signal.aborted) await this.#abort(this.#isHalted() ? 'checks' : 'results')
      else session.stop(error)
      throw error
    } finally {
      session.events.drain?.removeEventListener('abort', stop)
      await this.#collector.idle()
    }
  }

  #isHalted(): boolean {
    const { signal, events } = this.#session
    return signal.reason === HALTED || events.drain?.reason === HALTED
  }

  /** True after `--halt soon`. With one at a time, a running command has begun after the one that halted the run. */
  #isDraining(): boolean {
    return this.#session.events.drain?.reason === HALTED && this.#request.jobs !== 1
  }

  async #abort(after: AbortAfter): Promise<void> {
    const { context, events } = this.#session
    for (const id of this.#running) {
      try {
        const job = await (await this.#following.connect()).jobs.abort(id, after)
        if (after !== 'checks' || !allowsUntrustedWorkers(job.verification)) continue
        this.#reportChecks(job)
        if (!jobEnded(job.state)) events.onNotice?.(`job ${id} ends when its finished runs are checked and paid`)
      } catch (error) {
        if (['NS_E_JOB_STATE', 'NS_E_JOB_UNKNOWN'].includes(asNightshiftError(error).code)) continue
        context.notices.line(`job ${id} may still run: "nightshift job abort ${id}" ends it`)
      }
    }
  }

  #reportChecks({ verification, chunks }: JobView): void {
    for (const [label, text] of checkRows(verification, chunks.done))
      this.#session.events.onNotice?.(`${label}: ${text}`)
  }

  async #provideImage(): Promise<void> {
    const image = imageOf(this.#request)
    if (image === undefined) return
    const { name, recipeDir } = image
    const { events, signal } = this.#session
    const client = await this.#following.connect()
    await (events.provideImage?.(name, recipeDir, signal) ??
      imageTools(UNATTENDED).provideImage(client, name, recipeDir, signal))
  }

  async #provideAssets(): Promise<void> {
    const { assets, cwd } = this.#request
    if (assets === undefined) return
    const { isRemoteSource, pinVersions, pushSources } = await import('../../../sdk/assets/push-asset.ts')
    const isPath = (source: string): boolean => !ASSET_REFERENCE.test(source) && !isRemoteSource(source)
    const sources = Object.entries(assets).map(
      ([slot, source]) => [slot, isPath(source) ? resolve(cwd, source) : source] as const
    )
    const { signal } = this.#session
    this.#assets = await requestWithReconnect(this.#following, async client => {
      return await pinVersions(client, await pushSources(UNATTENDED, client, Object.fromEntries(sources), { signal }))
    })
  }

  async #runAll(tasks: readonly PlannedTask<C>[]): Promise<void> {
    const { name, delayS = 0 } = this.#request
    if (delayS > 0)
      throw new NightshiftError('NS_E_USAGE', '--delay does not work with --image, untrusted workers or after login', {
        remedy: 'use -j1, and begin the command with "sleep"'
      })
    // The log of a chunk tells its commands apart only when it has one.
    const wanted = this.#request.chunk ?? (this.#session.events.onLiveOutput === undefined ? undefined : 1)
    const chunk = hasCheckpoints(this.#request) ? 1 : wanted
    const trials = TRIALS_PER_SLOT * this.#cluster.slots
    const id = await this.#idOfMainJob()
    if (chunk !== undefined || tasks.length <= 2 * trials) return await this.#runJob(id, tasks, () => chunk ?? 1, name)
    // A detached job is one job on the coordinator too, which exists as soon as its id is printed. So is one with a
    // budget, which two jobs could not share.
    if (this.#session.context.journal.job.isDetached === true || this.#request.budget !== undefined) {
      const countFor: CountFor = left => Math.ceil((left * UNMEASURED_CHUNK_SHARE) / this.#cluster.slots)
      return await this.#runJob(id, tasks, countFor, name)
    }
    let begunAt = Infinity
    let onBegin = (): void => undefined
    const hasBegun = new Promise<void>(resolve => {
      onBegin = () => {
        begunAt = Math.min(begunAt, Date.now())
        resolve()
      }
    })
    const trial = this.#runJob(newId(), tasks.slice(0, trials), () => 1, `${name}, the first ${trials}`, onBegin)
    await Promise.race([trial, hasBegun.then(async () => await delay(MAX_TRIAL_MS, undefined, { ref: false }))])
    await Promise.all([trial, this.#runJob(id, tasks.slice(trials), this.#measuredCounts(Date.now() - begunAt), name)])
  }

  /** The id of the run's job, unless an earlier run has submitted other chunks under it. */
  async #idOfMainJob(): Promise<string> {
    const { job, isContinued } = this.#session.context.journal
    if (!isContinued || (await this.#find(job.id)) === undefined) return job.id
    const id = newId()
    this.#session.events.onNotice?.(`the coordinator runs the commands that are left as job ${id}`)
    return id
  }

  async #find(id: string): Promise<JobView | undefined> {
    const job = requestWithReconnect(this.#following, async client => await client.jobs.get(id))
    return await job.catch(ignoreCodes('NS_E_JOB_UNKNOWN'))
  }

  /** Large chunks first, because they cost least; small ones last, so that all workers end together. */
  #measuredCounts(trialMs: number): CountFor {
    const times = this.#collector.runMs.toSorted((a, b) => a - b)
    const median = times[Math.floor(times.length / 2)]
    if (median === undefined) return () => 1
    const commandMs = Math.max(1, allowsUntrustedWorkers(this.#request) ? trialMs : median)
    const within = (ms: number): number => Math.max(1, Math.floor(ms / commandMs))
    const { slots } = this.#cluster
    return left => Math.min(within(MAX_CHUNK_MS), Math.max(within(MIN_CHUNK_MS), Math.ceil(left / (2 * slots))))
  }

  async #runJob(
    id: string,
    tasks: readonly PlannedTask<C>[],
    countFor: CountFor,
    name: string,
    onBegin?: () => void
  ): Promise<void> {
    if (this.#isDraining()) return
    const chunks = batchIntoChunks(
      tasks.map(task => isolatedCommand(task, this.#session.context.list)),
      countFor
    )
    let next = 0
    const groups = chunks.map(({ commands }) => tasks.slice(next, (next += commands.length)))
    const job: RecordedJob = {
      job: id,
      owner: this.#session.context.journal.job.id,
      token: randomBytes(16).toString('hex'),
      byOthers: this.#cluster.byOthers,
      chunks: groups.map(group => group.map(({ key }) => key))
    }
    this.#running.add(job.job)
    this.#session.context.journal.noteJob(job)
    await this.#submit(job, name, chunks)
    if (this.#isDraining()) await this.#abort('runs')
    await this.#loseRest(await this.#follow(job, groups, onBegin), groups)
  }

  /** Fails the commands for which an ended job has no result. */
  async #loseRest(end: JobView, groups: Groups<C>): Promise<void> {
    if (this.#isDraining()) return
    for (const [chunk, group] of groups.entries()) {
      let why: string | undefined
      for (const task of group.filter(task => !this.#session.hasResult(task)))
        this.#session.lose(task, this.#collector.problems.get(task) ?? (why ??= await this.#whyLost(end, chunk)))
    }
  }

  /** Uploads missing content and submits the job. Idempotent across reconnects. */
  async #submit({ job: jobId, token }: RecordedJob, name: string, chunks: readonly CommandChunk[]): Promise<void> {
    const request = this.#request
    const { signal } = this.#session
    const app = await requestedApp(request, chunks, token)
    const config: Readonly<Record<string, unknown>> = {
      trust: request.trust ?? 'private',
      allowPartial: true,
      taskTimeout: CHUNK_TIMEOUT_S,
      priority: request.priority,
      budget: request.budget,
      ...(comparesResults(request) ? pick(request, [...COMPARISON_SETTINGS, 'replicas', 'confidence']) : {}),
      distrust: request.distrust,
      parallel: request.jobs
    }
    const job = {
      jobId,
      name,
      description: app.block.manifest.description,
      partitioner: 'passthrough',
      assembler: 'passthrough',
      params: { partitioner: {}, app: {}, assembler: {} },
      assets: this.#assets,
      shareAssets: request.shareAssets,
      config
    }
    await requestWithReconnect(this.#following, async connected => {
      const client = connected.within(signal)
      await client.jobs.check({ ...job, run: true }, [['app', app]])
      const { hash } = await uploadBlock(client, app, false, signal)
      const sources = chunks.map(({ parts, bytes }, i) => ({
        path: `chunk-${String(i).padStart(7, '0')}`,
        size: bytes,
        open: () => readParts(parts)
      }))
      const files = await uploadFiles(client, sources, signal)
      return await client.jobs.submit({ ...job, app: `sha256:${hash}`, files })
    })
  }

  async #follow(job: RecordedJob, groups: Groups<C>, onBegin?: () => void): Promise<JobView> {
    const { events, context } = this.#session
    const logs = events.onLiveOutput === undefined ? undefined : this.#followLogs(job, groups)
    // Its error is thrown below.
    logs?.catch(() => undefined)
    const take: OnChunk = async (result, before, isFromJobOutput) =>
      await requestWithReconnect(this.#following, async client => {
        const tasks = groups[result.chunk] ?? []
        // The worker of another chunk may have written into this one's directory: only the accepted hash counts.
        const needsHashCheck = isFromJobOutput && job.byOthers === true
        const view = before !== undefined || needsHashCheck ? await client.jobs.chunk(job.job, result.chunk) : undefined
        const accepted = view?.attempts[0]?.result
        if (before !== undefined && !hasHash(before, accepted)) await this.#collector.revoke(tasks)
        if (!needsHashCheck || hasHash(result, accepted)) await this.#collector.take(client, job, result, tasks)
        else if (accepted !== undefined)
          for (const task of tasks)
            this.#collector.problems.set(task, 'the worker of another command wrote among its files')
      })
    const warnings = new WarningFilter()
    const end = await followChunks(job, this.#following, take, view => {
      for (const text of warnings.urgent(view)) events.onNotice?.(text)
      if (view.chunks.active + view.chunks.done > 0) onBegin?.()
      events.onStatus?.({ jobId: job.job, waiting: view.state === 'STALLED' ? view.reason?.text : undefined })
    })
    await logs
    if (allowsUntrustedWorkers(end.verification)) {
      for (const text of warnings.remaining(end)) events.onNotice?.(text)
      this.#reportChecks(end)
    }
    const { unmatchedChecks = [] } = end.verification
    if (end.chunks.done > 0) this.#unmatched = unmatchedChecks.filter(glob => this.#unmatched?.includes(glob) !== false)
    this.#session.lost = [...this.#session.lost, ...(end.lost ?? [])]
    this.#running.delete(job.job)
    context.journal.noteJob({ over: job.job })
    return end
  }

  async #followLogs({ job, byOthers }: RecordedJob, groups: Groups<C>): Promise<void> {
    // Logs are not verified, so an untrusted worker could add any lines.
    const { verification } = await requestWithReconnect(this.#following, async client => await client.jobs.get(job))
    if (allowsUntrustedWorkers(verification)) return
    const lines = followLogs<LogLine>(`/v1/computing/jobs/${job}/logs?follow=true`, this.#following)
    for await (const { chunk, epoch, stream, text } of lines) {
      const [task, ...others] = groups[chunk] ?? []
      if (task === undefined || others.length > 0 || this.#session.hasResult(task)) continue
      this.#session.events.onLiveOutput?.({
        command: task.command,
        epoch,
        stream,
        text,
        isUntrusted: byOthers === true
      })
    }
  }

  async #adopt(job: RecordedJob, unchanged: ReadonlyMap<string, PlannedTask<C>>): Promise<void> {
    const { events, context } = this.#session
    const groups = job.chunks.map(keys =>
      (keys.every(key => unchanged.has(key)) ? keys : []).flatMap(key => unchanged.get(key) ?? [])
    )
    try {
      const state = (await this.#find(job.job))?.state
      if (state !== undefined && groups.some(group => group.length > 0)) {
        events.onNotice?.(`resuming job ${job.job}, which is ${state.toLowerCase()}`)
        this.#running.add(job.job)
        // The coordinator that answers now may be less trusted than the one that got the job.
        const end = await this.#follow({ ...job, byOthers: job.byOthers ?? this.#cluster.byOthers }, groups)
        // A job that continues by itself must not undo an abort.
        const { id, round } = context.journal.job
        if (end.state === 'CANCELLED' && job.owner === id && round === 1) await this.#loseRest(end, groups)
        return
      }
      await (await this.#following.connect()).jobs.abort(job.job)
    } catch (error) {
      if (!['NS_E_JOB_STATE', 'NS_E_JOB_UNKNOWN'].includes(asNightshiftError(error).code)) throw error
    }
    context.journal.noteJob({ over: job.job })
  }

  async #whyLost({ id, error }: JobView, chunk: number): Promise<string> {
    const view = await requestWithReconnect(this.#following, async client => await client.jobs.chunk(id, chunk))
    return boundedReason(view.error?.message ?? error?.message ?? 'its job ended before it')
  }
}

const newId = (): string => newJobId({ bytes: randomBytes })

/** @throws NS_E_USAGE if all machines are other people's. With none at all, a pool may still start own ones. */
function explainMissingImage(machines: readonly MachineView[], onNotice?: (text: string) => void): void {
  const text = "other people's machines run commands only in a container image"
  const remedy = 'add --image with one that has the programs, such as --image debian:12-slim'
  const mayRun = machines.length === 0 || machines.some(({ own }) => own)
  if (mayRun) return onNotice?.(`${text}, so only your own are used; ${remedy}`)
  throw new NightshiftError('NS_E_USAGE', `${text}, and this coordinator has no machine of its own`, { remedy })
}

/** The commands of each chunk. */
type Groups<C extends FilledCommand> = readonly (readonly PlannedTask<C>[])[]
