import type { HeldCommand, Holdings, WorkerOffer } from '../../protocol/commands.ts'
import { isCopySooner, isLost } from './absence.ts'
import type { CommandTable } from './job-state.ts'
import { restoreSlots } from './slots.ts'
import { type CommandTask, type JobMachine, runFrom } from './task.ts'

/** How long a client has to submit a command again that a machine holds from before a reopening. */
const MAX_CLAIM_MS = 30_000
/** After a reopening, a shorter command is repeated rather than awaited. */
const MIN_SAVED_RUN_MS = 1000

/** What a reopened job needs to wait for a machine's commands instead of starting them again. */
export interface SavedMachine {
  readonly peer: string
  readonly offer: WorkerOffer
  readonly isLocal: boolean
  readonly slots: readonly number[]
  readonly commands: readonly HeldCommand[]
}

/**
 * Follows a job's machines as they come and go.
 *
 * A machine that keeps work is not lost with its connection, but away. Its commands wait for it until a copy is
 * expected to finish sooner. On its return it lists what it holds, and each command is adopted or forgotten. The same
 * exchange continues a job after a restart of the coordinator. A worker keeps each result until the client has
 * acknowledged it, and a command is done only once, so results are neither lost nor repeated.
 */
export class Adoption {
  readonly #job: CommandTable
  /** machines with claims, and when those expire */
  readonly #claimants = new Map<JobMachine, number>()
  /** in place: commands that a lost machine may have run, and that the client has not submitted again yet */
  readonly #cutShort = new Map<number, JobMachine>()

  constructor(job: CommandTable) {
    this.#job = job
  }

  /** Adopts a new command if a machine holds it, and fails it if it may have run in place. */
  recognize(task: CommandTask, now: number): void {
    for (const machine of this.#claimants.keys()) this.#settleClaim(machine, task, now)
    const lostOn = this.#cutShort.get(task.command.seq)
    if (lostOn !== undefined && task.state === 'queued') this.#job.failInPlace(task, lostOn, now)
  }

  dropAllClaims(): void {
    for (const machine of this.#claimants.keys()) this.#dropClaims(machine)
  }

  /** For a machine that is still preparing. */
  refuse(machine: JobMachine, reason: string | undefined, now: number): void {
    this.#releaseMissing(machine, new Map(), false, now)
    machine.state = 'refused'
    machine.dropped = reason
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
    if (isLocal) this.#job.machines.sort((a, b) => Number(b.isLocal) - Number(a.isLocal))
    if (holdings === undefined) return
    for (const message of restoreSlots(machine, holdings, this.#job.machines, this.#job.spec.parallel))
      this.#job.send(machine, message)
    for (const { seq } of holdings.commands) if (!held.has(seq)) this.#job.forget(machine, seq)
    for (const command of fresh) this.#reconcile(machine, command, now)
    if (held.size > 0) this.#job.queue.prune()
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
    machine.cancelled.clear()
    this.#job.toForget.delete(machine)
    // its commands go on under these numbers
    for (const slot of machine.slots) machine.revoked.add(slot)
    machine.slots.clear()
    if (!machine.keepsWork || machine.assigned.size + machine.claims.size === 0) this.#writeOff(machine, now)
  }

  /** Expects a machine of the job's earlier incarnation. Call it before `submit`. */
  restore({ peer, offer, isLocal, slots, commands }: SavedMachine, now: number): void {
    if (commands.length === 0) return
    const machine = this.#job.join(peer, offer, now)
    machine.isLocal = isLocal
    machine.keepsWork = true
    for (const slot of slots) machine.slots.add(slot)
    for (const command of commands) this.#claim(machine, command, now)
    this.leave(machine, now)
  }

  /** The input of `restore`. */
  save(now: number): SavedMachine[] {
    const present = this.#job.machines.filter(({ state }) => state !== 'gone' && state !== 'refused')
    const held = new Map(present.map(machine => [machine, machine.keepsWork ? machine.heldAt(now) : []]))
    for (const { machine, command, wallMs } of this.#job.unacknowledged.values()) {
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

  /** Queues copies of the commands of unreachable and paused machines, and writes off machines that are lost. */
  watchAbsences(now: number): void {
    for (const [machine, expiresAt] of this.#claimants) if (now >= expiresAt) this.#dropClaims(machine)
    for (const machine of this.#job.machines) {
      const wasPaused = machine.suspendedAt !== undefined
      machine.suspendedAt = machine.offer.isSuspended ? (machine.suspendedAt ?? now) : undefined
      if (machine.state === 'away' && (isLost(machine, now) || machine.assigned.size + machine.claims.size === 0))
        this.#writeOff(machine, now)
      else if (machine.isAbsent && this.#job.spec.inPlace !== true) this.#strandOverdue(machine, now)
      else if (wasPaused && !machine.isAbsent) this.#withdrawCopies(machine)
    }
  }

  /** Ends a machine's absence, and takes back the commands that it no longer holds. */
  #releaseMissing(machine: JobMachine, held: ReadonlyMap<number, HeldCommand>, isIntact: boolean, now: number): void {
    const mayHaveRunInPlace = this.#job.spec.inPlace === true && !isIntact
    for (const [seq, task] of machine.assigned) {
      if (task.state !== 'done' && held.has(seq) && held.get(seq)?.digest === task.command.digest) continue
      if (!isIntact && task.state !== 'done') this.#job.countLoss(machine, task, now)
      this.#job.unassign(machine, seq)
      if (isIntact) task.attempts--
      if (mayHaveRunInPlace && task.state !== 'done') this.#job.failInPlace(task, machine, now)
      else this.#job.requeueIfUnheld(task)
    }
    if (mayHaveRunInPlace) for (const seq of machine.claims.keys()) if (!held.has(seq)) this.#cutShort.set(seq, machine)
    this.#claimants.delete(machine)
    machine.claims.clear()
    machine.slots.clear()
    machine.revoked.clear()
    machine.awaySince = undefined
  }

  #strandOverdue(machine: JobMachine, now: number): void {
    const isAway = machine.awaySince !== undefined
    if (machine.assigned.size === 0) return
    // under a fixed slot count, the slots of an unreachable machine could serve another
    const holdsScarceSlots = isAway && this.#job.spec.parallel !== undefined
    const { active } = this.#job
    // without any other machine, the copy makes a pool start one
    const isSpare = (isAway && active.length === 0) || active.some(({ idleSlots }) => idleSlots > 0)
    const hasIdleSlot = holdsScarceSlots || (this.#job.queue.size === 0 && isSpare)
    const outlook = { now, typicalMs: this.#job.lifetimes.quantileMs(0.5), hasIdleSlot }
    let isAwaited = false
    for (const [seq, task] of machine.assigned) {
      if (task.state !== 'assigned' || !task.holders.every(({ isAbsent }) => isAbsent)) continue
      // a worker that loses its connection drops the commands that it has not started
      const isOverdue = (holder: JobMachine): boolean =>
        (holder.awaySince !== undefined && !holder.runs.has(seq) && task.actingOn !== holder) ||
        isCopySooner(holder, task, outlook)
      if (!task.holders.every(isOverdue)) isAwaited = true
      else if (this.#job.outsideRuns.isExhausted(seq)) this.#job.failUnrepeated(task)
      else if (!this.#job.isDraining) {
        this.#job.locks.releaseAll(seq)
        task.moveTo('stranded')
        this.#job.queue.requeued.push(task)
      } else if (isAway) this.#job.abandon(task)
    }
    if (isAway && !isAwaited) machine.revoked.clear()
  }

  /** For a machine that runs again before the copies of its commands have started. */
  #withdrawCopies(machine: JobMachine): void {
    const stranded = [...machine.assigned.values()].filter(({ state }) => state === 'stranded')
    for (const task of stranded) task.moveTo('assigned')
    if (stranded.length > 0) this.#job.queue.prune()
  }

  #writeOff(machine: JobMachine, now: number): void {
    this.#releaseMissing(machine, new Map(), false, now)
    machine.state = 'gone'
  }

  /** Whether it is a failure that was already counted, and that the worker was told to forget in vain. */
  #wasJudged(machine: JobMachine, { seq, attempt, isFinished }: HeldCommand): boolean {
    const task = this.#job.tasks.get(seq)
    return isFinished && task?.failedOn?.has(machine) === true && attempt <= task.failedAttempt
  }

  /** Decides what becomes of a command that a returning machine holds. */
  #reconcile(machine: JobMachine, held: HeldCommand, now: number): void {
    const task = this.#job.tasks.get(held.seq)
    const delivery = this.#job.unacknowledged.get(held.seq)
    if (task?.command.digest === held.digest) this.#adopt(machine, task, held, now)
    else if (delivery?.machine === machine && held.isFinished) return
    else if (this.#job.known.has(held.seq) || this.#job.isClosed) this.#job.forget(machine, held.seq)
    else this.#claim(machine, held, now)
  }

  #claim(machine: JobMachine, held: HeldCommand, now: number): void {
    machine.claims.set(held.seq, held)
    // in place, a command that has run must be recognized however late it is submitted
    this.#claimants.set(machine, this.#job.spec.inPlace === true ? Infinity : now + MAX_CLAIM_MS)
  }

  #settleClaim(machine: JobMachine, task: CommandTask, now: number): void {
    const { seq, digest } = task.command
    const held = machine.claims.get(seq)
    if (held === undefined) return
    machine.claims.delete(seq)
    if (held.digest === digest) this.#adopt(machine, task, held, now)
    else this.#job.forget(machine, seq)
  }

  #dropClaims(machine: JobMachine): void {
    for (const seq of machine.claims.keys()) this.#job.forget(machine, seq)
    machine.claims.clear()
    this.#claimants.delete(machine)
  }

  #adopt(machine: JobMachine, task: CommandTask, held: HeldCommand, now: number): void {
    const { seq } = held
    const rival = task.holders.find(other => other !== machine && !other.isAbsent)
    if (!machine.assigned.has(seq)) this.#job.assign(machine, task, now)
    else if (task.state === 'stranded') task.moveTo('assigned')
    task.attempts = Math.max(task.attempts, held.attempt)
    machine.runs.set(seq, runFrom(held, now))
    if (held.hasActedOutside === true) task.actingOn ??= machine
    this.#job.send(machine, { type: 'adopt', seqs: [seq] })
    if (rival === undefined || held.isFinished || machine.isAbsent || machine.offer.isSuspended) return
    // of two running copies, only the one that has acted outside or is further along continues
    const winner = task.actingOn ?? (now - rival.runOf(task).startedAt > held.ranMs ? rival : machine)
    const loser = winner === machine ? rival : machine
    this.#job.countLoss(loser, task, now)
    loser.runs.delete(seq)
    this.#job.cancelRun(loser, seq)
  }
}
