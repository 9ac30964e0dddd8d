import { randomUUID } from 'node:crypto'
import { appendFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { type JobMachine, offerForJob } from '../../../coordinator/commands/placement.ts'
import { resultOfFailure, transferFailure, withRemoteHint } from '../../../coordinator/commands/results.ts'
import { CommandScheduler, type SchedulerEffect } from '../../../coordinator/commands/scheduler.ts'
import { machineSummaries, slotStatus } from '../../../coordinator/commands/status.ts'
import { hiddenDirectories } from '../../../runtime/commands/environment.ts'
import { commandDemand, type JobDemand, type PoolOutlook } from '../../../coordinator/pools/demand.ts'
import { machineFailure } from '../../../runtime/commands/supervise.ts'
import { removeEntry } from '../../../runtime/commands/tree.ts'
import type { CommandSpec, CommandEvent, CommandJobSpec, CommandResult } from '../../../model/command.ts'
import { errorMessage, errorView, NightshiftError } from '../../../model/errors.ts'
import {
  type BlobPart,
  type ChannelToWorker,
  type CoordinatorJobMessage,
  forJob,
  type JobOrigin,
  sendBlob,
  type Sender,
  type SnapshotEntry,
  type WorkerJobMessage
} from '../../../protocol/commands.ts'
import { blobsOf, EventQueue } from './event-queue.ts'
import { JobPython } from './job-python.ts'
import type { JobRecorder } from './job-recorder.ts'
import { PersistentJob } from './persistent/persistent-job.ts'
import { ProjectFiles } from './project-files.ts'
import type { WorkerLink, WorkerLinks } from './worker-links.ts'

/** How long an in-place job waits for other machines to look for their nonce files. */
const MAX_PROBE_MS = 1000
/** After a restart of the coordinator, a machine that cannot take part may reconnect before those that can. */
const RECONNECTION_SECONDS = 15

type EndEvent = Extract<CommandEvent, { type: 'end' }>

interface Member {
  readonly machine: JobMachine
  readonly to: Sender<CoordinatorJobMessage>
  wantsSnapshot?: boolean
  nonce?: string
  /** files go out one after the other */
  uploads: Promise<void>
  /** messages behind a request that waits for the snapshot to be checked */
  outbox?: Promise<void>
}

/** One running command job: connects its scheduler to workers, the caller's files and the client. */
export class RunningCommandJob {
  readonly spec: CommandJobSpec
  readonly origin: JobOrigin
  readonly events = new EventQueue()
  readonly persistent: PersistentJob | undefined
  /** a job of higher priority has commands waiting */
  isOutranked = false
  poolOutlook: () => PoolOutlook | undefined = () => undefined
  readonly #scheduler: CommandScheduler
  readonly #recorder: JobRecorder
  readonly #links: WorkerLinks
  readonly #files: ProjectFiles
  readonly #python: JobPython
  readonly #members = new Map<ChannelToWorker, Member>()
  readonly #channels = new Map<JobMachine, ChannelToWorker>()
  #lastJoinAt = -Infinity
  /** why a blob is incomplete */
  readonly #brokenBlobs = new Map<string, string>()
  /** or why there is none */
  #snapshot: readonly SnapshotEntry[] | string | undefined
  #phase: 'open' | 'closed' | 'draining' | 'ended' = 'open'
  #planning: NodeJS.Immediate | undefined
  #delay: NodeJS.Timeout | undefined

  constructor(spec: CommandJobSpec, origin: JobOrigin, links: WorkerLinks, recorder: JobRecorder) {
    this.spec = spec
    this.origin = origin
    this.#links = links
    this.#recorder = recorder
    this.#scheduler = new CommandScheduler(spec)
    const hidden = hiddenDirectories([origin.dataDir], [spec.cwd])
    this.#files = new ProjectFiles(spec.cwd, hidden)
    this.#python = new JobPython(spec, this.#files)
    this.persistent = spec.persistent && new PersistentJob(spec, origin.blobDir, hidden, this.#files)
  }

  get hasEnded(): boolean {
    return this.#phase === 'ended'
  }

  get machines(): readonly JobMachine[] {
    return this.#scheduler.machines
  }

  get demand(): JobDemand {
    return commandDemand(this.#recorder.record.id, this.spec, this.#scheduler, this.events.isFull)
  }

  /** Whether it would use a slot that became free. */
  get wantsSlots(): boolean {
    const isThrottled = this.events.isFull || this.spec.parallel !== undefined || this.spec.delayMs !== undefined
    return !this.hasEnded && !isThrottled && this.#scheduler.queued > 0 && this.#scheduler.active.length > 0
  }

  submit(commands: readonly CommandSpec[], close: boolean): void {
    if (this.#phase !== 'open' && commands.some(({ seq }) => !this.#scheduler.has(seq)))
      throw new NightshiftError('NS_E_JOB_STATE', `job ${this.#recorder.record.id} takes no more commands`, {
        remedy: 'create a new job'
      })
    this.persistent?.admit(commands.filter(({ seq }) => !this.#scheduler.has(seq)))
    this.#scheduler.submit(commands)
    this.#python.observe(commands)
    if (this.persistent === undefined) this.#recorder.lines.add(commands)
    this.#recorder.record.total = this.#scheduler.total
    if (close && this.#phase === 'open') this.#phase = 'closed'
    this.#planSoon()
  }

  async *read(signal: AbortSignal): AsyncGenerator<string> {
    this.#planSoon()
    yield* this.events.read(signal)
  }

  acknowledge(seqs: readonly number[]): void {
    for (const seq of seqs) {
      this.#removeBlobs(this.events.acknowledge(seq))
      this.#scheduler.acknowledge(seq)
    }
    this.#planSoon()
  }

  setSnapshot({ paths = [], refused }: { readonly paths?: readonly string[]; readonly refused?: string }): void {
    if (this.#snapshot === undefined && this.persistent === undefined)
      this.#useSnapshot(refused ?? this.#files.offer([...paths, ...(this.spec.writable ?? [])], false))
  }

  #useSnapshot(snapshot: readonly SnapshotEntry[] | string): void {
    this.#snapshot = snapshot
    for (const member of this.#members.values()) if (member.wantsSnapshot === true) this.#prepareRemote(member)
    this.#planSoon()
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
    if (this.hasEnded) return
    for (const effect of this.#scheduler.plan(Date.now(), false)) this.#apply(effect)
    this.#end('CANCELLED', error)
  }

  filesFor(peer: string): ProjectFiles | undefined {
    return [...this.#members.values()].some(({ machine }) => machine.peer === peer) ? this.#files : undefined
  }

  blobPath(name: string): string {
    return join(this.origin.blobDir, basename(name))
  }

  /** Follows the workers that have come, gone or changed their offer. */
  syncWorkers(): void {
    if (this.hasEnded) return
    const usable = new Map(this.#links.usable.map(link => [link.channel, link]))
    for (const channel of new Set([...this.#members.keys(), ...usable.keys()]))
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
      this.#channels.delete(member.machine)
      this.#members.delete(channel)
      this.#removeNonce(member)
      this.#scheduler.leave(member.machine, Date.now())
    }
    this.#planSoon()
  }

  #join({ peer, channel, offer: general }: WorkerLink): void {
    const offer = offerForJob(general, this.spec)
    const to = forJob<CoordinatorJobMessage>(channel, this.#recorder.record.id)
    const member = { machine: this.#scheduler.join(peer, offer, Date.now()), to, uploads: Promise.resolve() }
    this.#members.set(channel, member)
    this.#channels.set(member.machine, channel)
    this.#lastJoinAt = Date.now()
    if (this.persistent !== undefined && offer.runsPersistent !== true)
      this.#refuse(member, 'its release cannot run function calls; upgrade Nightshift there')
    else to.send({ type: 'open', spec: this.spec, origin: this.origin })
  }

  reportStatus(): void {
    if (this.hasEnded) return
    const machines = [...this.#members.values()].map(({ machine }) => machine)
    const { slots, waiting } = slotStatus(machines, this.poolOutlook()?.text)
    this.#announceDropped()
    this.#recorder.progress(machines, waiting)
    this.events.push({
      type: 'status',
      running: this.#recorder.running.length,
      slots,
      ...(waiting === undefined ? {} : { waiting })
    })
  }

  handle(channel: ChannelToWorker, message: WorkerJobMessage, payload: Uint8Array): void {
    const member = this.#members.get(channel)
    if (member === undefined) return
    const { machine } = member
    switch (message.type) {
      case 'remote':
        this.#prepareRemote(member)
        break
      case 'ready':
        this.#removeNonce(member)
        if (message.isLocal && this.spec.placement === 'remote') this.#refuse(member, undefined)
        else if ((this.spec.gpus ?? 0) > 0 && message.gpus === undefined)
          this.#refuse(member, 'its release cannot assign GPUs; upgrade Nightshift there')
        else if (!message.isLocal && this.#python.request !== undefined && message.hasPython !== true)
          this.#refuse(member, 'its release cannot match your Python environment; upgrade Nightshift there')
        else this.#scheduler.ready(machine, message.isLocal, message.gpus)
        break
      case 'refused':
        this.#refuse(member, message.reason)
        break
      case 'released':
        machine.revoked.delete(message.slot)
        break
      case 'cut-off':
        return machine.recordCutOff(message.seq, message.ranMs)
      case 'returned':
        this.#scheduler.returned(machine, message.seqs)
        break
      case 'result':
        this.#takeResult(machine, message.result, message.busyMs)
        break
      case 'fetch':
        member.uploads = member.uploads.then(async () => await this.#upload(member, message.keys))
        return
      case 'blob':
        return this.#writeBlob(message, payload)
      case 'notice':
        return this.events.push({ type: 'notice', message: `${machine.offer.name}: ${message.message}` })
      case 'partial':
        this.#scheduler.shorten(machine, message.seq, message.count + 1)
        return this.events.push(message)
      case 'output':
        return this.events.push(message)
    }
    this.#planSoon()
  }

  /** A persistent job may stay open for days, so its client does not wait for the summary. */
  #announceDropped(): void {
    if (this.persistent === undefined) return
    for (const { name, dropped } of machineSummaries(this.#scheduler.machines, this.#links.unsupported))
      if (dropped !== undefined) this.events.push({ type: 'notice', message: `${name} was left out: ${dropped}` })
  }

  #prepareRemote(member: Member): void {
    const { placement, inPlace, cwd } = this.spec
    member.wantsSnapshot = false
    if (placement === 'local') this.#refuse(member, undefined)
    else if (inPlace === true) {
      const path = join(cwd, `.nightshift-${randomUUID()}`)
      try {
        writeFileSync(path, '', { flag: 'wx' })
        member.nonce = path
        member.to.send({ type: 'nonce', path })
      } catch (error) {
        this.#refuse(member, `it could not be checked for a shared file system: ${errorMessage(error)}`)
      }
    } else if (typeof this.#snapshot === 'string') this.#refuse(member, this.#snapshot)
    else if (this.#snapshot !== undefined) void this.#sendSnapshot(member, this.#snapshot)
    else {
      member.wantsSnapshot = true
      if (this.persistent === undefined) this.events.push({ type: 'snapshot-wanted' })
      else void this.persistent.listSnapshot().then(snapshot => this.#useSnapshot(snapshot))
    }
  }

  async #sendSnapshot(member: Member, entries: readonly SnapshotEntry[]): Promise<void> {
    const refusal = await this.#python.describe(entries)
    if (this.hasEnded || member.machine.state !== 'preparing') return
    if (refusal === undefined) member.to.send({ type: 'snapshot', entries, python: this.#python.request })
    else this.#refuse(member, refusal)
    this.#planSoon()
  }

  #refuse(member: Member, reason: string | undefined): void {
    this.#removeNonce(member)
    this.#scheduler.refuse(member.machine, reason)
    member.to.send({ type: 'close' })
  }

  #removeNonce(member: Member): void {
    if (member.nonce !== undefined) removeEntry(member.nonce)
    delete member.nonce
  }

  async #upload({ to, machine }: Member, keys: readonly string[]): Promise<void> {
    const isUnwanted = (): boolean => this.hasEnded || machine.state === 'gone'
    for (const key of keys) if (!isUnwanted()) await sendBlob(to, key, this.#files.read(key), isUnwanted)
  }

  #writeBlob({ name, error }: BlobPart, payload: Uint8Array): void {
    try {
      if (error !== undefined) throw new Error(error)
      if (!this.#brokenBlobs.has(name)) appendFileSync(this.blobPath(name), payload)
    } catch (cause) {
      this.#brokenBlobs.set(name, errorMessage(cause))
    }
  }

  #removeBlobs(names: readonly string[]): void {
    for (const name of names) removeEntry(this.blobPath(name))
  }

  #takeResult(machine: JobMachine, sent: CommandResult, busyMs: number): void {
    const [broken] =
      this.#brokenBlobs.size === 0 ? [] : blobsOf(sent).flatMap(name => this.#brokenBlobs.get(name) ?? [])
    if (broken !== undefined) this.#removeBlobs(blobsOf(sent))
    let result =
      broken === undefined ? sent : resultOfFailure(sent.seq, sent.machine, machineFailure(broken), Date.now())
    const isWanted = machine.assigned.get(sent.seq)?.isDone === false
    if (!machine.isLocal && this.spec.inPlace !== true)
      result = { ...(this.persistent?.settle(result, isWanted) ?? withRemoteHint(result)), usedSnapshot: true }
    this.#recorder.attempt(machine.peer, result)
    this.#scheduler.result(machine, result, busyMs)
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
    const isUnsafe = this.spec.inPlace === true && (!this.events.hasReader || this.#isProbing(now))
    for (const effect of scheduler.plan(now, !this.events.isFull && !this.isOutranked && !isUnsafe)) this.#apply(effect)
    clearTimeout(this.#delay)
    if (scheduler.nextStartAt > now)
      this.#delay = setTimeout(() => this.#planSoon(), Math.min(scheduler.nextStartAt - now, 1000))
    if (this.#planning !== undefined) return
    // the client of a persistent job has dealt with each failure
    const hasFailed = this.#recorder.record.failed > 0 && this.persistent === undefined
    if (this.#phase !== 'open' && scheduler.unfinished === 0)
      this.#end(this.#phase === 'draining' ? 'CANCELLED' : hasFailed ? 'FAILED' : 'COMPLETED')
    else if (scheduler.machines.length > 0 && scheduler.machines.every(({ state }) => state === 'refused')) {
      if (this.persistent !== undefined && process.uptime() < RECONNECTION_SECONDS) return
      if (this.poolOutlook()?.canHelp === true) return
      const reasons = scheduler.machines.map(
        ({ offer, dropped }) => `${offer.name}: ${dropped ?? 'excluded by the job'}`
      )
      const message = `no machine can run these commands (${reasons.join('; ')})`
      this.#end('FAILED', {
        code: 'NS_E_NOT_PLACED',
        message,
        remedy: 'change what the message names, or add a machine'
      })
    }
  }

  #isProbing(now: number): boolean {
    if (now - this.#lastJoinAt >= MAX_PROBE_MS) return false
    return this.#scheduler.machines.some(
      ({ state, joinedAt }) => state === 'preparing' && now - joinedAt < MAX_PROBE_MS
    )
  }

  #apply(effect: SchedulerEffect): void {
    if (effect.kind !== 'send') {
      if (effect.kind === 'discard') return this.#removeBlobs(blobsOf(effect.result))
      this.#files.finished(effect.result.seq)
      this.#recorder.finished(effect.result)
      return this.events.push({ type: 'result', result: effect.result })
    }
    const { machine, message } = effect
    const channel = this.#channels.get(machine)
    const member = channel && this.#members.get(channel)
    if (member === undefined) return
    const { to } = member
    if (this.persistent !== undefined && !machine.isLocal) {
      member.outbox = Promise.all([this.persistent.forRemote(message), member.outbox]).then(([next]) => to.send(next))
      return
    }
    if (message.type !== 'run' || machine.isLocal) return to.send(message)
    try {
      to.send({ type: 'run', assignment: this.#files.attach(message.assignment, this.spec.inPlace !== true) })
    } catch (error) {
      const failure = transferFailure(errorMessage(error))
      this.#takeResult(
        machine,
        resultOfFailure(message.assignment.command.seq, machine.offer.name, failure, Date.now()),
        machine.meanMs ?? 1000
      )
      this.#planSoon()
    }
  }

  #end(state: EndEvent['state'], error?: EndEvent['error']): void {
    this.#phase = 'ended'
    this.#python.close()
    clearTimeout(this.#delay)
    const members = [...this.#members.values()]
    this.#members.clear()
    for (const { to } of members) to.send({ type: 'close' })
    for (const member of members) this.#removeNonce(member)
    this.#announceDropped()
    const machines = machineSummaries(this.#scheduler.machines, this.#links.unsupported)
    const end: EndEvent = { type: 'end', state, machines, ...(error === undefined ? {} : { error }) }
    this.#recorder.end(end)
    this.events.push(end)
  }
}
