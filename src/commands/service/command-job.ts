import type { SchedulerEffect } from '../scheduler/job-state.ts'
import { offerForJob } from '../scheduler/placement.ts'
import { CommandScheduler } from '../scheduler/scheduler.ts'
import { machineSummaries, notPlacedError, runningOn, slotStatus } from '../scheduler/status.ts'
import type { JobMachine } from '../scheduler/task.ts'
import { type JobDemand, type PoolOutlook } from '../../coordinator/pools/demand.ts'
import { tryLstat } from '../../fs/entries.ts'
import { removeEntry } from '../shared/tree.ts'
import {
  type CommandEvent,
  type CommandJobSpec,
  type CommandResult,
  type CommandSpec,
  INTERRUPT_GRACE_MS,
  type RunningOutput
} from '../../model/command.ts'
import { errorView, NightshiftError } from '../../model/errors.ts'
import {
  type ChannelToWorker,
  type CoordinatorJobMessage,
  forJob,
  type JobOrigin,
  type SchedulingMessage,
  type WorkerJobMessage
} from '../../protocol/commands.ts'
import { blobsOf, EventQueue } from './event-queue.ts'
import { type JobScratch, withDigest } from './job-directory.ts'
import { JobMember } from './job-member.ts'
import { JobMembers } from './job-members.ts'
import type { JobRecorder } from './job-recorder.ts'
import { JobSecrets } from './job-secrets.ts'
import type { PersistentJob } from './persistent/persistent-job.ts'
import type { FileSource } from './project-files.ts'
import { RemoteFiles } from './remote-files.ts'
import type { WorkerLink, WorkerLinks } from './worker-links.ts'
import { commandDemand } from '../scheduler/demand.ts'

/** After a restart of the coordinator, a machine that cannot take part may reconnect before those that can. */
const RECONNECTION_MS = 15_000
const SAVE_INTERVAL_MS = 1000

type EndEvent = Extract<CommandEvent, { type: 'end' }>

interface JobParts {
  readonly origin: JobOrigin
  readonly directory: JobScratch
  readonly links: WorkerLinks
  readonly recorder: JobRecorder
}

/** One running command job: connects its scheduler to workers, the caller's files and the client. */
export class RunningCommandJob {
  readonly spec: CommandJobSpec
  readonly origin: JobOrigin
  readonly events = new EventQueue()
  readonly persistent: PersistentJob | undefined
  poolOutlook: () => PoolOutlook | undefined = () => undefined
  readonly #scheduler: CommandScheduler
  readonly #directory: JobScratch
  readonly #recorder: JobRecorder
  readonly #links: WorkerLinks
  readonly #remote: RemoteFiles
  readonly #secrets: JobSecrets
  readonly #members = new JobMembers()
  readonly #createdAt = Date.now()
  /** after a reopening: the worker on the caller's machine, until it is back */
  #awaitedCaller: string | undefined
  #savedAt = -Infinity
  /** `ended`: workers still keep the unacknowledged results. `released`: they keep nothing */
  #phase: 'open' | 'closed' | 'draining' | 'interrupted' | 'ended' | 'released' = 'open'
  #planning: NodeJS.Immediate | undefined
  #delay: NodeJS.Timeout | undefined

  constructor(spec: CommandJobSpec, { origin, directory, links, recorder }: JobParts) {
    this.spec = spec
    this.origin = origin
    this.#directory = directory
    this.#links = links
    this.#recorder = recorder
    this.#secrets = new JobSecrets(spec, origin)
    this.#scheduler = new CommandScheduler(spec)
    this.#remote = new RemoteFiles(spec, origin.dataDir, directory, {
      askForSnapshot: () => this.events.push({ type: 'snapshot-wanted' }),
      refuse: (member, reason) => this.#refuse(member, reason),
      notify: message => this.events.push({ type: 'notice', message }),
      hasCaller: () => this.machines[0]?.isLocal === true
    })
    this.persistent = this.#remote.persistent
    if (directory.isReopened) this.#restore()
  }

  get hasEnded(): boolean {
    return this.#phase === 'ended' || this.#phase === 'released'
  }

  /** Whether workers should drop what they keep of it. */
  get isReleased(): boolean {
    return this.#phase === 'released'
  }

  get machines(): readonly JobMachine[] {
    return this.#scheduler.machines
  }

  get demand(): JobDemand {
    const { id, isPaused } = this.#recorder.record
    return commandDemand(id, this.spec, this.#scheduler, this.events.isFull || isPaused)
  }

  submit(given: readonly CommandSpec[], close: boolean): void {
    const unknown = given.filter(({ seq }) => !this.#scheduler.has(seq))
    if (this.#phase !== 'open' && unknown.length > 0)
      throw new NightshiftError('NS_E_JOB_STATE', `job ${this.#recorder.record.id} takes no more commands`, {
        remedy: 'create a new job'
      })
    const needsDigests = this.#directory.key !== undefined || this.spec.checkpoint !== undefined
    const commands = needsDigests ? unknown.map(withDigest) : unknown
    this.#remote.admit(commands)
    this.#scheduler.submit(commands, Date.now())
    if (this.persistent === undefined) this.#recorder.lines.add(commands)
    this.#recorder.record.total = this.#scheduler.total
    for (const command of given) if (command.rerun !== undefined) this.#rerun(command)
    if (close && this.#phase === 'open') {
      this.#phase = 'closed'
      this.#scheduler.close()
    }
    this.#planSoon()
  }

  #rerun(command: CommandSpec): void {
    if (this.#phase !== 'open' || !this.#scheduler.rerun(withDigest(command))) return
    this.acknowledge([command.seq])
    const replaces = command.rerun?.replaces
    if (replaces === undefined) return
    this.#recorder.record[replaces]--
    this.#recorder.lines.add([command])
  }

  runOneAtATime(): void {
    this.#scheduler.runOneAtATime()
  }

  /** Resolves when the commands have handled SIGINT. Until then, other machines can still read the caller's files. */
  async interrupt(): Promise<void> {
    if (this.hasEnded) return
    this.#phase = 'interrupted'
    this.#scheduler.interrupt()
    this.#planSoon()
    await this.#members.untilIdle(2 * INTERRUPT_GRACE_MS)
  }

  async *read(signal: AbortSignal): AsyncGenerator<string> {
    this.#planSoon()
    yield* this.events.read(signal)
  }

  acknowledge(seqs: readonly number[]): void {
    if (this.spec.lockstep === true) this.#remote.expireViews()
    for (const seq of seqs) {
      this.#directory.removeBlobs(this.events.acknowledge(seq))
      this.#scheduler.acknowledge(seq)
    }
    if (this.#phase === 'ended' && this.events.unacknowledged === 0) this.#release()
    this.#planSoon()
  }

  setSnapshot(listing: Parameters<RemoteFiles['setSnapshot']>[0]): void {
    this.#remote.setSnapshot(listing)
  }

  drain(): void {
    if (this.hasEnded) return
    this.#phase = 'draining'
    this.#scheduler.drain()
    this.#planSoon()
  }

  cancelTasks(seqs: readonly number[]): void {
    this.#scheduler.cancel(seqs)
    this.#planSoon()
  }

  cancel(error?: EndEvent['error']): void {
    if (!this.hasEnded) {
      for (const effect of this.#scheduler.plan(Date.now(), false)) this.#apply(effect)
      this.#end('CANCELLED', error)
    }
    this.#release()
  }

  /** Stops without telling the workers or the client, so that a job of the same id can take over. */
  suspend(): void {
    if (!this.hasEnded) this.#saveProgress()
    this.#stop()
    this.#phase = 'released'
    this.events.dropReader()
  }

  filesFor(peer: string): FileSource | undefined {
    const machine = this.#members.ofPeer(peer)?.[1].machine
    return machine && this.#remote.sourceFor(machine)
  }

  blobPath(name: string): string {
    return this.#directory.blobPath(name)
  }

  /** Asks the workers for what their commands have printed so far. */
  async runningOutput(): Promise<RunningOutput[]> {
    return await this.#members.runningOutput()
  }

  /** Follows the workers that have come, gone or changed their offer. */
  syncWorkers(): void {
    if (this.hasEnded) return
    const usable = new Map(this.#links.usable.map(link => [link.channel, link]))
    for (const channel of new Set([...this.#members.channels, ...usable.keys()]))
      this.syncWorker(channel, usable.get(channel))
    this.#planSoon()
  }

  /** @param link undefined if the worker has gone */
  syncWorker(channel: ChannelToWorker, link: WorkerLink | undefined): void {
    if (this.hasEnded) return
    const member = this.#members.get(channel)
    if (member === undefined) {
      if (link !== undefined) this.#join(link)
    } else if (link !== undefined) member.machine.offer = offerForJob(link.offer, this.spec)
    else {
      this.#members.remove(channel)
      this.#scheduler.adoption.leave(member.machine, Date.now())
    }
    this.#planSoon()
  }

  #restore(): void {
    const progress = this.#directory.loadProgress()
    this.#scheduler.reopen(progress, this.#createdAt)
    this.#awaitedCaller = progress.machines.find(({ isLocal }) => isLocal)?.peer
  }

  #saveProgress(): void {
    if (this.#directory.key === undefined) return
    this.#savedAt = Date.now()
    const machines = this.#scheduler.adoption.save(this.#savedAt)
    this.#directory.saveProgress({ machines, lost: this.#scheduler.losses.totals ?? [] })
  }

  get #isReconnecting(): boolean {
    return this.#directory.isReopened && Date.now() - this.#createdAt < RECONNECTION_MS
  }

  #join({ peer, channel, offer: general }: WorkerLink): void {
    // A result that missed a file is repeated on the caller's machine, so that one has to be back first.
    if (this.#isReconnecting && (this.#awaitedCaller ?? peer) !== peer) return
    // a worker's new stream may open before the end of its old one is noticed
    const [old] = this.#members.ofPeer(peer) ?? []
    if (old !== undefined) this.syncWorker(old, undefined)
    const offer = offerForJob(general, this.spec)
    const to = forJob<CoordinatorJobMessage>(channel, this.#recorder.record.id)
    const member = new JobMember(this.#scheduler.join(peer, offer, Date.now()), to)
    this.#members.add(channel, member)
    this.#remote.expect(member)
    member.open({ ...this.#secrets.opening, view: this.#remote.viewOffer }, this.#directory.key)
  }

  reportStatus(): void {
    if (this.hasEnded) return
    const machines = this.machines.filter(({ state }) => state !== 'gone')
    const { slots, waiting = this.#recorder.pause?.text } = slotStatus(machines, this.poolOutlook()?.text)
    const running = machines.flatMap(machine => (machine.state === 'ready' ? runningOn(machine) : [])).length
    this.#announceDropped()
    this.#recorder.progress(machines, waiting)
    this.events.push({ type: 'status', running, slots, waiting, lost: this.#scheduler.losses.totals })
    if (Math.abs(Date.now() - this.#savedAt) >= SAVE_INTERVAL_MS) this.#saveProgress()
  }

  handle(channel: ChannelToWorker, message: WorkerJobMessage, payload: Uint8Array): void {
    const member = this.#members.get(channel)
    if (member?.accepts(message) !== true) return
    const { machine } = member
    switch (message.type) {
      case 'opened':
      case 'orphaned':
        return
      case 'remote':
        this.#remote.prepare(member)
        break
      case 'ready':
        this.#admit(member, message)
        break
      case 'refused':
        this.#refuse(member, message.reason)
        break
      case 'result':
        this.#takeResult(member, message.result, message.busyMs)
        break
      case 'file-query':
      case 'fetch':
      case 'blob':
      case 'checkpoint':
        return this.#notify(member, this.#remote.handle(member, message, payload))
      case 'output-so-far':
        return member.takeOutput(message.commands)
      case 'notice':
        return this.#notify(member, message.message)
      case 'partial':
        this.#scheduler.shorten(machine, message.seq, message.count + 1)
        return this.events.push(message)
      case 'output':
        return this.events.push(message)
      default:
        this.#scheduler.handle(machine, message, Date.now())
    }
    this.#planSoon()
  }

  #notify({ machine }: JobMember, text: string | undefined): void {
    if (text !== undefined) this.events.push({ type: 'notice', message: `${machine.offer.name}: ${text}` })
  }

  #admit(member: JobMember, ready: Extract<WorkerJobMessage, { type: 'ready' }>): void {
    member.endProbe()
    if (ready.isLocal && this.spec.placement === 'remote') return this.#refuse(member, undefined)
    if (ready.isLocal && !this.#secrets.reveal(member, ready.proof))
      return this.#refuse(member, "it cannot read the coordinator's data directory")
    member.hasView = ready.hasView === true
    if (ready.cpuLevel !== undefined) void this.#remote.compareCpu(member, ready.cpuLevel)
    for (const { seq } of ready.holdings?.commands ?? []) member.adopted.add(seq)
    this.#scheduler.adoption.ready(member.machine, Date.now(), ready)
    if (!ready.isLocal) return
    // a reopening must know which worker is the caller's
    this.#saveProgress()
    // the next tick lets the other machines join
    this.#awaitedCaller = undefined
  }

  /** A persistent job may stay open for days, so its client does not wait for the summary. */
  #announceDropped(): void {
    if (this.persistent === undefined) return
    for (const { name, dropped } of machineSummaries(this.#scheduler.machines, this.#links.unsupported))
      if (dropped !== undefined) this.events.push({ type: 'notice', message: `${name} was left out: ${dropped}` })
  }

  #refuse(member: JobMember, reason: string | undefined): void {
    member.endProbe()
    if (member.machine.peer === this.#awaitedCaller) this.#awaitedCaller = undefined
    this.#scheduler.adoption.refuse(member.machine, reason, Date.now())
    member.to.send({ type: 'close' })
    this.#planSoon()
  }

  #takeResult(member: JobMember, sent: CommandResult, busyMs: number): void {
    const { machine } = member
    const result = this.#remote.settle(member, { ...sent, earlier: undefined })
    if (result === undefined) {
      member.to.send({ type: 'forget', seqs: [sent.seq] })
      return this.#scheduler.returned(machine, [sent.seq])
    }
    this.#recorder.attempt(machine.peer, result)
    this.#scheduler.result(machine, result, busyMs, Date.now())
  }

  #planSoon(): void {
    this.#planning ??= setImmediate(() => {
      this.#planning = undefined
      try {
        if (!this.hasEnded) this.#plan()
      } catch (error) {
        this.#end('FAILED', errorView(error))
      }
    })
  }

  #plan(): void {
    const scheduler = this.#scheduler
    const now = Date.now()
    // in place, a result that no client records would be run again by --resume, and commands must not see a nonce
    const isUnsafe = this.spec.inPlace === true && (!this.events.hasReader || this.#remote.isProbing(now))
    if (this.#recorder.record.isPaused) scheduler.recallWaiting()
    const effects = scheduler.plan(now, !this.#recorder.record.isPaused && !this.events.isFull && !isUnsafe)
    this.#directory.recordStarts(effects, this.spec.inPlace === true)
    for (const effect of effects) this.#apply(effect)
    clearTimeout(this.#delay)
    if (scheduler.nextStartAt > now)
      this.#delay = setTimeout(() => this.#planSoon(), Math.min(scheduler.nextStartAt - now, 1000))
    if (this.#planning !== undefined || this.#phase === 'interrupted') return
    // the client of a persistent job has dealt with each failure
    const hasFailed = this.#recorder.record.failed > 0 && this.persistent === undefined
    if (this.#phase !== 'open' && scheduler.unfinished === 0)
      this.#end(this.#phase === 'draining' ? 'CANCELLED' : hasFailed ? 'FAILED' : 'COMPLETED')
    else if (scheduler.machines.length > 0 && scheduler.machines.every(({ state }) => state === 'refused')) {
      if (this.#isReconnecting || (this.persistent !== undefined && process.uptime() * 1000 < RECONNECTION_MS)) return
      if (this.poolOutlook()?.canHelp === true) return
      this.#end('FAILED', notPlacedError(scheduler.machines))
    }
  }

  #apply(effect: SchedulerEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.machine, effect.message)
      case 'discard':
        return this.#directory.removeBlobs(blobsOf(effect.result))
      case 'outside-run':
        return
      case 'notice':
        return this.events.push({ type: 'notice', message: effect.message })
      case 'done':
        return removeEntry(this.#directory.checkpointPath(effect.command))
      case 'deliver':
        this.#remote.finished(effect.result)
        this.#recorder.finished(effect.result)
        return this.events.push({ type: 'result', result: effect.result })
    }
  }

  #send(machine: JobMachine, message: SchedulingMessage): void {
    const member = this.#members.of(machine)
    // a message that was planned for an earlier connection is void
    if (member === undefined || machine.state !== 'ready') return
    // The scheduler forgets a claim once its command has been committed.
    if (message.type === 'permit' && message.claimed !== undefined && tryLstat(message.claimed) !== undefined)
      return member.to.send({ ...message, isTaken: true })
    if (machine.isLocal) return member.to.send(message)
    const failed = this.#remote.send(member, this.#secrets.withNamed(message))
    if (failed === undefined) return
    this.#takeResult(member, failed, machine.meanMs ?? 1000)
    this.#planSoon()
  }

  #stop(): void {
    this.#remote.close()
    clearTimeout(this.#delay)
    this.#members.close()
  }

  #end(state: EndEvent['state'], error?: EndEvent['error']): void {
    this.#phase = 'ended'
    const keepsResults = this.#directory.key !== undefined && this.events.unacknowledged > 0
    if (keepsResults) this.#saveProgress()
    this.#members.sendToAll({ type: 'close', keepsResults })
    this.#stop()
    if (!keepsResults) this.#release()
    this.#announceDropped()
    const machines = machineSummaries(this.#scheduler.machines, this.#links.unsupported)
    const lost = this.#scheduler.losses.totals
    const end: EndEvent = { type: 'end', state, machines, ...(lost && { lost }), ...(error && { error }) }
    this.#recorder.end(end)
    this.events.push(end)
  }

  #release(): void {
    if (this.#phase === 'released') return
    this.#phase = 'released'
    if (this.#directory.key === undefined) return
    this.#directory.seal()
    this.#links.closeJob(this.#recorder.record.id)
  }
}
