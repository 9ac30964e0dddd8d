import { appendFile, mkdir, open } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import type { AttemptView, ChunkView } from '../../coordinator/access/chunks.ts'
import type { CommandWork } from '../../coordinator/access/coordinator-access.ts'
import { linesOfJob, viewsOfJob } from '../../coordinator/access/job-feeds.ts'
import type { JobAccess, RunningTask } from '../../coordinator/access/jobs.ts'
import type { CoordinatorIo } from '../../coordinator/io/coordinator-io.ts'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import { awaitedJobs, requireUnawaited } from '../../coordinator/predecessors.ts'
import type { MachineTask } from '../../coordinator/reports/machine-load.ts'
import type { RunningOutput } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobError } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { UNKNOWN_HASH } from '../../model/pending-hash.ts'
import type { Reason } from '../../model/reasons.ts'
import { chunkTaskId } from '../../model/task.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { COMMAND_JOBS } from '../../service/tables.ts'
import { commandProfile } from './command-profile.ts'
import { commandReceipt, type EndedCommand } from './committed/receipt.ts'
import { CommittedResults } from './committed/results.ts'
import { type ClientProgress, JobRecorder, type RecordedAttempt } from './job-recorder.ts'
import type { CommandJobRecord } from '../../service/records.ts'
import { calendarOf } from '../../model/services.ts'

const SAVE_INTERVAL_MS = 1000
const OUTPUT_POLL_MS = 1000
/** After a restart, a resumable job counts as failed when its client has not opened it for this long. */
const REOPEN_TIMEOUT_MS = 120_000
const INTERRUPTED = {
  code: 'NS_E_ABORTED',
  message: 'the coordinator stopped while the job ran',
  remedy: 'the job continues if its program still runs; otherwise use "nightshift job retry" for a "map"'
}

/** What the client of a `map --after` reports while it waits. */
interface CommandJobWait {
  readonly name: string
  readonly after: readonly string[]
  readonly reason: Reason
  /** when the user started or retried the job */
  readonly since: number
}

function newRecord(id: string, name: string, priority: number): CommandJobRecord {
  const counts = { total: 0, succeeded: 0, failed: 0, attempts: 0 }
  return { id, name, priority, createdAt: Date.now(), state: 'RUNNING', warnings: [], ...counts }
}

/** Command jobs, running and ended, behind the same queries as other jobs. */
export class CommandHistory {
  readonly results = new CommittedResults(this)
  runningOutput: (id: string) => Promise<readonly RunningOutput[]> = async () => []
  readonly #io: CoordinatorIo
  readonly #dir: string
  readonly #jobs = new Map<string, JobRecorder>()
  /** the jobs that a restart has interrupted, until their clients open them again */
  readonly #interrupted = new Set<JobRecorder>()
  readonly #loadedAt = performance.now()
  #writing = Promise.resolve()

  /** @param dir holds a file of attempts and a commit log for each job */
  constructor(io: CoordinatorIo, dir: string) {
    this.#io = io
    this.#dir = dir
  }

  async load(): Promise<void> {
    await mkdir(this.#dir, { recursive: true })
    for await (const record of COMMAND_JOBS.values(this.#io.store)) {
      const recorder = this.#track(record)
      if (record.state !== 'RUNNING' || record.reason !== undefined) continue
      if (record.isResumable === true) {
        this.#interrupted.add(recorder)
        recorder.progress([], 'the coordinator has restarted, and waits for the program that submitted the job')
      } else recorder.end({ state: 'FAILED', machines: [], error: INTERRUPTED })
    }
  }

  /** Starts the record of a job, or continues the one that has this id. */
  begin(id: string, name: string, priority: number, gpus = 0): JobRecorder {
    const known = this.#jobs.get(id)
    if (known?.record.reason !== undefined) Object.assign(known.record, { name, priority })
    known?.reopen()
    const recorder = known ?? this.#track(newRecord(id, name, priority))
    if (gpus > 0) recorder.record.gpus = gpus
    this.#interrupted.delete(recorder)
    this.#save(recorder)
    this.#io.changes.notify(id)
    return recorder
  }

  /** Lists a job that waits for predecessors, until `begin` or `endWait`. An abort stands until the user retries it. */
  wait(id: string, { name, after, reason, since }: CommandJobWait): void {
    if (this.#io.state.jobs.has(id))
      throw new NightshiftError('NS_E_USAGE', `${id} is not a command job`, { remedy: 'choose another id' })
    const known = this.#jobs.get(id)
    const isNewWait = known === undefined || (known.record.endedAt ?? Infinity) < since
    if (!isNewWait && (!this.isWaiting(id) || known.record.reason?.text === reason.text)) return
    if (isNewWait) known?.reopen()
    const recorder = known ?? this.#track(newRecord(id, name, 0))
    Object.assign(recorder.record, { after, reason })
    this.#save(recorder)
    recorder.progress([], undefined)
  }

  isWaiting(id: string): boolean {
    return this.#jobs.get(id)?.record.reason !== undefined
  }

  /** Ends a job that has waited, and then had nothing to run or could not start. */
  endWait(id: string, error: Required<Pick<JobError, 'code' | 'message' | 'remedy'>> | undefined): void {
    if (this.isWaiting(id))
      this.#find(id).end({ state: error === undefined ? 'COMPLETED' : 'FAILED', machines: [], error })
  }

  /** Notes that a job's client will open it again after a restart, and what it has counted so far. */
  markResumable(id: string, progress: ClientProgress | undefined): void {
    const recorder = this.#find(id)
    recorder.record.isResumable = true
    if (progress !== undefined) {
      recorder.setEarlier(progress)
      recorder.record.commitsFiles = true
    }
    this.#save(recorder)
  }

  /** Cancels a job that waits for predecessors, or for its client after a restart. Its client then stops. */
  abortInterrupted(id: string): void {
    const recorder = this.#find(id)
    if (this.#interrupted.delete(recorder) || this.isWaiting(id)) recorder.end({ state: 'CANCELLED', machines: [] })
  }

  /** Returns once the change is stored. @throws NS_E_JOB_STATE if the job has ended */
  async setPaused(id: string, isPaused: boolean, user: string): Promise<void> {
    const recorder = this.#find(id)
    if (recorder.record.state !== 'RUNNING')
      throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has ended already: ${recorder.record.state}`, {
        remedy: `"nightshift job retry ${id}" runs the commands that are left`
      })
    recorder.setPaused(isPaused, user)
    this.#save(recorder)
    await this.#writing
  }

  /** The file in which a job's client lists what it has committed. */
  commitLogOf(id: string): string {
    return resolve(this.#dir, `${id}.commits.ndjson`)
  }

  /** @throws NS_E_JOB_STATE until the job has ended */
  async receipt(id: string): Promise<Iterable<string>> {
    const log = await this.results.finalLog(id)
    const workers = new Map<number, string>()
    for await (const { chunk, worker, state } of this.#attempts(id)) if (state === 'SETTLED') workers.set(chunk, worker)
    const { signer, machines } = this.#io.state
    const peersByName = new Map([...machines].map(([peer, { name }]) => [name, peer]))
    const commands: EndedCommand[] = []
    for (const [seq, { outcome }] of [...log.commands].sort(([a], [b]) => a - b)) {
      if (outcome === undefined) continue
      // A crash loses the last attempts. The coordinator alone vouches for own machines anyway.
      const worker = workers.get(seq) ?? peersByName.get(outcome.machine ?? '') ?? signer.self
      commands.push({ ...outcome, seq, worker, files: await this.results.filesOf(log, seq) })
    }
    return commandReceipt(this.get(id), commands, signer)
  }

  /** A command as a chunk. Its input is not stored. */
  async chunk(id: string, seq: number): Promise<ChunkView> {
    const log = await this.results.requireLog(id)
    const attempts: AttemptView[] = []
    for await (const attempt of this.#attempts(id)) if (attempt.chunk === seq) attempts.push(attempt)
    const outcome = log.commands.get(seq)?.outcome
    if (outcome === undefined && attempts.length === 0)
      throw new NightshiftError('NS_E_USAGE', `command ${seq} of job ${id} has not run: they are numbered from 1`, {
        remedy: `"nightshift job tasks ${id}" lists those that have`
      })
    return {
      jobId: id,
      chunk: seq,
      state: outcome === undefined ? 'ACTIVE' : outcome.hasFailed ? 'FAILED' : 'DECIDED',
      app: this.get(id).app,
      input: { sha256: UNKNOWN_HASH, size: 0, isHere: false },
      environment: { kind: 'app', jobId: id, taskId: chunkTaskId({ jobId: id, chunk: seq }), chunk: seq },
      timeoutMs: 0,
      allowWasm: false,
      ...(outcome === undefined ? {} : { result: await this.results.filesOf(log, seq) }),
      attempts
    }
  }

  ids(): Iterable<string> {
    return this.#jobs.keys()
  }

  has(id: string): boolean {
    return this.#jobs.has(id)
  }

  get(id: string): JobView {
    return this.#find(id).view()
  }

  /** The record as it is stored, which is cheaper than a view. */
  record(id: string): Readonly<CommandJobRecord> {
    return this.#find(id).totals
  }

  running(id: string): readonly RunningTask[] {
    return this.#find(id).running
  }

  /** How many commands a worker is running, and has completed in the jobs that are still listed. */
  workOf(peer: string): CommandWork {
    const work = { running: 0, accepted: 0, gpusInUse: 0 }
    for (const { running, record } of this.#jobs.values()) {
      const count = running.filter(({ worker }) => worker === peer).length
      work.running += count
      work.gpusInUse += count * (record.gpus ?? 0)
      work.accepted += record.succeededOn?.[peer] ?? 0
    }
    return work
  }

  runningOn(peer: string): readonly MachineTask[] {
    return [...this.#jobs].flatMap(([jobId, job]) =>
      job.running
        .filter(({ worker }) => worker === peer)
        .map(task => ({ jobId, chunk: task.chunk, runningMs: Date.now() - job.startOf(task) }))
    )
  }

  async profile(id: string): ReturnType<JobAccess['profile']> {
    return await commandProfile(this.#attempts(id))
  }

  changes(id: string, signal: AbortSignal): AsyncIterable<JobView> {
    const job = this.#find(id)
    return viewsOfJob(this.#io, job, () => job.view(), signal)
  }

  /** Workers send the output of running commands only when asked, so a reader of the log asks. */
  async *log(...[id, { chunk, follow }, signal]: Parameters<JobAccess['log']>): AsyncIterable<LogLine> {
    const job = this.#find(id)
    const pull = async (): Promise<void> => job.logRunning(await this.runningOutput(id))
    await pull()
    const timer = follow ? setInterval(() => void pull().catch(() => undefined), OUTPUT_POLL_MS) : undefined
    try {
      yield* linesOfJob(this.#io, job, line => chunk === undefined || line.chunk === chunk, follow, signal)
    } finally {
      clearInterval(timer)
    }
  }

  async attempts(
    ...[id, { offset, limit, state }, signal]: Parameters<JobAccess['attempts']>
  ): ReturnType<JobAccess['attempts']> {
    const tasks: AttemptView[] = []
    let total = 0
    for await (const attempt of this.#attempts(id)) {
      signal.throwIfAborted()
      if (state !== undefined && attempt.state !== state.toUpperCase()) continue
      if (total++ >= offset && tasks.length < limit) tasks.push(attempt)
    }
    return { tasks, total }
  }

  async explain(id: string): ReturnType<JobAccess['explain']> {
    const { state, reason, createdAt, endedAt = Date.now() } = this.get(id)
    const costs = { executions: 0, first: 0, replicas: 0, retries: 0, own: 0, queueMs: 0, runMs: 0, verifyMs: 0 }
    const shares = new Map<string, { executions: number; results: number; runMs: number }>()
    for await (const attempt of this.#attempts(id)) {
      const share = shares.getOrInsertComputed(attempt.worker, () => ({ executions: 0, results: 0, runMs: 0 }))
      costs[attempt.epoch === 1 ? 'first' : 'retries']++
      if (attempt.state === 'SETTLED') share.results++
      for (const sum of [costs, share]) {
        sum.executions++
        sum.runMs += attempt.usage?.wallMs ?? 0
      }
    }
    const workers = [...shares].map(([worker, share]) => ({ worker, ...share, paid: '0', lost: {} }))
    const waiting = reason === undefined ? {} : { waiting: reason }
    return {
      state,
      ...waiting,
      awarded: [],
      refused: [],
      times: { RUNNING: endedAt - createdAt },
      costs: { ...costs, workers }
    }
  }

  async remove(id: string): Promise<void> {
    if (this.#find(id).record.state === 'RUNNING')
      throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is still running`, {
        remedy: `end it with "nightshift job abort ${id}"`
      })
    requireUnawaited(this.#io.state, id)
    this.#jobs.delete(id)
    await this.#writing
    this.results.forget(id)
    await Promise.all([this.#io.logs.remove(id), removeFile(this.#file(id)), removeFile(this.commitLogOf(id))])
    await this.#io.store.batch([COMMAND_JOBS.delete(id)])
    this.#io.changes.notify(id)
  }

  async removeExpired(): Promise<void> {
    if (performance.now() - this.#loadedAt > REOPEN_TIMEOUT_MS) {
      for (const recorder of this.#interrupted) recorder.end({ state: 'FAILED', machines: [], error: INTERRUPTED })
      this.#interrupted.clear()
    }
    const { keepJobsMs = 0 } = this.#io.state.config
    if (keepJobsMs === 0) return
    const { ageOf } = calendarOf(this.#io.clock)
    for (const [id, { record }] of this.#jobs)
      if (record.endedAt !== undefined && ageOf(record.endedAt) > keepJobsMs && !awaitedJobs(this.#io.state).has(id))
        await this.remove(id)
  }

  async close(): Promise<void> {
    for (const job of this.#jobs.values()) if (job.attempts.length > 0) this.#save(job)
    await this.#writing
  }

  #track(record: CommandJobRecord): JobRecorder {
    let [savedAt, reported] = [Date.now(), '']
    const recorder: JobRecorder = new JobRecorder(record, this.#io.logs, () => {
      if (record.state !== 'RUNNING' || (recorder.attempts.length > 0 && Date.now() - savedAt > SAVE_INTERVAL_MS)) {
        savedAt = Date.now()
        this.#save(recorder)
      }
      const { state, reason, chunks } = recorder.view()
      const news = JSON.stringify([state, reason, chunks])
      if (news !== reported) this.#io.changes.notify(record.id)
      reported = news
    })
    this.#jobs.set(record.id, recorder)
    return recorder
  }

  /** The job does not wait for this: the client's journal, not this record, says what is done. */
  #save({ totals: record, attempts }: JobRecorder): void {
    const lines = attempts.splice(0).map(attempt => `${JSON.stringify(attempt)}\n`)
    this.#writing = this.#writing
      .then(async () => {
        await this.#io.store.batch([COMMAND_JOBS.put(record.id, record)])
        if (lines.length === 0) return
        await mkdir(this.#dir, { recursive: true })
        await appendFile(this.#file(record.id), lines.join(''))
      })
      .catch((err: unknown) => this.#io.log.error({ err, job: record.id }, 'a command job could not be recorded'))
  }

  async *#attempts(id: string): AsyncGenerator<RecordedAttempt> {
    const job = this.#find(id)
    if (job.attempts.length > 0) this.#save(job)
    await this.#writing
    const file = await open(this.#file(id)).catch(() => undefined)
    try {
      for await (const line of file?.readLines() ?? []) yield JSON.parse(line) as RecordedAttempt
    } catch (error) {
      // a crash can cut off the last line
      if (!(error instanceof SyntaxError)) throw error
    } finally {
      await file?.close()
    }
    for (const task of job.running) {
      const { chunk, attempt: epoch, worker } = task
      const running = { state: 'RUNNING', chunkState: 'ACTIVE', price: '0', startedAt: job.startOf(task) } as const
      yield { chunk, epoch, worker, command: job.lines.textOf(chunk), ...running }
    }
  }

  #file(id: string): string {
    return join(this.#dir, `${id}.attempts.ndjson`)
  }

  #find(id: string): JobRecorder {
    const job = this.#jobs.get(id)
    if (job === undefined) throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${id}`)
    return job
  }
}
