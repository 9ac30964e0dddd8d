import { mkdir, realpath, rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { JobMachine } from '../../../coordinator/commands/placement.ts'
import type { CoordinatorIo } from '../../../coordinator/io/coordinator-io.ts'
import type { JobDemand, PoolOutlook } from '../../../coordinator/pools/demand.ts'
import type { CommandCapacity, CommandJobSpec, CreatedCommandJob } from '../../../model/command.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { newJobId } from '../../../model/task.ts'
import { shortPeer } from '../../../model/labels.ts'
import { commandScratch } from '../../../util/paths.ts'
import { RunningCommandJob } from './command-job.ts'
import { CommandHistory } from './history.ts'
import { checkPersistentSpec } from './persistent/persistent-job.ts'
import { type ProjectFiles, resolveDirectories } from './project-files.ts'
import { type ConnectedWorker, type WorkerDirectory, WorkerLinks } from './worker-links.ts'

const TICK_MS = 250
const EXPIRY_CHECK_MS = 60_000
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
  cancelAt: number
  usedAt: number
}

/**
 * Runs the owner's commands on the owner's machines, without auction, verification or payment. A job lives in memory
 * and no longer than its client, which commits the results and knows what is left after a crash.
 */
export class CommandService {
  readonly history: CommandHistory
  poolOutlook: (job: RunningCommandJob) => PoolOutlook | undefined = () => undefined
  readonly #io: CoordinatorIo
  readonly #dataDir: string
  readonly #links: WorkerLinks
  readonly #jobs = new Map<string, LiveJob>()
  readonly #expiry: NodeJS.Timeout
  #ticker: NodeJS.Timeout | undefined

  static async open(io: CoordinatorIo, dataDir: string, dial: WorkerDirectory['dial']): Promise<CommandService> {
    await rm(commandScratch(dataDir), { recursive: true, force: true })
    const history = new CommandHistory(io, join(dataDir, 'logs'))
    await history.load()
    return new CommandService(io, await realpath(dataDir), history, dial)
  }

  private constructor(io: CoordinatorIo, dataDir: string, history: CommandHistory, dial: WorkerDirectory['dial']) {
    this.#io = io
    this.#dataDir = dataDir
    this.history = history
    this.#links = new WorkerLinks(
      { workers: () => this.#workers(), dial },
      {
        onChange: (channel, link) => this.#jobs.forEach(({ job }) => job.syncWorker(channel, link)),
        onMessage: (channel, message, payload) => this.#jobs.get(message.jobId)?.job.handle(channel, message, payload)
      }
    )
    this.#expiry = setInterval(() => this.#inBackground(history.removeExpired()), EXPIRY_CHECK_MS)
  }

  async capacity(): Promise<CommandCapacity> {
    await this.#links.refresh()
    const machines = this.#links.usable.map(({ offer: { name, slots } }) => ({ name, slots }))
    return { machines, unsupported: this.#links.unsupported }
  }

  /** @throws NS_E_PLATFORM if the commands have to be submitted as an ordinary job */
  async create(given: CommandJobSpec): Promise<CreatedCommandJob> {
    checkPersistentSpec(given)
    const [spec, { machines, unsupported }] = await Promise.all([resolveDirectories(given), this.capacity()])
    const workers = this.#workers()
    const mayRespond = workers.filter(({ isOwn }) => isOwn).length > unsupported.length
    if (machines.length === 0 && workers.length > 0 && !mayRespond) {
      const reasons = unsupported.map(({ name, reason }) => `${name}: ${reason}`).join('; ')
      throw new NightshiftError(
        'NS_E_PLATFORM',
        `no connected worker runs command jobs (${reasons || 'none is your own'})`,
        { remedy: 'start one with "nightshift up", or add one with "nightshift join"' }
      )
    }
    const id = newJobId(this.#io.random)
    const blobDir = join(commandScratch(this.#dataDir), id)
    await mkdir(blobDir, { recursive: true, mode: 0o700 })
    const origin = {
      host: hostname(),
      uid: process.getuid?.() ?? 0,
      cwdInode: spec.cwdInode,
      dataDir: this.#dataDir,
      blobDir
    }
    const job = new RunningCommandJob(spec, origin, this.#links, this.history.begin(id, spec.name, spec.priority ?? 0))
    this.#jobs.set(id, { job, cancelAt: Date.now() + FIRST_READER_TIMEOUT_MS, usedAt: Date.now() })
    if (spec.placement !== 'local') job.poolOutlook = () => this.poolOutlook(job)
    this.#ticker ??= setInterval(() => this.#tick(), TICK_MS)
    job.syncWorkers()
    return { id, blobDir }
  }

  /** @throws NS_E_JOB_STATE once its results are gone, NS_E_JOB_UNKNOWN */
  job(id: string): RunningCommandJob {
    const live = this.#jobs.get(id)
    if (live === undefined)
      throw new NightshiftError('NS_E_JOB_STATE', `job ${this.history.get(id).id} has ended`, {
        remedy: 'submit the remaining commands as a new job'
      })
    live.usedAt = Date.now()
    return live.job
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
  filesOf(peer: string, id: string): ProjectFiles | undefined {
    return this.#jobs.get(id)?.job.filesFor(peer)
  }

  abort(id: string): void {
    this.#jobs.get(id)?.job.cancel()
  }

  /** Running jobs get no end event, so their clients continue with the next coordinator. */
  async close(): Promise<void> {
    clearInterval(this.#ticker)
    clearInterval(this.#expiry)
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

  #tick(): void {
    const now = Date.now()
    this.#inBackground(this.#links.refresh())
    const waiting = [...this.#jobs.values()].filter(({ job }) => job.wantsSlots)
    const topPriority = Math.max(...waiting.map(({ job }) => job.spec.priority ?? 0))
    for (const [id, live] of this.#jobs) {
      const { job } = live
      if (job.events.hasReader) Object.assign(live, { cancelAt: now + READER_TIMEOUT_MS, usedAt: now })
      else if (now > live.cancelAt) job.cancel(job.spec.persistent && EXPIRED)
      job.isOutranked = (job.spec.priority ?? 0) < topPriority
      job.syncWorkers()
      job.reportStatus()
      if (!job.hasEnded || now - live.usedAt < (job.events.unacknowledged > 0 ? RETENTION_MS : FIRST_READER_TIMEOUT_MS))
        continue
      this.#jobs.delete(id)
      this.#inBackground(rm(job.origin.blobDir, { recursive: true, force: true }))
    }
    if (this.#jobs.size > 0) return
    clearInterval(this.#ticker)
    this.#ticker = undefined
  }

  #inBackground(work: Promise<void>): void {
    work.catch((err: unknown) => this.#io.log.error({ err }, 'maintenance of command jobs failed'))
  }
}
