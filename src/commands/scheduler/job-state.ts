import type { CommandJobSpec, CommandResult, CommandSpec } from '../../model/command.ts'
import type { SchedulingMessage, WorkerOffer } from '../../protocol/commands.ts'
import { LifetimeFilter } from './lifetimes.ts'
import { type LockRequest, LockTable } from './locks.ts'
import { Losses } from './losses.ts'
import { MachineIndex } from './machine-index.ts'
import { OutsideRuns } from './outside-runs.ts'
import { LOST_IN_PLACE, NOT_REPEATED, resultOfFailure } from './results.ts'
import { SeqSet } from './seq-set.ts'
import { type CommandTask, JobMachine } from './task.ts'
import { TaskQueue } from './task-queue.ts'

export type SchedulerEffect =
  | { readonly kind: 'send'; readonly machine: JobMachine; readonly message: SchedulingMessage }
  /** each result is either delivered or discarded */
  | { readonly kind: 'deliver' | 'discard'; readonly result: CommandResult }
  /** must be on disk before the messages that follow it are sent */
  | { readonly kind: 'outside-run'; readonly machine: JobMachine; readonly command: CommandSpec; readonly run: string }
  | { readonly kind: 'notice'; readonly message: string }
  /** only in a job with checkpoints: the command is done, so its checkpoint can go */
  | { readonly kind: 'done'; readonly command: CommandSpec }

interface Delivery {
  readonly command: CommandSpec
  readonly wallMs: number
  readonly machine: JobMachine
}

/** The commands and machines of one job, and the steps that move a command between its states. */
export class CommandTable {
  /** the caller's first */
  readonly machines: JobMachine[] = []
  readonly losses = new Losses()
  readonly known = new SeqSet()
  /** those that are not done */
  readonly tasks = new Map<number, CommandTask>()
  readonly queue = new TaskQueue()
  readonly index = new MachineIndex()
  readonly lifetimes: LifetimeFilter
  /** delivered results that a machine still keeps, or whose slot they occupy in lockstep */
  readonly unacknowledged = new Map<number, Delivery>()
  readonly toForget = new Map<JobMachine, number[]>()
  readonly effects: SchedulerEffect[] = []
  readonly outsideRuns: OutsideRuns
  /** A command keeps its locks until the client has committed its result, unless it gives them up unused. */
  readonly locks = new LockTable<LockRequest & { id: string; machine: JobMachine }>(({ machine, ...request }, grant) =>
    this.send(machine, { type: 'permit', ...request, ...grant })
  )
  isOneAtATime = false
  isClosed = false
  isDraining = false
  readonly spec: CommandJobSpec

  constructor(spec: CommandJobSpec) {
    this.spec = spec
    this.outsideRuns = new OutsideRuns(spec)
    this.lifetimes = new LifetimeFilter(spec.checkpoint !== undefined)
  }

  /** Machines that have slots. */
  get active(): JobMachine[] {
    return this.machines.filter(({ slots }) => slots.size > 0)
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

  /** The caller prunes the queue if the command was waiting. */
  finish(task: CommandTask, result: CommandResult | undefined, isInterrupt?: true): void {
    const { seq } = task.command
    task.moveTo('done')
    this.tasks.delete(seq)
    const { result: failed, rank = 0 } = task.bestFailure ?? {}
    // The code of a failed try may have reported a find, which the next try need not repeat.
    const earlier = result?.exitCode === 0 && rank > 0 ? failed : undefined
    if (failed !== undefined && failed !== result && earlier === undefined)
      this.effects.push({ kind: 'discard', result: failed })
    const counts = { attempts: task.attempts, outsideRuns: this.outsideRuns.of(seq) || undefined }
    if (result !== undefined)
      this.effects.push({ kind: 'deliver', result: { ...result, ...counts, ...(earlier && { earlier }) } })
    if (result === undefined || !this.unacknowledged.has(seq)) this.locks.releaseAll(seq)
    if (this.spec.checkpoint !== undefined) this.effects.push({ kind: 'done', command: task.command })
    for (const machine of task.holders) {
      if (machine.awaySince === undefined) this.send(machine, { type: 'cancel', seq, isInterrupt })
      else this.unassign(machine, seq)
    }
  }

  /** Ends a command of a draining job, with its failure if it has had one. */
  abandon(task: CommandTask): void {
    this.finish(task, task.failures > 0 ? task.bestFailure?.result : undefined)
  }

  failInPlace(task: CommandTask, machine: JobMachine, now: number): void {
    this.finish(task, resultOfFailure(task.command.seq, machine.offer.name, LOST_IN_PLACE, now))
  }

  /** Ends a command that may not act outside again. The caller prunes the queue if the command was waiting. */
  failUnrepeated(task: CommandTask): void {
    const { command, bestFailure, assignedAt, lastMachine } = task
    const earlier = bestFailure?.result.exitCode === 0 ? undefined : bestFailure?.result
    const moved = earlier?.failure?.code === 'NEEDS_CALLER' ? earlier.failure : undefined
    const failure = { ...NOT_REPEATED, message: [moved?.message ?? [], NOT_REPEATED.message].flat().join('; ') }
    const isOwnFailure = earlier !== undefined && moved === undefined
    this.finish(task, isOwnFailure ? earlier : resultOfFailure(command.seq, lastMachine, failure, assignedAt))
  }

  /** From here on this run is the only one: copies that have not acted are dropped. */
  recordOutsideRun(machine: JobMachine, task: CommandTask, run: string): void {
    const { command } = task
    task.actingOn = machine
    this.outsideRuns.add(command.seq, run)
    this.effects.push({ kind: 'outside-run', machine, command, run })
    for (const other of task.holders) if (other !== machine && !other.isAbsent) this.cancelRun(other, command.seq)
    if (task.state !== 'stranded') return
    task.moveTo('assigned')
    this.queue.prune()
  }

  /** Kills one run. The machine then returns the command. */
  cancelRun(machine: JobMachine, seq: number): void {
    machine.cancelled.add(seq)
    this.send(machine, { type: 'cancel', seq })
  }

  /** Call when a command needs the caller's machine. If it has had effects by then, the next ones start there. */
  spareFromMoves(machine: JobMachine, { command }: CommandTask): void {
    if (!machine.isLocal && this.outsideRuns.of(command.seq) > 0 && this.active.some(({ isLocal }) => isLocal))
      machine.dropped ??= 'a command had connected to something there before it turned out to need this machine'
  }

  /** Keeps the failure of the highest rank, and returns it. */
  keepBestFailure(task: CommandTask, result: CommandResult, rank: number): CommandResult {
    const earlier = task.bestFailure
    if (earlier !== undefined && earlier.rank > rank) {
      this.effects.push({ kind: 'discard', result })
      return earlier.result
    }
    if (earlier !== undefined) this.effects.push({ kind: 'discard', result: earlier.result })
    task.bestFailure = { result, rank }
    return result
  }

  /** Counts the unsaved work of a copy that will give no result. */
  countLoss(machine: JobMachine, task: CommandTask, now: number): void {
    const run = machine.runs.get(task.command.seq)
    if (run === undefined) return
    const { awaySince, suspendedAt, offer } = machine
    const cause = awaySince === undefined ? 'SUPERSEDED' : 'WORKER_LOST'
    this.losses.add(offer.name, cause, (awaySince ?? suspendedAt ?? now) - run.savedAt)
  }

  assign(machine: JobMachine, task: CommandTask, now: number): void {
    if (task.state !== 'assigned') task.moveTo('assigned')
    task.assignedAt = now
    task.lastMachine = machine.offer.name
    task.holders.push(machine)
    machine.assigned.set(task.command.seq, task)
  }

  unassign(machine: JobMachine, seq: number): CommandTask | undefined {
    const task = machine.assigned.get(seq)
    if (task !== undefined) task.holders = task.holders.filter(holder => holder !== machine)
    machine.assigned.delete(seq)
    machine.runs.delete(seq)
    machine.recalled.delete(seq)
    machine.cancelled.delete(seq)
    if (task?.actingOn === machine) task.actingOn = undefined
    this.index.wake(machine)
    return task
  }

  requeueIfUnheld(task: CommandTask): void {
    if (task.state === 'done' || task.holders.length > 0) return
    if (this.isDraining) return this.abandon(task)
    this.locks.releaseAll(task.command.seq)
    if (this.outsideRuns.isExhausted(task.command.seq)) {
      this.failUnrepeated(task)
      return this.queue.prune()
    }
    if (task.state !== 'stranded') this.queue.requeued.push(task)
    task.moveTo('queued')
  }

  forget(machine: JobMachine, seq: number): void {
    if (!machine.keepsWork || machine.state !== 'ready') return
    const seqs = this.toForget.get(machine)
    if (seqs === undefined) this.toForget.set(machine, [seq])
    else seqs.push(seq)
  }

  recall(machine: JobMachine, wanted: readonly number[]): void {
    if (machine.awaySince !== undefined) return
    const seqs = wanted.filter(seq => !machine.recalled.has(seq))
    for (const seq of seqs) machine.recalled.add(seq)
    if (seqs.length > 0) this.send(machine, { type: 'recall', seqs })
  }

  /** A machine that is away gets nothing: its return settles everything. */
  send(machine: JobMachine, message: SchedulingMessage): void {
    if (machine.state === 'ready') this.effects.push({ kind: 'send', machine, message })
  }
}
