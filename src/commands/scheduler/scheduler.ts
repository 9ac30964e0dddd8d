import { type CommandJobSpec, type CommandResult, type CommandSpec, type LostTime } from '../../model/command.ts'
import type { RunProgress, WorkerJobMessage } from '../../protocol/commands.ts'
import { MAX_SMALL_POOL } from '../../coordinator/scheduling/pool-scans.ts'
import { Adoption, type SavedMachine } from './adoption.ts'
import { CommandTable, type SchedulerEffect } from './job-state.ts'
import type { Losses } from './losses.ts'
import { judge } from './outcomes.ts'
import { decideIntent } from './permits.ts'
import { isEligibleFor, queueDepth, slotQuotas } from './placement.ts'
import { RelativeTimeout } from './relative-timeout.ts'
import { hasVisibleChanges, notMoved } from './results.ts'
import { resizeSlots, unusedSlots } from './slots.ts'
import { CommandTask, type JobMachine, runFrom } from './task.ts'

/** A command that still waits for its files after this time moves to an idle slot of the caller's machine. */
const MAX_START_DELAY_MS = 2000
/** How long requests wait for a worker on the caller's machine, which may be restarting. */
const MAX_CALLER_ABSENCE_MS = 15_000
/** How long a machine whose slots other jobs use comes last. */
const BUSY_MS = 30_000
/** Weight of the latest run time in a machine's mean. */
const SMOOTHING = 0.2

export interface EarlierProgress {
  readonly machines: readonly SavedMachine[]
  readonly lost: readonly LostTime[]
  readonly outsideRuns: readonly { readonly seq: number; readonly run: string }[]
}

/** The messages of a worker that concern only the scheduler. */
type WorkerReport = Extract<
  WorkerJobMessage,
  { type: 'released' | 'intent' | 'unlocked' | 'cut-off' | 'returned' | 'progress' | 'lost' }
>

/**
 * Decides where the commands of one job run, and which attempt counts. It does no I/O: the other methods record what
 * has happened, and `plan` returns the effects.
 *
 * Each command is a `CommandTask` in one state. A machine gets numbered slots, and commands to fill them; short ones
 * also queue there. A command returns to the queue when its last holder has given it back, failed it or been lost.
 * `Adoption` decides what becomes of the commands of a machine that disconnects.
 */
export class CommandScheduler {
  /** the earliest time of the next start */
  nextStartAt = 0
  readonly adoption: Adoption
  readonly #spec: CommandJobSpec
  readonly #job: CommandTable
  readonly #timeout: RelativeTimeout | undefined
  #callerSeenAt: number | undefined
  #hasConflicts = false

  constructor(spec: CommandJobSpec) {
    this.#spec = spec
    this.#job = new CommandTable(spec)
    this.adoption = new Adoption(this.#job)
    this.#timeout = spec.timeoutFactor === undefined ? undefined : new RelativeTimeout(spec.timeoutFactor)
  }

  /** the caller's first */
  get machines(): readonly JobMachine[] {
    return this.#job.machines
  }

  get losses(): Losses {
    return this.#job.losses
  }

  get total(): number {
    return this.#job.known.size
  }

  get unfinished(): number {
    return this.#job.tasks.size
  }

  get queued(): number {
    return this.#job.queue.size
  }

  submit(commands: readonly CommandSpec[], now = 0): void {
    for (const command of commands) {
      const { seq } = command
      if (this.#job.known.has(seq) || this.#job.isDraining) continue
      const task = new CommandTask(command)
      this.#job.known.add(seq)
      this.#job.tasks.set(seq, task)
      this.adoption.recognize(task, now)
      if (task.state === 'queued') this.#job.queue.push(task)
    }
  }

  /** Queues a finished command again, ahead of the others. Returns false if it is not finished. */
  rerun(command: CommandSpec): boolean {
    const { seq } = command
    if (!this.has(seq) || this.#job.tasks.has(seq) || this.#job.isDraining) return false
    const task = new CommandTask(command)
    this.#hasConflicts = true
    task.attempts = command.rerun?.attempts ?? 0
    this.#job.tasks.set(seq, task)
    this.#job.queue.requeued.push(task)
    return true
  }

  /** From now on a command starts only when all earlier results are acknowledged. */
  runOneAtATime(): void {
    if (this.#job.isOneAtATime) return
    this.#job.isOneAtATime = this.#hasConflicts = true
    this.recallWaiting()
  }

  handle(machine: JobMachine, message: WorkerReport, now: number): void {
    switch (message.type) {
      case 'released':
        return void machine.revoked.delete(message.slot)
      case 'intent':
        return decideIntent(this.#job, machine, message)
      case 'unlocked':
        return this.#job.locks[message.hasChanges ? 'vacate' : 'release'](message.path, message.seq)
      case 'cut-off':
        return machine.recordCutOff(message.seq, message.ranMs)
      case 'returned':
        return this.returned(machine, message.seqs, message.wasAttempt)
      case 'progress':
        return this.progress(machine, message.running, message.blocked, now)
      case 'lost':
        return this.losses.add(machine.offer.name, message.cause, message.ms)
    }
  }

  /** Continues the job's earlier incarnation. Call it before `submit`. */
  reopen({ machines, lost, outsideRuns }: EarlierProgress, now: number): void {
    for (const { seq, run } of outsideRuns) this.#job.outsideRuns.add(seq, run)
    for (const machine of machines) this.adoption.restore(machine, now)
    for (const { machine, cause, ms, attempts } of lost) this.losses.add(machine, cause, ms, attempts)
  }

  /** Like `cancel` for all commands, but running ones get SIGINT first. */
  interrupt(): void {
    this.drain()
    for (const task of this.#job.tasks.values()) this.#job.finish(task, undefined, true)
  }

  /** No more commands will be submitted. */
  close(): void {
    this.#job.isClosed = true
    this.adoption.dropAllClaims()
  }

  has(seq: number): boolean {
    return this.#job.known.has(seq)
  }

  /** Starts nothing more, and lets running commands finish. */
  drain(): void {
    this.#job.isDraining = true
    this.close()
    for (const task of this.#job.queue.takeAll()) {
      if (task.state === 'stranded') task.moveTo('assigned')
      else this.#job.abandon(task)
    }
    this.recallWaiting()
  }

  /** Asks the machines to return the commands that they have not started. */
  recallWaiting(): void {
    for (const machine of this.machines) this.#job.recall(machine, [...machine.assigned.keys()])
  }

  /** Drops or kills these commands. They get no result. */
  cancel(seqs: readonly number[]): void {
    const tasks = seqs.flatMap(seq => this.#job.tasks.get(seq) ?? [])
    for (const task of tasks) this.#job.finish(task, undefined)
    if (tasks.length > 0) this.#job.queue.prune()
  }

  join(...args: Parameters<CommandTable['join']>): JobMachine {
    const machine = this.#job.join(...args)
    machine.timeoutMs = undefined
    return machine
  }

  progress(machine: JobMachine, running: readonly RunProgress[], blocked: JobMachine['blocked'], now: number): void {
    machine.runs.clear()
    for (const run of running) if (machine.assigned.has(run.seq)) machine.runs.set(run.seq, runFrom(run, now))
    if ((blocked ?? machine.blocked) !== undefined) machine.busyUntil = now + BUSY_MS
    machine.blocked = blocked
  }

  returned(machine: JobMachine, seqs: readonly number[], wasAttempt = false): void {
    for (const seq of seqs) {
      const hasRun = wasAttempt || machine.cancelled.has(seq)
      const task = this.#job.unassign(machine, seq)
      if (task === undefined) continue
      if (!hasRun) task.attempts--
      this.#job.requeueIfUnheld(task)
    }
  }

  /** Keeps later attempts of a request from running calls that the client has resubmitted. */
  shorten(machine: JobMachine, seq: number, maxCalls: number): void {
    const task = machine.assigned.get(seq)
    if (task !== undefined) task.maxCalls = Math.min(maxCalls, task.maxCalls ?? Infinity)
  }

  acknowledge(seq: number): void {
    const machine = this.#job.unacknowledged.get(seq)?.machine
    if (machine === undefined) return
    this.#job.locks.releaseAll(seq)
    this.#job.unacknowledged.delete(seq)
    this.#job.forget(machine, seq)
    if (machine.unacknowledged.delete(seq)) this.#job.index.wake(machine)
  }

  result(machine: JobMachine, result: CommandResult, busyMs: number, now = 0): void {
    const task = this.#job.unassign(machine, result.seq)
    if (task === undefined || task.state === 'done') {
      // if the result that counts is from this machine, its acknowledgement ends the keeping
      if (this.#job.unacknowledged.get(result.seq)?.machine !== machine) this.#job.forget(machine, result.seq)
      this.#job.effects.push({ kind: 'discard', result })
      return
    }
    this.#job.lifetimes.record(result.wallMs)
    task.attempts = Math.max(task.attempts, result.attempts)
    machine.meanMs = busyMs * SMOOTHING + (machine.meanMs ?? busyMs) * (1 - SMOOTHING)
    const outsideRuns = this.#job.outsideRuns.of(result.seq)
    const verdict = judge(this.#spec, this.machines, { machine, task, result, outsideRuns })
    if (verdict.kind === 'stop' || result.failure?.code === 'NEEDS_CALLER') this.#job.spareFromMoves(machine, task)
    if (verdict.kind === 'accept') this.#timeout?.recordSuccess(result.wallMs)
    const final = verdict.kind === 'stop' ? notMoved(result) : result
    const reported = 'rank' in verdict ? this.#job.keepBestFailure(task, result, verdict.rank) : final
    if (verdict.kind === 'retry') {
      task.failedAttempt = result.attempts
      this.#job.forget(machine, result.seq)
      this.#job.requeueIfUnheld(task)
      return
    }
    for (const other of task.holders) this.#job.countLoss(other, task, now)
    if (hasVisibleChanges(result)) this.#job.locks.markUsed(result.seq)
    if (this.#spec.lockstep === true) machine.unacknowledged.add(result.seq)
    if (this.#spec.lockstep === true || this.#job.isOneAtATime || machine.keepsWork)
      this.#job.unacknowledged.set(result.seq, { machine, command: task.command, wallMs: result.wallMs })
    const wasWaiting = task.isWaiting
    this.#job.finish(task, reported)
    if (wasWaiting) this.#job.queue.prune()
  }

  /** @param mayStart false while the client is behind */
  plan(now: number, mayStart: boolean): readonly SchedulerEffect[] {
    // first, because a command that is forgotten may be sent to the same machine again
    for (const [machine, seqs] of this.#job.toForget) this.#job.send(machine, { type: 'forget', seqs })
    this.#job.toForget.clear()
    const isStarting = mayStart && !this.#job.isDraining
    if (this.#job.index.isScanDue(this.machines.length, now)) this.#scan(now, isStarting)
    else if (isStarting && this.queued > 0) {
      this.#dispatch(this.#job.index.idle(), now, () => 0)
      this.#prefetch(this.#job.index.takeWoken(), now)
    }
    return this.#job.effects.splice(0)
  }

  /** Visits every machine: adjusts slots, fills them, and moves waiting commands. */
  #scan(now: number, isStarting: boolean): void {
    this.adoption.watchAbsences(now)
    this.#sendTimeout()
    this.#assignSlots(now)
    const { active } = this.#job
    this.#job.index.rebuild(active, now)
    this.#giveUpOnCaller(now)
    if (!isStarting) return
    this.#job.queue.requeued.sort((a, b) => a.command.seq - b.command.seq)
    const busyLast = active.toSorted((a, b) => Number(isBusy(a, now)) - Number(isBusy(b, now)))
    this.#dispatch(busyLast, now, () => 0)
    this.#prefetch(active, now)
    this.#steal(active, now)
    this.#recallStalled(active, now)
  }

  /** Reports another machine's errors if the caller's cannot confirm them. What only it can do waits out a pause. */
  #giveUpOnCaller(now: number): void {
    const local = this.machines.filter(({ isLocal, state }) => isLocal && state === 'ready')
    if (this.#callerSeenAt === undefined || local.some(({ slots }) => slots.size > 0)) this.#callerSeenAt = now
    if (now - this.#callerSeenAt < MAX_CALLER_ABSENCE_MS) return
    const unconfirmed = this.#job.queue.requeued.filter(
      ({ needsCaller, bestFailure }) =>
        needsCaller &&
        bestFailure !== undefined &&
        (local.length === 0 || bestFailure.result.failure?.code !== 'NEEDS_CALLER')
    )
    for (const task of unconfirmed) this.#job.finish(task, task.bestFailure?.result)
    if (unconfirmed.length > 0) this.#job.queue.prune()
  }

  #sendTimeout(): void {
    const ms = this.#timeout?.ms
    if (ms === undefined) return
    for (const machine of this.machines) {
      if (machine.state !== 'ready' || machine.timeoutMs === ms) continue
      machine.timeoutMs = ms
      this.#job.send(machine, { type: 'timeout', ms })
    }
  }

  #assignSlots(now: number): void {
    const ready = this.machines.filter(({ state }) => state === 'ready')
    // failures with their errors are more useful than a job that waits for ever
    if (ready.every(({ dropped }) => dropped !== undefined)) for (const machine of ready) machine.dropped = undefined
    const { requeued } = this.#job.queue
    const retries = this.queued > requeued.length ? [] : requeued
    for (const machine of ready) machine.expiring = this.#job.lifetimes.whyNoneFits(machine, now, retries)
    const quotas = slotQuotas(this.machines, this.#spec, now)
    const unused = unusedSlots(this.machines, this.#spec.parallel)
    for (const machine of ready) {
      const quota = quotas.get(machine) ?? 0
      if (quota === 0) this.#job.recall(machine, [...machine.assigned.keys()])
      for (const message of resizeSlots(machine, quota, unused)) this.#job.send(machine, message)
    }
  }

  /** A large pool steals work only in its scans, so no machine may queue more than its share of the commands. */
  #prefetch(machines: readonly JobMachine[], now: number): void {
    const isLarge = this.machines.length > MAX_SMALL_POOL
    const perSlot = isLarge ? Math.ceil(this.unfinished / this.#job.index.slots) - 1 : Infinity
    this.#dispatch(machines, now, machine => Math.min(queueDepth(machine, this.#spec), perSlot * machine.slots.size))
  }

  #dispatch(machines: Iterable<JobMachine>, now: number, depth: (machine: JobMachine) => number): void {
    const { active } = this.#job.index
    for (const machine of machines) {
      while (machine.idleSlots + machine.revoked.size + depth(machine) > 0 && now >= this.nextStartAt) {
        const task = this.#job.isOneAtATime && !this.#isQuiet ? undefined : this.#next(machine, active, now)
        if (task === undefined) break
        this.#start(machine, task, now)
        if (this.#spec.delayMs !== undefined) this.nextStartAt = now + this.#spec.delayMs
      }
    }
  }

  /** No command runs, apart from those that wait for a copy, and the client has committed every result. */
  get #isQuiet(): boolean {
    const isIdle = ({ assigned }: JobMachine): boolean => assigned.values().every(({ isWaiting }) => isWaiting)
    return this.#job.unacknowledged.size === 0 && this.machines.every(isIdle)
  }

  #start(machine: JobMachine, task: CommandTask, now: number): void {
    const { outsideRuns, isOneAtATime } = this.#job
    const { command, maxCalls } = task
    this.#job.assign(machine, task, now)
    task.startedAlone = isOneAtATime
    const attempt = ++task.attempts
    const flags = {
      needsPermits: outsideRuns.areCounted || undefined,
      tracesReads: this.#hasConflicts || undefined,
      seesCommits: isOneAtATime || undefined
    }
    this.#job.send(machine, { type: 'run', assignment: { command, attempt, maxCalls, ...flags } })
  }

  #next(machine: JobMachine, active: readonly JobMachine[], now: number): CommandTask | undefined {
    const retry = this.#job.queue.takeRequeued(task => this.#suits(machine, task, active, now))
    return retry ?? (this.#job.lifetimes.fits(machine, now) ? this.#job.queue.takeFresh() : undefined)
  }

  #suits(machine: JobMachine, task: CommandTask, active: readonly JobMachine[], now: number): boolean {
    return this.#job.lifetimes.fits(machine, now, task) && isEligibleFor(task, machine, active)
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
      this.#job.recall(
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
      this.#job.recall(
        machine,
        [...machine.assigned].flatMap(([seq, task]) => (isStalled(task) ? seq : []))
      )
  }
}

function isBusy({ blocked, busyUntil }: JobMachine, now: number): boolean {
  return blocked !== undefined || now < busyUntil
}
