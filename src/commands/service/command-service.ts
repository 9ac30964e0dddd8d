import { readdir, realpath, rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { JobMachine } from '../scheduler/task.ts'
import type { CoordinatorIo } from '../../coordinator/io/coordinator-io.ts'
import type { JobDemand, PoolOutlook } from '../../coordinator/pools/demand.ts'
import type { CoordinatorGauges } from '../../coordinator/reports/metrics.ts'
import { OFFLINE_HOLD_MS } from '../../model/checkpoint.ts'
import type {
  CommandCapacity,
  CommandJobSpec,
  CreatedCommandJob,
  JobResumption,
  RunningOutput
} from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import { jobEnded } from '../../model/states.ts'
import { newJobId } from '../../model/task.ts'
import { shortPeer } from '../../model/labels.ts'
import type { ChannelToWorker } from '../../protocol/commands.ts'
import { isOfEndedProcess, releaseBackups } from '../shared/backups.ts'
import { listenersOn } from '../shared/listeners.ts'
import { removeEntry } from '../shared/tree.ts'
import { commandScratch } from '../../util/paths.ts'
import { RunningCommandJob } from './command-job.ts'
import { CommandHistory } from './history.ts'
import { JobScratch } from './job-directory.ts'
import { checkPersistentSpec } from './persistent/persistent-job.ts'
import { type FileSource, resolveDirectories } from './project-files.ts'
import { type ConnectedWorker, type WorkerDirectory, WorkerLinks } from './worker-links.ts'

const TICK_MS = 250
/** A longer gap between two ticks is sleep, which the client has shared. */
const MAX_TICK_MS = 1000
const EXPIRY_CHECK_MS = 60_000
const ORPHAN_CHECK_MS = 2000
/** A job is cancelled when nobody has read its events for this long; at its start, for the longer time. */
const READER_TIMEOUT_MS = 5000
const FIRST_READER_TIMEOUT_MS = 30_000
/** Unacknowledged results of an ended job are kept for this long after the last request. */
const RETENTION_MS = 600_000
const EXPIRED = {
  code: 'NS_E_JOB_TIMEOUT',
  message: 'the job expired because its client was gone',
  remedy: 'submit the remaining calls as a new job'
}

interface LiveJob {
  readonly job: RunningCommandJob
  readonly readerTimeoutMs: number
  /** until it is cancelled for want of a reader */
  patienceMs: number
  /** since its last request or reader */
  unusedMs: number
}

/**
 * Runs the owner's commands on the owner's machines, without auction, verification or payment. A job lives in memory
 * and no longer than its client, which commits the results and knows what is left after a crash. Of a resumable job the
 * directory outlasts a restart, and its workers go on, until the client reopens it.
 */
export class CommandService {
  readonly history: CommandHistory
  poolOutlook: (job: Pick<RunningCommandJob, 'demand'>) => PoolOutlook | undefined = () => undefined
  readonly #io: CoordinatorIo
  readonly #dataDir: string
  readonly #links: WorkerLinks
  readonly #jobs = new Map<string, LiveJob>()
  /** resumable jobs of the last start that no client has reopened yet */
  readonly #reopenable = new Set<string>()
  readonly #timers: readonly NodeJS.Timeout[]
  readonly #startedAt = performance.now()
  #ticker: NodeJS.Timeout | undefined
  #tickedAt = 0
  /** until then, a worker may come back with work of a job that is over */
  #expectsOrphansUntil = 0

  static async open(io: CoordinatorIo, dataDir: string, dial: WorkerDirectory['dial']): Promise<CommandService> {
    const history = new CommandHistory(io, join(dataDir, 'logs'))
    await history.load()
    const service = new CommandService(io, await realpath(dataDir), history, dial)
    await service.#sortDirectories()
    return service
  }

  private constructor(io: CoordinatorIo, dataDir: string, history: CommandHistory, dial: WorkerDirectory['dial']) {
    this.#io = io
    this.#dataDir = dataDir
    this.history = history
    history.runningOutput = async id => await this.runningOutput(id)
    this.#links = new WorkerLinks(
      { workers: () => this.#workers(), dial },
      {
        onChange: (channel, link) => this.#jobs.forEach(({ job }) => job.syncWorker(channel, link)),
        onMessage: (channel, message, payload) => {
          if (message.type === 'orphaned') this.#closeIfOver(channel, message.jobId)
          else if (message.type === 'intent' && message.intent.kind === 'localhost') {
            const { jobId, seq, id } = message
            channel.send({ type: 'permit', jobId, seq, id, isTaken: mayHaveServer(message.intent.port) })
          } else this.#jobs.get(message.jobId)?.job.handle(channel, message, payload)
        }
      }
    )
    this.#timers = [
      setInterval(() => this.#removeExpired(), EXPIRY_CHECK_MS),
      setInterval(() => this.#lookForOrphans(), ORPHAN_CHECK_MS)
    ]
  }

  async capacity(): Promise<CommandCapacity> {
    await this.#links.refresh()
    const machines = this.#links.usable.map(({ offer: { name, slots } }) => ({ name, slots }))
    return { machines, unsupported: this.#links.unsupported }
  }

  /** @throws NS_E_PLATFORM if no own worker can run commands in the caller's directory */
  async create(given: CommandJobSpec, resumption: JobResumption = {}): Promise<CreatedCommandJob> {
    checkPersistentSpec(given)
    const [spec, { machines, unsupported }] = await Promise.all([resolveDirectories(given), this.capacity()])
    const workers = this.#workers()
    const mayRespond = workers.filter(({ isOwn }) => isOwn).length > unsupported.length
    const { id = newJobId(this.#io.random), readerTimeoutMs = READER_TIMEOUT_MS } = resumption
    const blobDir = this.#directoryOf(id)
    if (this.#io.state.jobs.has(id))
      throw new NightshiftError('NS_E_USAGE', `${id} is not a command job`, { remedy: 'choose another id' })
    const wasAccepted = JobScratch.canReopen(blobDir) || this.history.isWaiting(id)
    if (machines.length === 0 && workers.length > 0 && !mayRespond && !wasAccepted) {
      const reasons = unsupported.map(({ name, reason }) => `${name}: ${reason}`).join('; ')
      throw new NightshiftError(
        'NS_E_PLATFORM',
        `no connected worker runs command jobs (${reasons || 'none is your own'})`,
        { remedy: 'start one with "nightshift up", or add one with "nightshift join"' }
      )
    }
    this.#jobs.get(id)?.job.suspend()
    this.#jobs.delete(id)
    this.#reopenable.delete(id)
    const directory = new JobScratch(blobDir, spec, resumption.id !== undefined)
    const origin = {
      host: hostname(),
      uid: process.getuid?.() ?? 0,
      cwdInode: spec.cwdInode,
      dataDir: this.#dataDir,
      blobDir
    }
    const recorder = this.history.begin(id, spec.name, spec.priority ?? 0, spec.gpus)
    const job = new RunningCommandJob(spec, { origin, directory, links: this.#links, recorder })
    const patienceMs = Math.max(readerTimeoutMs, FIRST_READER_TIMEOUT_MS)
    this.#jobs.set(id, { job, readerTimeoutMs, patienceMs, unusedMs: 0 })
    if (spec.placement !== 'local') job.poolOutlook = () => this.poolOutlook(job)
    this.#ticker ??= setInterval(() => this.#tick(), TICK_MS)
    job.syncWorkers()
    return { id, blobDir, ...(directory.isReopened ? { isReopened: true } : {}) }
  }

  /** @throws NS_E_JOB_STATE once its results are gone, NS_E_JOB_UNKNOWN */
  job(id: string): RunningCommandJob {
    const live = this.#jobs.get(id)
    if (live === undefined)
      throw new NightshiftError('NS_E_JOB_STATE', `job ${this.history.get(id).id} has ended`, {
        remedy: 'submit the remaining commands as a new job'
      })
    live.unusedMs = 0
    return live.job
  }

  /** Empty for a job that is not running. */
  async runningOutput(id: string): Promise<RunningOutput[]> {
    return (await this.#jobs.get(id)?.job.runningOutput()) ?? []
  }

  /** Counts command jobs like other jobs of the owner, and commands like chunks. */
  addTo(gauges: CoordinatorGauges): CoordinatorGauges {
    const jobs = new Map(gauges.jobs)
    const stalled = new Map(gauges.stalled)
    const { user } = this.#io.state.config
    const owner = { running: 0, queued: 0, spent: 0, available: 0, ...gauges.users.get(user) }
    for (const id of this.history.ids()) {
      const { state, reason, chunks } = this.history.get(id)
      jobs.set(state, (jobs.get(state) ?? 0) + 1)
      if (reason !== undefined) stalled.set(reason.code, (stalled.get(reason.code) ?? 0) + 1)
      if (jobEnded(state)) continue
      owner.running += chunks.active
      owner.queued += Math.max(0, (chunks.total ?? 0) - chunks.done - chunks.failed - chunks.active)
    }
    return { ...gauges, jobs, stalled, users: new Map([...gauges.users, [user, owner]]) }
  }

  demands(): JobDemand[] {
    return [...this.#jobs.values()].flatMap(({ job }) =>
      job.hasEnded || job.spec.placement === 'local' ? [] : job.demand
    )
  }

  /** The machines of the running and recently ended jobs, once per job. */
  jobMachines(): (Pick<JobMachine, 'peer' | 'succeeded' | 'failed'> & { readonly isBusy: boolean })[] {
    return [...this.#jobs.values()].flatMap(({ job: { machines, hasEnded } }) =>
      machines.map(({ peer, succeeded, failed, assigned }) => ({
        peer,
        succeeded,
        failed,
        isBusy: !hasEnded && assigned.size > 0
      }))
    )
  }

  /** The files of a running job, if this worker takes part in it. */
  filesOf(peer: string, id: string): FileSource | undefined {
    return this.#jobs.get(id)?.job.filesFor(peer)
  }

  abort(id: string): void {
    this.#jobs.get(id)?.job.cancel()
    if (!this.#reopenable.delete(id)) return
    removeEntry(this.#directoryOf(id))
    this.#links.closeJob(id)
  }

  /** Running jobs get no end event, so their clients continue with the next coordinator. */
  async close(): Promise<void> {
    clearInterval(this.#ticker)
    for (const timer of this.#timers) clearInterval(timer)
    for (const { job } of this.#jobs.values()) job.suspend()
    this.#jobs.clear()
    this.#links.close()
    await this.history.close()
  }

  #workers(): ConnectedWorker[] {
    const { workers, machines, ownMachines, dismissed } = this.#io.state
    return [...workers].flatMap(([peer, { connected, connectedAt = 0 }]) => {
      const name = machines.get(peer)?.name ?? shortPeer(peer)
      return connected
        ? { peer, name, connectedAt, isOwn: ownMachines.has(peer), isDismissed: dismissed.has(peer) }
        : []
    })
  }

  #directoryOf(id: string): string {
    return join(commandScratch(this.#dataDir), id)
  }

  /** Keeps the directories of jobs that can be reopened, and removes the others. */
  async #sortDirectories(): Promise<void> {
    for (const id of await readdir(commandScratch(this.#dataDir)).catch(() => [])) {
      if (JobScratch.canReopen(this.#directoryOf(id))) this.#reopenable.add(id)
      else await rm(this.#directoryOf(id), { recursive: true, force: true })
    }
    if (this.#reopenable.size > 0) this.#expectsOrphansUntil = Date.now() + OFFLINE_HOLD_MS
  }

  #removeExpired(): void {
    this.#inBackground(this.history.removeExpired())
    if (performance.now() - this.#startedAt >= OFFLINE_HOLD_MS) for (const id of this.#reopenable) this.abort(id)
  }

  /** A worker names the jobs whose work it keeps when a stream is opened to it. */
  #lookForOrphans(): void {
    if (Date.now() < this.#expectsOrphansUntil) this.#inBackground(this.#links.refresh())
  }

  #closeIfOver(channel: ChannelToWorker, jobId: string): void {
    const isOver = this.#jobs.get(jobId)?.job.isReleased ?? !this.#reopenable.has(jobId)
    if (isOver) channel.send({ type: 'close', jobId })
  }

  #tick(): void {
    const elapsedMs = Math.min(MAX_TICK_MS, performance.now() - this.#tickedAt)
    this.#tickedAt = performance.now()
    this.#inBackground(this.#links.refresh())
    for (const [id, live] of this.#jobs) {
      const { job, readerTimeoutMs } = live
      live.patienceMs = job.events.hasReader ? readerTimeoutMs : live.patienceMs - elapsedMs
      live.unusedMs = job.events.hasReader ? 0 : live.unusedMs + elapsedMs
      if (live.patienceMs < 0 && !job.hasEnded) {
        job.cancel(job.spec.persistent && EXPIRED)
        releaseBackups([job.spec.cwd, ...(job.spec.writable ?? [])], isOfEndedProcess)
      }
      job.syncWorkers()
      job.reportStatus()
      const resultsMs = job.isReleased ? RETENTION_MS : Math.max(RETENTION_MS, readerTimeoutMs)
      if (!job.hasEnded || live.unusedMs < (job.events.unacknowledged > 0 ? resultsMs : FIRST_READER_TIMEOUT_MS))
        continue
      job.cancel()
      if (job.machines.some(({ keepsWork }) => keepsWork)) this.#expectsOrphansUntil = Date.now() + OFFLINE_HOLD_MS
      this.#jobs.delete(id)
      try {
        // not in the background: the id may be used again at once
        removeEntry(job.origin.blobDir)
      } catch (err) {
        this.#io.log.error({ err, job: id }, 'the files of a command job could not be removed')
      }
    }
    if (this.#jobs.size > 0) return
    clearInterval(this.#ticker)
    this.#ticker = undefined
  }

  #inBackground(work: Promise<void>): void {
    work.catch((err: unknown) => this.#io.log.error({ err }, 'maintenance of command jobs failed'))
  }
}

/** Only Linux tells that a port is free. */
function mayHaveServer(port: number): boolean {
  return process.platform !== 'linux' || listenersOn(port).length > 0
}
