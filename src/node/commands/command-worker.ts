import { existsSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { findPerl } from '../../runtime/commands/launcher.ts'
import { MemoryPool } from '../../runtime/commands/memory.ts'
import { VenvCache } from '../../runtime/python-env/cache.ts'
import { commandAppName, type CommandJobSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { wasCutOff } from '../../model/free-time.ts'
import type { CommandServer } from '../../network/command-stream.ts'
import {
  type ChannelToCoordinator,
  type CoordinatorMessage,
  forJob,
  type WorkerJobMessage,
  type WorkerOffer
} from '../../protocol/commands.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { commandScratch } from '../../util/paths.ts'
import { appDenied, coordinatorDenied, whyNoNewWork } from '../../worker/owner/restrictions.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import type { CommandHost } from './command-queue.ts'
import type { PackSource } from './downloads.ts'
import { FileCache } from './file-cache.ts'
import { WorkerJob } from './worker-job.ts'
import { counted } from '../../model/labels.ts'

const IDLE_POLL_MS = 50

interface Session {
  readonly peer: string
  readonly channel: ChannelToCoordinator
  readonly jobs: Map<string, WorkerJob>
  readonly unsupported: string | undefined
  /** the last one sent, as JSON */
  offer?: string
}

/** Runs the command jobs of a worker's own coordinators. A job ends with the stream that it came on. */
export class CommandWorker implements CommandServer {
  readonly #host: CommandHost
  #hasNewWork = false
  readonly #sessions = new Set<Session>()
  readonly #closing = new Set<Promise<void>>()

  static async open(options: Omit<CommandHost, 'cache' | 'venvs' | 'memory' | 'forcedView'>): Promise<CommandWorker> {
    const dataDir = await realpath(options.dataDir)
    const worker = new CommandWorker({
      ...options,
      dataDir,
      forcedView: process.env['NIGHTSHIFT_COMMAND_VIEW']?.split(',') ?? [],
      cache: new FileCache(join(commandScratch(dataDir), 'cache')),
      venvs: new VenvCache(join(dataDir, 'python-envs')),
      memory: new MemoryPool(() => options.state.owner.allowance.memoryMiB)
    })
    await worker.#removeScratch()
    return worker
  }

  private constructor(host: CommandHost) {
    this.#host = host
  }

  isOwn(peer: string): boolean {
    return this.#host.state.config.own?.has(peer) === true
  }

  serve(peer: string, channel: ChannelToCoordinator): void {
    // the coordinator has given up on its earlier stream
    for (const earlier of this.#sessions) if (earlier.peer === peer) this.#end(earlier)
    const session: Session = { peer, channel, jobs: new Map(), unsupported: this.#whyUnsupported() }
    this.#sessions.add(session)
    this.updateOffers()
    void channel
      .receive((message, payload) => this.#handle(session, message, payload))
      .catch((error: unknown) => this.#host.log.debug({ peer, why: errorMessage(error) }, 'a command stream broke'))
      .finally(() => this.#end(session))
  }

  /** Sends each coordinator a new offer if the allowance has changed. */
  updateOffers(): void {
    const { state } = this.#host
    const { tasks, memoryMiB, suspended, gpus } = state.owner.allowance
    const freeUntil = state.config.ephemeral?.workUntil
    for (const session of this.#sessions) {
      const why = whyNoNewWork(state) ?? coordinatorDenied(state, session.peer)
      const offer: WorkerOffer = {
        name: state.config.name ?? '',
        memoryMiB,
        ...(Number.isFinite(freeUntil) ? { freeUntil } : {}),
        isEphemeral: state.config.ephemeral !== undefined,
        isSuspended: suspended,
        withholdsGpus: !gpus,
        runsPersistent: true,
        ...(why === undefined ? { slots: tasks } : { slots: 0, reason: why.text }),
        ...(session.unsupported === undefined ? {} : { unsupported: session.unsupported })
      }
      const json = JSON.stringify(offer)
      if (json !== session.offer) session.channel.send({ type: 'offer', offer, sentAt: Date.now() })
      session.offer = json
    }
  }

  running(): WorkerStatus['running'] {
    return [...this.#sessions].flatMap(({ peer, jobs }) =>
      [...jobs].flatMap(([job, { queue }]) =>
        (queue?.running ?? []).map(({ seq, attempt, startedAt }) => ({
          job,
          chunk: seq,
          epoch: attempt,
          coordinator: peer,
          runningMs: Date.now() - startedAt
        }))
      )
    )
  }

  /** Whether it prepares a job, runs a command, or has received work since the last call. */
  pollBusy(): boolean {
    const hadWork = this.#hasNewWork
    this.#hasNewWork = false
    const jobs = [...this.#sessions].flatMap(session => [...session.jobs.values()])
    return hadWork || jobs.some(({ queue }) => queue === undefined || queue.running.length > 0)
  }

  /** Resolves when no command runs, or `signal` aborts. Reports the commands that outlast the worker's lifetime. */
  async idle(signal: AbortSignal): Promise<void> {
    while (this.running().length > 0 && !this.#host.state.owner.allowance.suspended && !signal.aborted)
      await delay(IDLE_POLL_MS)
    if (!wasCutOff(this.#host.state.config.ephemeral?.workUntil, Date.now())) return
    for (const { job: jobId, chunk: seq, runningMs: ranMs } of this.running())
      for (const { channel } of this.#sessions) channel.send({ type: 'cut-off', jobId, seq, ranMs })
  }

  async close(): Promise<void> {
    for (const session of this.#sessions) this.#end(session)
    await Promise.all([...this.#closing, this.#host.venvs.close()])
    await this.#removeScratch()
  }

  #handle(session: Session, message: CoordinatorMessage, payload: Uint8Array): void {
    const { jobId } = message
    if (!this.#sessions.has(session)) return
    this.#hasNewWork ||= message.type === 'run' || message.type === 'blob'
    if (message.type === 'close') return this.#closeJob(session, jobId)
    if (message.type !== 'open') return session.jobs.get(jobId)?.handle(message, payload)
    const to = forJob<WorkerJobMessage>(session.channel, jobId)
    const reason = this.#whyRefused(message.spec) ?? this.#whyNoGpus(message.spec)
    if (reason !== undefined) return to.send({ type: 'refused', reason })
    const fetch: PackSource['fetch'] = async (pack, signal) => await this.#host.peers.fetch(session.peer, pack, signal)
    session.jobs.set(jobId, new WorkerJob(this.#host, to, message.spec, message.origin, { jobId, fetch }))
  }

  #whyUnsupported(): string | undefined {
    if (this.#host.isolation === undefined) return 'it runs containers only; "nightshift doctor" there says why'
    return findPerl() === undefined ? 'it has no perl; install that package and restart its worker' : undefined
  }

  #whyRefused({ name, memoryMiB = 0 }: CommandJobSpec): string | undefined {
    const { state } = this.#host
    const totalMiB = state.owner.capacity.memoryMiB
    return memoryMiB > totalMiB
      ? `it offers ${totalMiB} MiB of memory, less than --memory`
      : appDenied(state, commandAppName(name))?.text
  }

  #whyNoGpus({ gpus: wanted = 0 }: CommandJobSpec): string | undefined {
    if (wanted === 0) return undefined
    const { state, gpus } = this.#host
    const count = gpus.devices().length
    if (count >= wanted)
      return state.owner.rules?.gpu === 'never'
        ? 'it lends no GPU; run "nightshift config set gpu always" there'
        : undefined
    const excluded = state.machine.hardware.gpus.flatMap(({ model, unusable }) =>
      unusable === undefined ? [] : `${model}: ${unusable}`
    )
    return [`it has ${counted(count, 'usable GPU')}, fewer than --gpus`, ...new Set(excluded)].join('; ')
  }

  #end(session: Session): void {
    this.#sessions.delete(session)
    session.channel.close()
    for (const jobId of session.jobs.keys()) this.#closeJob(session, jobId)
  }

  #closeJob({ jobs }: Session, jobId: string): void {
    const job = jobs.get(jobId)
    if (job === undefined) return
    jobs.delete(jobId)
    const closing: Promise<void> = job
      .close()
      .catch((err: unknown) => this.#host.log.warn({ err, job: jobId }, 'the files of a job could not be removed'))
      .finally(() => this.#closing.delete(closing))
    this.#closing.add(closing)
  }

  async #removeScratch(): Promise<void> {
    const dir = commandScratch(this.#host.dataDir)
    if (existsSync(dir))
      await removeTree(dir).catch((err: unknown) => this.#host.log.warn({ err, dir }, 'could not be removed'))
  }
}
