import type { CommandSpec, CommandJobSpec, CommandResult } from '../../model/command.ts'
import type { HeldCommand, Holdings, RunProgress, SchedulingMessage, WorkerOffer } from '../../protocol/commands.ts'
import { MAX_SMALL_POOL } from '../scheduling/pool-scans.ts'
import { isCopySooner, isLost } from './absence.ts'
import { LifetimeFilter } from './lifetimes.ts'
import { Losses } from './losses.ts'
import { MachineIndex } from './machine-index.ts'
import { judge } from './outcomes.ts'
import { isEligibleFor, queueDepth, slotQuotas } from './placement.ts'
import { LOST_IN_PLACE, resultOfFailure } from './results.ts'
import { SeqSet } from './seq-set.ts'
import { resizeSlots, restoreSlots, unusedSlots } from './slots.ts'
import { CommandTask, JobMachine, runFrom } from './task.ts'
import { TaskQueue } from './task-queue.ts'

/** A command that still waits for its files after this time moves to an idle slot of the caller's machine. */
const MAX_START_DELAY_MS = 2000
/** How long requests wait for a worker on the caller's machine, which may be restarting. */
const MAX_CALLER_ABSENCE_MS = 15_000
/** How long a client has to submit a command again that a machine holds from before a reopening. */
const MAX_CLAIM_MS = 30_000
/** After a reopening, a shorter command is repeated rather than awaited. */
const MIN_SAVED_RUN_MS = 1000
/** How long a machine whose slots other jobs use comes last. */
const BUSY_MS = 30_000
/** Weight of the latest run time in a machine's mean. */
const SMOOTHING = 0.2

export type SchedulerEffect =
  | { readonly kind: 'send'; readonly machine: JobMachine; readonly message: SchedulingMessage }
  /** each result is either delivered or discarded */
  | { readonly kind: 'deliver' | 'discard'; readonly result: CommandResult }
  /** only in a job with checkpoints: the command is done, so its checkpoint can go */
  | { readonly kind: 'done'; readonly command: CommandSpec }

/** What a reopened job needs to wait for a machine's commands instead of starting them again. */
export interface SavedMachine {
  readonly peer: string
  readonly offer: WorkerOffer
  readonly isLocal: boolean
  readonly slots: readonly number[]
  readonly commands: readonly HeldCommand[]
}

interface Delivery {
  readonly command: CommandSpec
  readonly wallMs: number
  readonly machine: JobMachine
}

/**
 * Decides where the commands of one job run, and which attempt counts. It does no I/O: the other methods record what
 * has happened, and `plan` returns the effects.
 *
 * Each command is a `CommandTask` in one state. A machine gets numbered slots, and commands to fill them; short ones
 * also queue there. A command returns to the queue when its last holder has given it back, failed it or been lost.
 *
 * A machine that keeps work is not lost with its connection, but away. Its commands wait for it until a copy is
 * expected to finish sooner. On its return it lists what it holds, and each command is adopted or forgotten. The same
 * exchange continues a job after a restart of the coordinator. A worker keeps each result until the client has
 * acknowledged it, and a command is done only once, so results are neither lost nor repeated.
 */
export class CommandScheduler {
  /** the caller's first */
  readonly machines: JobMachine[] = []
  readonly losses = new Losses()
  /** the earliest time of the next start */
  nextStartAt = 0
  readonly #spec: CommandJobSpec
  readonly #known = new SeqSet()
  /** those that are not done */
  readonly #tasks = new Map<number, CommandTask>()
  readonly #queue = new TaskQueue()
  readonly #index = new MachineIndex()
  readonly #lifetimes: LifetimeFilter
  /** delivered results that a machine still keeps, or whose slot they occupy in lockstep */
  readonly #unacknowledged = new Map<number, Delivery>()
  readonly #toForget = new Map<JobMachine, number[]>()
  /** machines with claims, and when those expire */
  readonly #claimants = new Map<JobMachine, number>()
  /** in place: commands that a lost machine may have run, and that the client has not submitted again yet */
  readonly #cutShort = new Map<number, JobMachine>()
  readonly #effects: SchedulerEffect[] = []
  #isClosed = false
  #isDraining = false
  #callerSeenAt: number | undefined

  constructor(spec: CommandJobSpec) {
    this.#spec = spec
    this.#lifetimes = new LifetimeFilter(spec.checkpoint !== undefined)
  }

  get total(): number {
    return this.#known.size
  }

  get unfinished(): number {
    return this.#tasks.size
  }

  get queued(): number {
    return this.#queue.size
  }

  /** Machines that have slots. */
  get active(): JobMachine[] {
    return this.machines.filter(({ slots }) => slots.size > 0)
  }

  submit(commands: readonly CommandSpec[], now = 0): void {
    for (const command of commands) {
      const { seq } = command
      if (this.#known.has(seq) || this.#isDraining) continue
      const task = new CommandTask(command)
      this.#known.add(seq)
      this.#tasks.set(seq, task)
      for (const machine of this.#claimants.keys()) this.#settleClaim(machine, task, now)
      const lostOn = this.#cutShort.get(seq)
      if (task.state !== 'queued') continue
      if (lostOn === undefined) this.#queue.push(task)
      else this.#failInPlace(task, lostOn, now)
    }
  }

  /** No more commands will be submitted. */
  close(): void {
    this.#isClosed = true
    for (const machine of this.#claimants.keys()) this.#dropClaims(machine)
  }

  has(seq: number): boolean {
    return this.#known.has(seq)
  }

  /** Starts nothing more, and lets running commands finish. */
  drain(): void {
    this.#isDraining = true
    this.close()
    for (const task of this.#queue.takeAll()) {
      if (task.state === 'stranded') task.moveTo('assigned')
      else this.#abandon(task)
    }
    for (const machine of this.machines) this.#recall(machine, [...machine.assigned.keys()])
  }

  /** Drops or kills these commands. They get no result. */
  cancel(seqs: readonly number[]): void {
    const tasks = seqs.flatMap(seq => this.#tasks.get(seq) ?? [])
    for (const task of tasks) this.#finish(task, undefined)
    if (tasks.length > 0) this.#queue.prune()
  }

  /** A machine that keeps work continues under its earlier record. */
  join(peer: string, offer: WorkerOffer, now: number): JobMachine {
    const earlier = this.machines.find(
      machine => machine.peer === peer && machine.keepsWork && ['away', 'gone'].includes(machine.state)
    )
    const machine = earlier ?? new JobMachine(peer, offer, now)
    if (earlier === undefined) this.machines.push(machine)
    machine.state = 'preparing'
    machine.offer = offer
    machine.joinedAt = now
    return machine
  }

  /** @param report.holdings from a worker that keeps work, even if it has none */
  ready(
    machine: JobMachine,
    now: number,
    report: { readonly isLocal: boolean; readonly gpus?: number; readonly holdings?: Holdings | undefined }
  ): void {
    const { isLocal, gpus = 0, holdings } = report
    const fresh = holdings?.commands.filter(command => !this.#wasJudged(machine, command)) ?? []
    const held = new Map(fresh.map(command => [command.seq, command]))
    this.#releaseMissing(machine, held, holdings?.isIntact === true, now)
    machine.gpus = gpus
    machine.blocked = undefined
    machine.state = 'ready'
    machine.isLocal = isLocal
    machine.keepsWork = holdings !== undefined
    if (isLocal) this.machines.sort((a, b) => Number(b.isLocal) - Number(a.isLocal))
    if (holdings === undefined) return
    for (const message of restoreSlots(machine, holdings, this.machines, this.#spec.parallel))
      this.#send(machine, message)
    for (const { seq } of holdings.commands) if (!held.has(seq)) this.#forget(machine, seq)
    for (const command of fresh) this.#reconcile(machine, command, now)
    if (held.size > 0) this.#queue.prune()
  }

  /** For a machine that is still preparing. */
  refuse(machine: JobMachine, reason: string | undefined, now: number): void {
    this.#releaseMissing(machine, new Map(), false, now)
    machine.state = 'refused'
    machine.dropped = reason
  }

  /** Its connection has ended. */
  leave(machine: JobMachine, now: number): void {
    if (machine.awaySince === undefined) {
      const blocked = new Set(machine.blocked?.seqs)
      for (const task of machine.inSlots)
        if (!blocked.has(task.command.seq)) machine.runs.set(task.command.seq, machine.runOf(task))
      machine.awaySince = now
    }
    machine.state = 'away'
    machine.offer = { ...machine.offer, slots: 0, isSuspended: false }
    machine.blocked = undefined
    machine.recalled.clear()
    this.#toForget.delete(machine)
    // its commands go on under these numbers
    for (const slot of machine.slots) machine.revoked.add(slot)
    machine.slots.clear()
    if (!machine.keepsWork || machine.assigned.size + machine.claims.size === 0) this.#writeOff(machine, now)
  }

  /** Expects a machine of the job's earlier incarnation. Call it before `submit`. */
  restore({ peer, offer, isLocal, slots, commands }: SavedMachine, now: number): void {
    if (commands.length === 0) return
    const machine = this.join(peer, offer, now)
    machine.isLocal = isLocal
    machine.keepsWork = true
    for (const slot of slots) machine.slots.add(slot)
    for (const command of commands) this.#claim(machine, command, now)
    this.leave(machine, now)
  }

  /** The input of `restore`. */
  save(now: number): SavedMachine[] {
    const present = this.machines.filter(({ state }) => state !== 'gone' && state !== 'refused')
    const held = new Map(present.map(machine => [machine, machine.keepsWork ? machine.heldAt(now) : []]))
    for (const { machine, command, wallMs } of this.#unacknowledged.values()) {
      if (wallMs < MIN_SAVED_RUN_MS || !machine.keepsWork) continue
      const { seq, digest = '' } = command
      held.get(machine)?.push({ seq, digest, attempt: 1, ranMs: wallMs, unsavedMs: wallMs, isFinished: true })
    }
    return [...held].map(([{ peer, offer, isLocal, slots, revoked }, commands]) => ({
      peer,
      offer,
      isLocal,
      slots: [...slots, ...revoked],
      commands
    }))
  }

  progress(machine: JobMachine, running: readonly RunProgress[], blocked: JobMachine['blocked'], now: number): void {
    machine.runs.clear()
    for (const run of running) if (machine.assigned.has(run.seq)) machine.runs.set(run.seq, runFrom(run, now))
    if ((blocked ?? machine.blocked) !== undefined) machine.busyUntil = now + BUSY_MS
    machine.blocked = blocked
  }

  returned(machine: JobMachine, seqs: readonly number[], wasAttempt = false): void {
    for (const seq of seqs) {
      const task = this.#unassign(machine, seq)
      if (task === undefined) continue
      if (!wasAttempt) task.attempts--
      this.#requeueIfUnheld(task)
    }
  }

  /** Keeps later attempts of a request from running calls that the client has resubmitted. */
  shorten(machine: JobMachine, seq: number, maxCalls: number): void {
    const task = machine.assigned.get(seq)
    if (task !== undefined) task.maxCalls = Math.min(maxCalls, task.maxCalls ?? Infinity)
  }

  acknowledge(seq: number): void {
    const machine = this.#unacknowledged.get(seq)?.machine
    if (machine === undefined) return
    this.#unacknowledged.delete(seq)
    this.#forget(machine, seq)
    if (machine.unacknowledged.delete(seq)) this.#index.wake(machine)
  }

  result(machine: JobMachine, result: CommandResult, busyMs: number, now = 0): void {
    const task = this.#unassign(machine, result.seq)
    if (task === undefined || task.state === 'done') {
      // if the result that counts is from this machine, its acknowledgement ends the keeping
      if (this.#unacknowledged.get(result.seq)?.machine !== machine) this.#forget(machine, result.seq)
      this.#effects.push({ kind: 'discard', result })
      return
    }
    this.#lifetimes.record(result.wallMs)
    task.attempts = Math.max(task.attempts, result.attempts)
    machine.meanMs = busyMs * SMOOTHING + (machine.meanMs ?? busyMs) * (1 - SMOOTHING)
    const verdict = judge(this.#spec, this.machines, { machine, task, result })
    const reported = verdict.kind === 'accept' ? result : this.#keepBestFailure(task, result, verdict.rank)
    if (verdict.kind === 'retry') {
      task.failedAttempt = result.attempts
      this.#forget(machine, result.seq)
      this.#requeueIfUnheld(task)
      return
    }
    for (const other of task.holders) this.#countLoss(other, task, now)
    const wasWaiting = task.isWaiting
    this.#finish(task, reported)
    if (wasWaiting) this.#queue.prune()
    if (this.#spec.lockstep === true) machine.unacknowledged.add(result.seq)
    if (this.#spec.lockstep === true || machine.keepsWork)
      this.#unacknowledged.set(result.seq, { machine, command: task.command, wallMs: result.wallMs })
  }

  /** @param mayStart false while the client is behind */
  plan(now: number, mayStart: boolean): readonly SchedulerEffect[] {
    // first, because a command that is forgotten may be sent to the same machine again
    for (const [machine, seqs] of this.#toForget) this.#send(machine, { type: 'forget', seqs })
    this.#toForget.clear()
    const isStarting = mayStart && !this.#isDraining
    if (this.#index.isScanDue(this.machines.length, now)) this.#scan(now, isStarting)
    else if (isStarting && this.queued > 0) {
      this.#dispatch(this.#index.idle(), now, () => 0)
      this.#prefetch(this.#index.takeWoken(), now)
    }
    return this.#effects.splice(0)
  }

  /** Visits every machine: adjusts slots, fills them, and moves waiting commands. */
  #scan(now: number, isStarting: boolean): void {
    for (const [machine, expiresAt] of this.#claimants) if (now >= expiresAt) this.#dropClaims(machine)
    this.#watchAbsences(now)
    this.#assignSlots(now)
    const { active } = this
    this.#index.rebuild(active, now)
    if (this.#spec.persistent !== undefined) this.#giveUpOnCaller(now)
    if (!isStarting) return
    this.#queue.requeued.sort((a, b) => a.command.seq - b.command.seq)
    const busyLast = active.toSorted((a, b) => Number(isBusy(a, now)) - Number(isBusy(b, now)))
    this.#dispatch(busyLast, now, () => 0)
    this.#prefetch(active, now)
    this.#steal(active, now)
    this.#recallStalled(active, now)
  }

  /** Queues copies of the commands of unreachable and paused machines, and writes off machines that are lost. */
  #watchAbsences(now: number): void {
    for (const machine of this.machines) {
      const wasPaused = machine.suspendedAt !== undefined
      machine.suspendedAt = machine.offer.isSuspended ? (machine.suspendedAt ?? now) : undefined
      if (machine.state === 'away' && (isLost(machine, now) || machine.assigned.size + machine.claims.size === 0))
        this.#writeOff(machine, now)
      else if (machine.isAbsent && this.#spec.inPlace !== true) this.#strandOverdue(machine, now)
      else if (wasPaused && !machine.isAbsent) this.#withdrawCopies(machine)
    }
  }

  #strandOverdue(machine: JobMachine, now: number): void {
    const isAway = machine.awaySince !== undefined
    if (machine.assigned.size === 0) return
    // under a fixed slot count, the slots of an unreachable machine could serve another
    const holdsScarceSlots = isAway && this.#spec.parallel !== undefined
    const { active } = this
    // without any other machine, the copy makes a pool start one
    const isSpare = (isAway && active.length === 0) || active.some(({ idleSlots }) => idleSlots > 0)
    const hasIdleSlot = holdsScarceSlots || (this.queued === 0 && isSpare)
    const outlook = { now, typicalMs: this.#lifetimes.quantileMs(0.5), hasIdleSlot }
    let isAwaited = false
    for (const [seq, task] of machine.assigned) {
      if (task.state !== 'assigned' || !task.holders.every(({ isAbsent }) => isAbsent)) continue
      // a worker that loses its connection drops the commands that it has not started
      const isOverdue = (holder: JobMachine): boolean =>
        (holder.awaySince !== undefined && !holder.runs.has(seq)) || isCopySooner(holder, task, outlook)
      if (!task.holders.every(isOverdue)) isAwaited = true
      else if (!this.#isDraining) {
        task.moveTo('stranded')
        this.#queue.requeued.push(task)
      } else if (isAway) this.#abandon(task)
    }
    if (isAway && !isAwaited) machine.revoked.clear()
  }

  /** For a machine that runs again before the copies of its commands have started. */
  #withdrawCopies(machine: JobMachine): void {
    const stranded = [...machine.assigned.values()].filter(({ state }) => state === 'stranded')
    for (const task of stranded) task.moveTo('assigned')
    if (stranded.length > 0) this.#queue.prune()
  }

  #writeOff(machine: JobMachine, now: number): void {
    this.#releaseMissing(machine, new Map(), false, now)
    machine.state = 'gone'
  }

  /** Ends a machine's absence, and takes back the commands that it no longer holds. */
  #releaseMissing(machine: JobMachine, held: ReadonlyMap<number, HeldCommand>, isIntact: boolean, now: number): void {
    const mayHaveRunInPlace = this.#spec.inPlace === true && !isIntact
    for (const [seq, task] of machine.assigned) {
      if (task.state !== 'done' && held.has(seq) && held.get(seq)?.digest === task.command.digest) continue
      if (!isIntact && task.state !== 'done') this.#countLoss(machine, task, now)
      this.#unassign(machine, seq)
      if (isIntact) task.attempts--
      if (mayHaveRunInPlace && task.state !== 'done') this.#failInPlace(task, machine, now)
      else this.#requeueIfUnheld(task)
    }
    if (mayHaveRunInPlace) for (const seq of machine.claims.keys()) if (!held.has(seq)) this.#cutShort.set(seq, machine)
    this.#claimants.delete(machine)
    machine.claims.clear()
    machine.slots.clear()
    machine.revoked.clear()
    machine.awaySince = undefined
  }

  /** Whether it is a failure that was already counted, and that the worker was told to forget in vain. */
  #wasJudged(machine: JobMachine, { seq, attempt, isFinished }: HeldCommand): boolean {
    const task = this.#tasks.get(seq)
    return isFinished && task?.failedOn?.has(machine) === true && attempt <= task.failedAttempt
  }

  /** Decides what becomes of a command that a returning machine holds. */
  #reconcile(machine: JobMachine, held: HeldCommand, now: number): void {
    const task = this.#tasks.get(held.seq)
    const delivery = this.#unacknowledged.get(held.seq)
    if (task?.command.digest === held.digest) this.#adopt(machine, task, held, now)
    else if (delivery?.machine === machine && held.isFinished) return
    else if (this.#known.has(held.seq) || this.#isClosed) this.#forget(machine, held.seq)
    else this.#claim(machine, held, now)
  }

  #claim(machine: JobMachine, held: HeldCommand, now: number): void {
    machine.claims.set(held.seq, held)
    // in place, a command that has run must be recognized however late it is submitted
    this.#claimants.set(machine, this.#spec.inPlace === true ? Infinity : now + MAX_CLAIM_MS)
  }

  #settleClaim(machine: JobMachine, task: CommandTask, now: number): void {
    const { seq, digest } = task.command
    const held = machine.claims.get(seq)
    if (held === undefined) return
    machine.claims.delete(seq)
    if (held.digest === digest) this.#adopt(machine, task, held, now)
    else this.#forget(machine, seq)
  }

  #dropClaims(machine: JobMachine): void {
    for (const seq of machine.claims.keys()) this.#forget(machine, seq)
    machine.claims.clear()
    this.#claimants.delete(machine)
  }

  #adopt(machine: JobMachine, task: CommandTask, held: HeldCommand, now: number): void {
    const { seq } = held
    const rival = task.holders.find(other => other !== machine && !other.isAbsent)
    if (!machine.assigned.has(seq)) this.#assign(machine, task, now)
    else if (task.state === 'stranded') task.moveTo('assigned')
    task.attempts = Math.max(task.attempts, held.attempt)
    machine.runs.set(seq, runFrom(held, now))
    this.#send(machine, { type: 'adopt', seqs: [seq] })
    if (rival === undefined || held.isFinished || machine.isAbsent || machine.offer.isSuspended) return
    // of two running copies, only the one that is further along continues
    const loser = now - rival.runOf(task).startedAt > held.ranMs ? machine : rival
    this.#countLoss(loser, task, now)
    loser.runs.delete(seq)
    this.#send(loser, { type: 'cancel', seq })
  }

  /** Reports another machine's errors if the caller's cannot confirm them. What only it can do waits out a pause. */
  #giveUpOnCaller(now: number): void {
    const local = this.machines.filter(({ isLocal, state }) => isLocal && state === 'ready')
    if (this.#callerSeenAt === undefined || local.some(({ slots }) => slots.size > 0)) this.#callerSeenAt = now
    if (now - this.#callerSeenAt < MAX_CALLER_ABSENCE_MS) return
    const unconfirmed = this.#queue.requeued.filter(
      ({ bestFailure }) =>
        bestFailure !== undefined && (local.length === 0 || bestFailure.result.failure?.code !== 'NEEDS_CALLER')
    )
    for (const task of unconfirmed) this.#finish(task, task.bestFailure?.result)
    if (unconfirmed.length > 0) this.#queue.prune()
  }

  /** Keeps the failure of the highest rank, and returns it. */
  #keepBestFailure(task: CommandTask, result: CommandResult, rank: number): CommandResult {
    const earlier = task.bestFailure
    if (earlier !== undefined && earlier.rank > rank) {
      this.#effects.push({ kind: 'discard', result })
      return earlier.result
    }
    if (earlier !== undefined) this.#effects.push({ kind: 'discard', result: earlier.result })
    task.bestFailure = { result, rank }
    return result
  }

  /** The caller prunes the queue if the command was waiting. */
  #finish(task: CommandTask, result: CommandResult | undefined): void {
    const { seq } = task.command
    task.moveTo('done')
    this.#tasks.delete(seq)
    if (task.bestFailure !== undefined && task.bestFailure.result !== result)
      this.#effects.push({ kind: 'discard', result: task.bestFailure.result })
    if (result !== undefined) this.#effects.push({ kind: 'deliver', result: { ...result, attempts: task.attempts } })
    if (this.#spec.checkpoint !== undefined) this.#effects.push({ kind: 'done', command: task.command })
    for (const machine of task.holders) {
      if (machine.awaySince === undefined) this.#send(machine, { type: 'cancel', seq })
      else this.#unassign(machine, seq)
    }
  }

  /** Ends a command of a draining job, with its failure if it has had one. */
  #abandon(task: CommandTask): void {
    this.#finish(task, task.failures > 0 ? task.bestFailure?.result : undefined)
  }

  #failInPlace(task: CommandTask, machine: JobMachine, now: number): void {
    this.#finish(task, resultOfFailure(task.command.seq, machine.offer.name, LOST_IN_PLACE, now))
  }

  /** Counts the unsaved work of a copy that will give no result. */
  #countLoss(machine: JobMachine, task: CommandTask, now: number): void {
    const run = machine.runs.get(task.command.seq)
    if (run === undefined) return
    const { awaySince, suspendedAt, offer } = machine
    const cause = awaySince === undefined ? 'SUPERSEDED' : 'WORKER_LOST'
    this.losses.add(offer.name, cause, (awaySince ?? suspendedAt ?? now) - run.savedAt)
  }

  #assign(machine: JobMachine, task: CommandTask, now: number): void {
    if (task.state !== 'assigned') task.moveTo('assigned')
    task.assignedAt = now
    task.holders.push(machine)
    machine.assigned.set(task.command.seq, task)
  }

  #unassign(machine: JobMachine, seq: number): CommandTask | undefined {
    const task = machine.assigned.get(seq)
    if (task !== undefined) task.holders = task.holders.filter(holder => holder !== machine)
    machine.assigned.delete(seq)
    machine.runs.delete(seq)
    machine.recalled.delete(seq)
    this.#index.wake(machine)
    return task
  }

  #requeueIfUnheld(task: CommandTask): void {
    if (task.state === 'done' || task.holders.length > 0) return
    if (this.#isDraining) return this.#abandon(task)
    if (task.state !== 'stranded') this.#queue.requeued.push(task)
    task.moveTo('queued')
  }

  #forget(machine: JobMachine, seq: number): void {
    if (!machine.keepsWork || machine.state !== 'ready') return
    const seqs = this.#toForget.get(machine)
    if (seqs === undefined) this.#toForget.set(machine, [seq])
    else seqs.push(seq)
  }

  #assignSlots(now: number): void {
    const ready = this.machines.filter(({ state }) => state === 'ready')
    // failures with their errors are more useful than a job that waits for ever
    if (ready.every(({ dropped }) => dropped !== undefined)) for (const machine of ready) machine.dropped = undefined
    const { requeued } = this.#queue
    const retries = this.queued > requeued.length ? [] : requeued
    for (const machine of ready) machine.expiring = this.#lifetimes.whyNoneFits(machine, now, retries)
    const quotas = slotQuotas(this.machines, this.#spec, now)
    const unused = unusedSlots(this.machines, this.#spec.parallel)
    for (const machine of ready) {
      const quota = quotas.get(machine) ?? 0
      if (quota === 0) this.#recall(machine, [...machine.assigned.keys()])
      for (const message of resizeSlots(machine, quota, unused)) this.#send(machine, message)
    }
  }

  /** A large pool steals work only in its scans, so no machine may queue more than its share of the commands. */
  #prefetch(machines: readonly JobMachine[], now: number): void {
    const isLarge = this.machines.length > MAX_SMALL_POOL
    const perSlot = isLarge ? Math.ceil(this.unfinished / this.#index.slots) - 1 : Infinity
    this.#dispatch(machines, now, machine => Math.min(queueDepth(machine, this.#spec), perSlot * machine.slots.size))
  }

  #dispatch(machines: Iterable<JobMachine>, now: number, depth: (machine: JobMachine) => number): void {
    const { active } = this.#index
    for (const machine of machines) {
      while (machine.idleSlots + machine.revoked.size + depth(machine) > 0 && now >= this.nextStartAt) {
        const task = this.#next(machine, active, now)
        if (task === undefined) break
        this.#assign(machine, task, now)
        task.attempts++
        const assignment = { command: task.command, attempt: task.attempts, maxCalls: task.maxCalls }
        this.#send(machine, { type: 'run', assignment })
        if (this.#spec.delayMs !== undefined) this.nextStartAt = now + this.#spec.delayMs
      }
    }
  }

  #next(machine: JobMachine, active: readonly JobMachine[], now: number): CommandTask | undefined {
    const retry = this.#queue.takeRequeued(task => this.#suits(machine, task, active, now))
    return retry ?? (this.#lifetimes.fits(machine, now) ? this.#queue.takeFresh() : undefined)
  }

  #suits(machine: JobMachine, task: CommandTask, active: readonly JobMachine[], now: number): boolean {
    return this.#lifetimes.fits(machine, now, task) && isEligibleFor(task, machine, active)
  }

  /** Takes back half of each queue for machines that have run dry, and what waits for another job. */
  #steal(active: readonly JobMachine[], now: number): void {
    const idle = active.filter(({ idleSlots }) => idleSlots > 0)
    if (idle.length === 0) return
    const isMovable = (task: CommandTask): boolean =>
      idle.some(other => !isBusy(other, now) && this.#suits(other, task, active, now))
    for (const machine of active) {
      const movable = [...machine.assigned.values()].slice(machine.slots.size + machine.revoked.size).filter(isMovable)
      const blocked = machine.blocked?.seqs.flatMap(seq => machine.assigned.get(seq) ?? []) ?? []
      const stolen = [...movable.slice(Math.floor(movable.length / 2)), ...blocked.filter(isMovable)]
      this.#recall(
        machine,
        stolen.map(({ command }) => command.seq)
      )
    }
  }

  #recallStalled(active: readonly JobMachine[], now: number): void {
    const local = active.find(({ isLocal, idleSlots }) => isLocal && idleSlots > 0)
    if (local === undefined || isBusy(local, now)) return
    const isStalled = (task: CommandTask): boolean =>
      now - task.assignedAt >= MAX_START_DELAY_MS && isEligibleFor(task, local, active)
    for (const machine of active)
      this.#recall(
        machine,
        [...machine.assigned].flatMap(([seq, task]) => (isStalled(task) ? seq : []))
      )
  }

  #recall(machine: JobMachine, wanted: readonly number[]): void {
    if (machine.awaySince !== undefined) return
    const seqs = wanted.filter(seq => !machine.recalled.has(seq))
    for (const seq of seqs) machine.recalled.add(seq)
    if (seqs.length > 0) this.#send(machine, { type: 'recall', seqs })
  }

  /** A machine that is away gets nothing: its return settles everything. */
  #send(machine: JobMachine, message: SchedulingMessage): void {
    if (machine.state === 'ready') this.#effects.push({ kind: 'send', machine, message })
  }
}

function isBusy({ blocked, busyUntil }: JobMachine, now: number): boolean {
  return blocked !== undefined || now < busyUntil
}
