import { existsSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Reason } from '../../model/reasons.ts'
import { findPerl } from '../runtime/launcher.ts'
import { MemoryPool } from '../runtime/memory.ts'
import { listNamesIfReadable } from '../shared/tree.ts'
import { VenvCache } from '../python-env/cache.ts'
import { OFFLINE_HOLD_MS } from '../../model/checkpoint.ts'
import { commandAppName, type CommandJobSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { wasCutOff } from '../../model/free-time.ts'
import type { CommandServer } from '../../network/command-stream.ts'
import {
  type ChannelToCoordinator,
  type CoordinatorMessage,
  forJob,
  type OpenMessage,
  type WorkerJobMessage,
  type WorkerOffer
} from '../../protocol/commands.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { abortable, deadline } from '../../util/deadline.ts'
import { commandScratch } from '../../util/paths.ts'
import { appDenied, coordinatorDenied, whyNoNewCommands } from '../../worker/owner/restrictions.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import { CallerRoots } from './caller-roots.ts'
import type { CommandHost } from './command-host.ts'
import type { CommandQueue } from './command-queue.ts'
import type { PackSource } from './downloads.ts'
import { FileCache } from './file-cache.ts'
import { HeldResults } from './held-results.ts'
import { WorkerJob } from './worker-job.ts'
import { counted } from '../../model/labels.ts'
import type { Calendar } from '../../model/services.ts'

const IDLE_POLL_MS = 50
/** For a stopping worker's commands to save their checkpoints and send them. */
const MAX_HANDOVER_MS = 30_000
/** The part of the scratch directory that outlasts a restart. */
const HELD_DIRECTORY = 'held'
const STALE_COORDINATOR: readonly Reason['code'][] = [
  'STALE_INCARNATION',
  'TWO_COORDINATORS',
  'COORDINATOR_BEHIND',
  'CLAIM_INVALID',
  'EQUIVOCATION'
]

interface JobEntry {
  readonly peer: string
  readonly jobId: string
  /** absent once only results are left */
  job?: WorkerJob | undefined
  /** only for a resumable job */
  readonly held: HeldResults | undefined
  /** runs while the job cannot be reached */
  expiry?: NodeJS.Timeout | undefined
}

interface Session {
  readonly peer: string
  readonly channel: ChannelToCoordinator
  readonly unsupported: string | undefined
  /** the worker's core has accepted this start of the coordinator; until then its messages are ignored */
  isAdmitted?: boolean
  /** the last one sent, as JSON */
  offer?: string
}

/**
 * Runs the command jobs of a worker's own coordinators. A job ends with the stream that it came on, unless it is
 * resumable: then its commands and results wait for the next stream, for up to `OFFLINE_HOLD_MS`.
 */
export class CommandWorker implements CommandServer {
  readonly #host: CommandHost
  #hasNewWork = false
  readonly #sessions = new Set<Session>()
  /** by peer and job id */
  readonly #entries = new Map<string, JobEntry>()
  readonly #closing = new Set<Promise<void>>()

  static async open(
    options: Omit<CommandHost, 'cache' | 'roots' | 'venvs' | 'memory' | 'forcedView'>,
    { ageOf }: Calendar
  ): Promise<CommandWorker> {
    const dataDir = await realpath(options.dataDir)
    const worker = new CommandWorker({
      ...options,
      dataDir,
      forcedView: process.env['NIGHTSHIFT_COMMAND_VIEW']?.split(',') ?? [],
      cache: new FileCache(join(commandScratch(dataDir), 'cache')),
      roots: new CallerRoots(join(commandScratch(dataDir), 'roots'), options.gpus.devices()),
      venvs: new VenvCache(join(dataDir, 'python-envs')),
      memory: new MemoryPool(() => options.state.owner.allowance.memoryMiB)
    })
    await worker.#removeScratch()
    for (const held of HeldResults.load(worker.#heldRoot, date => ageOf(date) > OFFLINE_HOLD_MS)) {
      const { peer, jobId } = held.job
      worker.#close(worker.#entries.get(keyOf(peer, jobId)))
      worker.#detach(worker.#add({ peer, jobId, held }))
    }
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
    const session: Session = { peer, channel, unsupported: this.#whyUnsupported() }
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
    // or files that nothing uses would keep the worker from taking work
    if (state.owner.allowance.reason?.code === 'DISK_QUOTA') this.#host.cache.evict(0)
    for (const session of this.#sessions) {
      const refusal = this.#followAdmission(session)
      if (refusal === undefined && session.isAdmitted !== true) continue
      const unsupported = refusal ?? session.unsupported
      const why = whyNoNewCommands(state) ?? coordinatorDenied(state, session.peer)
      const offer: WorkerOffer = {
        name: state.config.name ?? '',
        memoryMiB,
        ...(Number.isFinite(freeUntil) ? { freeUntil } : {}),
        isEphemeral: state.config.ephemeral !== undefined,
        isSuspended: suspended,
        withholdsGpus: !gpus,
        ...(why === undefined ? { slots: tasks } : { slots: 0, reason: why.text }),
        ...(unsupported === undefined ? {} : { unsupported })
      }
      const json = JSON.stringify(offer)
      if (json !== session.offer) session.channel.send({ type: 'offer', offer, sentAt: Date.now() })
      session.offer = json
    }
  }

  running(): WorkerStatus['running'] {
    return [...this.#entries.values()].flatMap(({ peer, jobId, job }) =>
      (job?.queue?.running ?? []).map(({ seq, attempt, startedAt }) => ({
        job: jobId,
        chunk: seq,
        epoch: attempt,
        coordinator: peer,
        runningMs: Date.now() - startedAt
      }))
    )
  }

  /** Whether it prepares a job, runs a command, or has received work since the last call. */
  pollBusy(): boolean {
    const hadWork = this.#hasNewWork
    this.#hasNewWork = false
    const jobs = [...this.#entries.values()].flatMap(({ job }) => job ?? [])
    return hadWork || jobs.some(({ queue }) => queue === undefined || queue.running.length > 0)
  }

  /**
   * Winds down for a stop. Commands with checkpoints save them and are given back at once. The others may finish until
   * `signal` aborts; those that outlast the worker's lifetime are reported.
   */
  async idle(signal: AbortSignal): Promise<void> {
    const queues = (): CommandQueue[] => [...this.#entries.values()].flatMap(({ job }) => job?.queue ?? [])
    for (const queue of queues()) if (queue.hasCheckpoints) void queue.handOver()
    while (this.running().length > 0 && !this.#host.state.owner.allowance.suspended && !signal.aborted)
      await delay(IDLE_POLL_MS)
    if (wasCutOff(this.#host.state.config.ephemeral?.workUntil, Date.now()))
      for (const { job: jobId, chunk: seq, runningMs: ranMs } of this.running())
        for (const { channel } of this.#sessions) channel.send({ type: 'cut-off', jobId, seq, ranMs })
    const handovers = Promise.all(queues().map(async queue => await queue.handOver()))
    await abortable(handovers, deadline(MAX_HANDOVER_MS)).catch(() => undefined)
  }

  /** The results of resumable jobs stay on disk for the next start. */
  async close(): Promise<void> {
    for (const session of this.#sessions) this.#end(session)
    const kept = [...this.#entries.values()]
    for (const entry of kept) {
      clearTimeout(entry.expiry)
      this.#stopJob(entry)
    }
    await Promise.all([...this.#closing, this.#host.venvs.close()])
    await this.#host.roots.close()
    await Promise.all(kept.map(async ({ held }) => await held?.persist()))
    await this.#removeScratch()
  }

  get #heldRoot(): string {
    return join(commandScratch(this.#host.dataDir), HELD_DIRECTORY)
  }

  /** Takes over the core's verdict on the coordinator. Returns the reason if it is stale. */
  #followAdmission(session: Session): string | undefined {
    const { peer, channel } = session
    const view = this.#host.state.coordinators.get(peer)
    if (view === undefined || (!view.admitted && view.rejection === undefined)) return undefined
    const { rejection } = view
    const isStale = rejection !== undefined && STALE_COORDINATOR.includes(rejection.code)
    if (!isStale && session.isAdmitted !== true)
      for (const { jobId } of this.#entriesOf(peer)) channel.send({ type: 'orphaned', jobId })
    session.isAdmitted = !isStale
    return isStale ? `it refuses this coordinator (${rejection.code}): ${rejection.text}` : undefined
  }

  #handle(session: Session, message: CoordinatorMessage, payload: Uint8Array): void {
    if (!this.#sessions.has(session) || session.isAdmitted !== true) return
    const entry = this.#entries.get(keyOf(session.peer, message.jobId))
    this.#hasNewWork ||= message.type === 'run' || message.type === 'blob'
    if (message.type === 'open') this.#open(session, message, entry)
    else if (message.type !== 'close') entry?.job?.handle(message, payload)
    else if (message.keepsResults === true && entry?.held !== undefined) this.#stopJob(entry)
    else this.#close(entry)
  }

  #open({ peer, channel }: Session, message: OpenMessage & { readonly jobId: string }, earlier?: JobEntry): void {
    const { jobId, spec, resumption } = message
    const to = forJob<WorkerJobMessage>(channel, jobId)
    const isContinued = resumption !== undefined && earlier?.held?.job.key === resumption.key
    if (isContinued) this.#detach(earlier)
    else this.#close(earlier)
    if (resumption !== undefined) to.send({ type: 'opened', nonce: resumption.nonce })
    const reason = this.#whyRefused(spec) ?? this.#whyNoGpus(spec)
    if (reason !== undefined) return to.send({ type: 'refused', reason })
    const newHeld = (): HeldResults | undefined =>
      resumption && new HeldResults({ peer, jobId, key: resumption.key }, this.#heldRoot)
    const entry = isContinued ? earlier : this.#add({ peer, jobId, held: newHeld() })
    clearTimeout(entry.expiry)
    entry.expiry = undefined
    if (entry.job !== undefined) return entry.job.attach(to)
    const fetch: PackSource['fetch'] = async (pack, signal) => await this.#host.peers.fetch(peer, pack, signal)
    entry.job = new WorkerJob(this.#host, message, { peer, to, packs: { jobId, fetch }, held: entry.held })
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

  #entriesOf(peer: string): JobEntry[] {
    return [...this.#entries.values()].filter(entry => entry.peer === peer)
  }

  #add(entry: JobEntry): JobEntry {
    this.#entries.set(keyOf(entry.peer, entry.jobId), entry)
    return entry
  }

  #end(session: Session): void {
    if (!this.#sessions.delete(session)) return
    session.channel.close()
    for (const entry of this.#entriesOf(session.peer)) {
      if (entry.held === undefined) this.#close(entry)
      else this.#detach(entry)
    }
  }

  /** Lets a resumable job go on without its coordinator. */
  #detach(entry: JobEntry): void {
    if (entry.job?.isReady === true) entry.job.detach()
    else this.#stopJob(entry)
    entry.expiry ??= setTimeout(() => this.#close(entry), OFFLINE_HOLD_MS).unref()
    this.#track(entry, entry.held?.persist())
  }

  /** Kills the job's commands, and keeps its results. */
  #stopJob(entry: JobEntry): void {
    this.#track(entry, entry.job?.close())
    entry.job = undefined
  }

  #close(entry: JobEntry | undefined): void {
    if (entry === undefined) return
    this.#entries.delete(keyOf(entry.peer, entry.jobId))
    clearTimeout(entry.expiry)
    const { job, held } = entry
    const closing = job?.close() ?? Promise.resolve()
    this.#track(
      entry,
      closing.finally(async () => await held?.remove())
    )
  }

  /** `close` waits for this work. */
  #track({ jobId }: JobEntry, work: Promise<void> | undefined): void {
    if (work === undefined) return
    const tracked: Promise<void> = work
      .catch((err: unknown) => this.#host.log.warn({ err, job: jobId }, 'the files of a job could not be removed'))
      .finally(() => this.#closing.delete(tracked))
    this.#closing.add(tracked)
  }

  async #removeScratch(): Promise<void> {
    const root = commandScratch(this.#host.dataDir)
    const holdsResults = listNamesIfReadable(this.#heldRoot).length > 0
    const names = listNamesIfReadable(root).filter(name => name !== HELD_DIRECTORY)
    for (const dir of holdsResults ? names.map(name => join(root, name)) : [root].filter(path => existsSync(path)))
      await removeTree(dir).catch((err: unknown) => this.#host.log.warn({ err, dir }, 'could not be removed'))
  }
}

function keyOf(peer: string, jobId: string): string {
  return `${peer} ${jobId}`
}
