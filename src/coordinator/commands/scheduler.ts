import type { CommandSpec, CommandJobSpec, CommandResult } from '../../model/command.ts'
import { LifetimeFilter } from './lifetimes.ts'
import type { SchedulingMessage, WorkerOffer } from '../../protocol/commands.ts'
import { type CommandTask, JobMachine, isEligibleFor, queueDepth, slotQuotas } from './placement.ts'
import { describeFailure, resultOfFailure, isSuspectReply, LOST_IN_PLACE, missedSomething } from './results.ts'
import { SeqSet } from './seq-set.ts'
import { MachineIndex } from './machine-index.ts'
import { resizeSlots, unusedSlots } from './slots.ts'
import { MAX_SMALL_POOL } from '../scheduling/pool-scans.ts'

const DEFAULT_TRIES = 2
/** A machine is dropped once others have completed this many of its failures, and more than it has completed. */
const MAX_CONTRADICTIONS = 2
/** After this time, a command on a paused machine also starts on an idle one. The first result counts. */
const MAX_SUSPENDED_MS = 60_000
/** A command that still waits for its files after this time moves to an idle slot of the caller's machine. */
const MAX_START_DELAY_MS = 2000
/** How long requests wait for a worker on the caller's machine, which may be restarting. */
const MAX_CALLER_ABSENCE_MS = 15_000
/** Weight of the latest run time in a machine's mean. */
const SMOOTHING = 0.2
/** Of several failures the one on the caller's machine is reported, because the user can reproduce it. */
const LOCAL_RANK = 2

export type SchedulerEffect =
  | { readonly kind: 'send'; readonly machine: JobMachine; readonly message: SchedulingMessage }
  /** each result is either delivered or discarded */
  | { readonly kind: 'deliver' | 'discard'; readonly result: CommandResult }

/** Decides where the commands of one job run, and which attempt counts. It does no I/O: `plan` returns the effects. */
export class CommandScheduler {
  /** the caller's first */
  readonly machines: JobMachine[] = []
  /** the earliest time of the next start */
  nextStartAt = 0
  readonly #spec: CommandJobSpec
  readonly #known = new SeqSet()
  readonly #index = new MachineIndex()
  /** in lockstep: the machine whose slot each result occupies */
  readonly #unacknowledged = new Map<number, JobMachine>()
  /** a queue as two stacks */
  #incoming: CommandTask[] = []
  #fresh: CommandTask[] = []
  readonly #lifetimes = new LifetimeFilter()
  /** retried or given back; these go first */
  #requeued: CommandTask[] = []
  #effects: SchedulerEffect[] = []
  #unfinished = 0
  #isDraining = false
  #callerSeenAt: number | undefined

  constructor(spec: CommandJobSpec) {
    this.#spec = spec
  }

  get total(): number {
    return this.#known.size
  }

  get unfinished(): number {
    return this.#unfinished
  }

  get queued(): number {
    return this.#incoming.length + this.#fresh.length + this.#requeued.length
  }

  /** Machines that have slots. */
  get active(): JobMachine[] {
    return this.machines.filter(({ slots }) => slots.size > 0)
  }

  submit(commands: readonly CommandSpec[]): void {
    for (const command of commands) {
      if (this.#known.has(command.seq) || this.#isDraining) continue
      this.#known.add(command.seq)
      this.#incoming.push({ command, attempts: 0, failures: 0, copies: 1, isDone: false })
      this.#unfinished++
    }
  }

  has(seq: number): boolean {
    return this.#known.has(seq)
  }

  /** Starts nothing more, and lets running commands finish. */
  drain(): void {
    this.#isDraining = true
    for (const queue of [this.#incoming, this.#fresh, this.#requeued])
      for (const task of queue.splice(0)) this.#requeue(task)
    for (const machine of this.machines) this.#recall(machine, [...machine.assigned.keys()])
  }

  /** Drops or kills these commands. They get no result. */
  cancel(seqs: readonly number[]): void {
    if (seqs.length === 0) return
    const unwanted = new Set(seqs)
    const assigned = this.machines.flatMap(machine => [...machine.assigned.values()])
    for (const task of [...this.#incoming, ...this.#fresh, ...this.#requeued, ...assigned])
      if (!task.isDone && unwanted.has(task.command.seq)) this.#finish(task, undefined)
    this.#incoming = this.#incoming.filter(({ isDone }) => !isDone)
    this.#fresh = this.#fresh.filter(({ isDone }) => !isDone)
    this.#requeued = this.#requeued.filter(({ isDone }) => !isDone)
  }

  join(peer: string, offer: WorkerOffer, now: number): JobMachine {
    const machine = new JobMachine(peer, offer, now)
    this.machines.push(machine)
    return machine
  }

  ready(machine: JobMachine, isLocal: boolean, gpus = 0): void {
    machine.gpus = gpus
    machine.state = 'ready'
    machine.isLocal = isLocal
    if (isLocal) this.machines.sort((a, b) => Number(b.isLocal) - Number(a.isLocal))
  }

  /** For a machine that is still preparing. */
  refuse(machine: JobMachine, reason: string | undefined): void {
    machine.state = 'refused'
    machine.dropped = reason
  }

  leave(machine: JobMachine, now: number): void {
    machine.state = 'gone'
    for (const [seq, task] of machine.assigned) {
      machine.assigned.delete(seq)
      if (this.#spec.inPlace === true) this.#finish(task, resultOfFailure(seq, machine.offer.name, LOST_IN_PLACE, now))
      else this.#requeue(task)
    }
    for (const held of [machine.slots, machine.revoked]) held.clear()
  }

  returned(machine: JobMachine, seqs: readonly number[]): void {
    for (const seq of seqs) {
      const task = this.#unassign(machine, seq)
      if (task === undefined) continue
      task.attempts--
      this.#requeue(task)
    }
  }

  /** Keeps later attempts of a request from running calls that the client has resubmitted. */
  shorten(machine: JobMachine, seq: number, maxCalls: number): void {
    const task = machine.assigned.get(seq)
    if (task !== undefined) task.maxCalls = Math.min(maxCalls, task.maxCalls ?? Infinity)
  }

  acknowledge(seq: number): void {
    const machine = this.#unacknowledged.get(seq)
    if (machine === undefined) return
    this.#unacknowledged.delete(seq)
    machine.unacknowledged.delete(seq)
    this.#index.wake(machine)
  }

  result(machine: JobMachine, result: CommandResult, busyMs: number): void {
    const task = this.#unassign(machine, result.seq)
    if (task === undefined || task.isDone) return void this.#effects.push({ kind: 'discard', result })
    this.#lifetimes.record(result.wallMs)
    task.attempts = Math.max(task.attempts, result.attempts)
    machine.meanMs = busyMs * SMOOTHING + (machine.meanMs ?? busyMs) * (1 - SMOOTHING)
    if (this.#spec.persistent !== undefined) return this.#takeReply(machine, task, result)
    const isExcused = this.#isMachineAtFault(machine, task, result)
    // a failure on the caller's machine stands against a success for which something was missing
    const isDoubtful = !machine.isLocal && missedSomething(result)
    if (result.exitCode === 0 && !isExcused && !(isDoubtful && task.held?.rank === LOCAL_RANK)) {
      machine.succeeded++
      if (task.failedOn !== undefined && !missedSomething(result)) this.#contradict(task.failedOn, machine)
      return this.#finish(task, result, machine)
    }
    machine.failed++
    task.failedOn = (task.failedOn ?? new Map<JobMachine, string>()).set(machine, describeFailure(result))
    const reported = this.#hold(task, result, isExcused ? 0 : machine.isLocal ? LOCAL_RANK : 1)
    if (!isExcused) task.failures++
    const tries = this.#spec.tries ?? (this.#spec.inPlace === true ? 1 : DEFAULT_TRIES)
    const isPermanent = !isExcused && result.failure?.code === 'MEMORY_EXCEEDED'
    if (task.failures < tries && !isPermanent) this.#requeue(task)
    else this.#finish(task, reported, machine)
  }

  /** @param mayStart false while the client is behind, or a more urgent job waits */
  plan(now: number, mayStart: boolean): readonly SchedulerEffect[] {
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
    this.#assignSlots(now)
    const { active } = this
    this.#index.rebuild(active, now)
    if (this.#spec.persistent !== undefined) this.#giveUpOnCaller(now)
    if (!isStarting) return
    this.#duplicateSuspended(active, now)
    this.#requeued.sort((a, b) => a.command.seq - b.command.seq)
    this.#dispatch(active, now, () => 0)
    this.#prefetch(active, now)
    this.#steal(active, now)
    this.#recallStalled(active, now)
  }

  /** What happens on the caller's machine is final, as in a process pool. Elsewhere only a clean run counts. */
  #takeReply(machine: JobMachine, task: CommandTask, result: CommandResult): void {
    const isSuspect = isSuspectReply(result)
    machine[isSuspect ? 'failed' : 'succeeded']++
    if (!isSuspect && task.failedOn !== undefined) this.#contradict(task.failedOn, machine)
    if (!isSuspect || machine.isLocal || this.#spec.placement === 'remote') return this.#finish(task, result, machine)
    task.failedOn = new Map([[machine, describeFailure(result)]])
    task.needsCaller = true
    this.#hold(task, result, 0)
    this.#requeue(task)
  }

  /** Reports another machine's errors if the caller's cannot confirm them. What only it can do waits out a pause. */
  #giveUpOnCaller(now: number): void {
    const local = this.machines.filter(({ isLocal, state }) => isLocal && state === 'ready')
    if (this.#callerSeenAt === undefined || local.some(({ slots }) => slots.size > 0)) this.#callerSeenAt = now
    if (now - this.#callerSeenAt < MAX_CALLER_ABSENCE_MS) return
    for (const task of this.#requeued) {
      const result = task.held?.result
      if (result !== undefined && (local.length === 0 || result.failure?.code !== 'NEEDS_CALLER'))
        this.#finish(task, result)
    }
    this.#requeued = this.#requeued.filter(({ isDone }) => !isDone)
  }

  /** Such an attempt does not count as a try, provided that a better machine is left. */
  #isMachineAtFault(machine: JobMachine, task: CommandTask, result: CommandResult): boolean {
    const code = result.failure?.code
    if (this.#spec.inPlace === true || (code === undefined && machine.isLocal)) return false
    const hasOther = (isBetter: (other: JobMachine) => boolean): boolean =>
      this.machines.some(
        other => other !== machine && other.slots.size > 0 && task.failedOn?.has(other) !== true && isBetter(other)
      )
    if (code === undefined) return missedSomething(result) && hasOther(({ isLocal }) => isLocal)
    if (code !== 'MEMORY_EXCEEDED') return code !== 'TIMEOUT' && hasOther(() => true)
    return this.#spec.memoryMiB === undefined && hasOther(({ offer }) => offer.memoryMiB > machine.offer.memoryMiB)
  }

  #contradict(failedOn: ReadonlyMap<JobMachine, string>, by: JobMachine): void {
    for (const [machine, error] of failedOn) {
      if (machine.isLocal && by.isLocal) continue
      if (machine === by || ++machine.contradicted < MAX_CONTRADICTIONS || machine.contradicted <= machine.succeeded)
        continue
      machine.dropped ??= `it failed commands that ${by.offer.name} completed: ${error}`
    }
  }

  #hold(task: CommandTask, result: CommandResult, rank: number): CommandResult {
    const [kept, other] =
      task.held !== undefined && task.held.rank > rank ? [task.held, result] : [{ result, rank }, task.held?.result]
    if (other !== undefined) this.#effects.push({ kind: 'discard', result: other })
    task.held = kept
    return kept.result
  }

  #finish(task: CommandTask, result: CommandResult | undefined, from?: JobMachine): void {
    const { seq } = task.command
    task.isDone = true
    this.#unfinished--
    if (task.held !== undefined && task.held.result !== result)
      this.#effects.push({ kind: 'discard', result: task.held.result })
    if (result !== undefined) this.#effects.push({ kind: 'deliver', result: { ...result, attempts: task.attempts } })
    if (this.#spec.lockstep === true && from !== undefined) {
      from.unacknowledged.add(seq)
      this.#unacknowledged.set(seq, from)
    }
    if (task.copies > 1) this.#requeued = this.#requeued.filter(other => other !== task)
    for (const machine of task.sentTo ?? []) if (machine.assigned.has(seq)) this.#send(machine, { type: 'cancel', seq })
  }

  #unassign(machine: JobMachine, seq: number): CommandTask | undefined {
    const task = machine.assigned.get(seq)
    machine.assigned.delete(seq)
    machine.recalled.delete(seq)
    this.#index.wake(machine)
    return task
  }

  #requeue(task: CommandTask): void {
    if (task.isDone) return
    if (task.copies > 1) task.copies--
    else if (this.#isDraining) this.#finish(task, task.failures > 0 ? task.held?.result : undefined)
    else this.#requeued.push(task)
  }

  #assignSlots(now: number): void {
    const ready = this.machines.filter(({ state }) => state === 'ready')
    // failures with their errors are more useful than a job that waits for ever
    if (ready.every(({ dropped }) => dropped !== undefined)) for (const machine of ready) machine.dropped = undefined
    const retries = this.queued > this.#requeued.length ? [] : this.#requeued
    for (const machine of ready) machine.expiring = this.#lifetimes.whyNoneFits(machine, now, retries)
    const quotas = slotQuotas(this.machines, this.#spec, now)
    const unused = unusedSlots(ready, this.#spec.parallel)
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
        machine.assigned.set(task.command.seq, task)
        task.assignedAt = now
        task.sentTo = (task.sentTo ?? new Set<JobMachine>()).add(machine)
        this.#send(machine, {
          type: 'run',
          assignment: { command: task.command, attempt: ++task.attempts, maxCalls: task.maxCalls }
        })
        if (this.#spec.delayMs !== undefined) this.nextStartAt = now + this.#spec.delayMs
      }
    }
  }

  #next(machine: JobMachine, active: readonly JobMachine[], now: number): CommandTask | undefined {
    const index = this.#requeued.findIndex(
      task => this.#lifetimes.fits(machine, now, task) && isEligibleFor(task, machine, active)
    )
    if (index >= 0) return this.#requeued.splice(index, 1)[0]
    if (this.#fresh.length === 0) this.#fresh = this.#incoming.splice(0).reverse()
    return this.#lifetimes.fits(machine, now) ? this.#fresh.pop() : undefined
  }

  /** Takes back half of each queue for machines that have run dry. */
  #steal(active: readonly JobMachine[], now: number): void {
    const idle = active.filter(({ idleSlots }) => idleSlots > 0)
    if (idle.length === 0) return
    for (const machine of active) {
      const waiting = [...machine.assigned].slice(machine.slots.size + machine.revoked.size)
      const movable = waiting.filter(([, task]) =>
        idle.some(other => this.#lifetimes.fits(other, now, task) && isEligibleFor(task, other, active))
      )
      this.#recall(
        machine,
        movable.slice(Math.floor(movable.length / 2)).map(([seq]) => seq)
      )
    }
  }

  #recallStalled(active: readonly JobMachine[], now: number): void {
    const local = active.find(({ isLocal, idleSlots }) => isLocal && idleSlots > 0)
    if (local === undefined) return
    const isStalled = (task: CommandTask): boolean =>
      now - (task.assignedAt ?? now) >= MAX_START_DELAY_MS && isEligibleFor(task, local, active)
    for (const machine of active)
      this.#recall(
        machine,
        [...machine.assigned].flatMap(([seq, task]) => (isStalled(task) ? seq : []))
      )
  }

  #duplicateSuspended(active: readonly JobMachine[], now: number): void {
    for (const machine of this.machines) {
      machine.suspendedAt = machine.offer.isSuspended ? (machine.suspendedAt ?? now) : undefined
      if (now - (machine.suspendedAt ?? now) < MAX_SUSPENDED_MS || this.#spec.inPlace === true) continue
      if (this.queued > 0 || !active.some(({ idleSlots }) => idleSlots > 0)) continue
      for (const task of machine.assigned.values()) {
        if (task.copies > 1 || task.isDone) continue
        task.copies++
        this.#requeued.push(task)
      }
    }
  }

  #recall(machine: JobMachine, wanted: readonly number[]): void {
    const seqs = wanted.filter(seq => !machine.recalled.has(seq))
    for (const seq of seqs) machine.recalled.add(seq)
    if (seqs.length > 0) this.#send(machine, { type: 'recall', seqs })
  }

  #send(machine: JobMachine, message: SchedulingMessage): void {
    this.#effects.push({ kind: 'send', machine, message })
  }
}
