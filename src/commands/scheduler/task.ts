import type { CommandResult, CommandSpec } from '../../model/command.ts'
import type { HeldCommand, RunProgress, WorkerOffer } from '../../protocol/commands.ts'

/**
 * A command is in one of these states:
 *
 * - `queued`: it waits at the coordinator.
 * - `assigned`: at least one machine has it, queued or running.
 * - `stranded`: only unreachable or paused machines have it, so it also waits at the coordinator for a second copy.
 * - `done`: it has its result, or was cancelled. A machine may still have a copy, which is being killed.
 */
export type CommandState = 'queued' | 'assigned' | 'stranded' | 'done'

const TRANSITIONS: Readonly<Record<CommandState, readonly CommandState[]>> = {
  queued: ['assigned', 'done'],
  assigned: ['queued', 'stranded', 'done'],
  stranded: ['queued', 'assigned', 'done'],
  done: []
}

/** One command of a job, through all its attempts. */
export class CommandTask {
  readonly command: CommandSpec
  /** the machines that have it in `assigned` */
  holders: JobMachine[] = []
  attempts = 0
  assignedAt = 0
  /** the name of the machine that got it then */
  lastMachine = ''
  /** its longest run that the end of a worker's lifetime cut off */
  cutOffMs = 0
  /** failures that count against its tries */
  failures = 0
  /** the error, by machine */
  failedOn: Map<JobMachine, string> | undefined
  /** the number of its latest failed attempt */
  failedAttempt = 0
  /** the failure to report if no attempt succeeds */
  bestFailure: { readonly result: CommandResult; readonly rank: number } | undefined
  /** it needs something that only the caller's machine has, or is a request that went wrong on another machine */
  needsCaller = false
  /** the holder whose run may have had outside effects */
  actingOn: JobMachine | undefined
  /** its latest run began while the job ran one command at a time */
  startedAlone = false
  /** see `Assignment` */
  maxCalls: number | undefined
  #state: CommandState = 'queued'

  constructor(command: CommandSpec) {
    this.command = command
  }

  get state(): CommandState {
    return this.#state
  }

  /** Whether it belongs in the coordinator's queue. */
  get isWaiting(): boolean {
    return this.#state === 'queued' || this.#state === 'stranded'
  }

  moveTo(next: CommandState): void {
    if (!TRANSITIONS[this.#state].includes(next))
      throw new Error(`command ${this.command.seq} cannot go from ${this.#state} to ${next}`)
    this.#state = next
  }
}

/** A command that is known to have started. The times are on the coordinator's clock. */
export interface StartedRun {
  readonly startedAt: number
  /** its start or its last checkpoint */
  readonly savedAt: number
}

export function runFrom({ ranMs, unsavedMs }: RunProgress, now: number): StartedRun {
  return { startedAt: now - ranMs, savedAt: now - unsavedMs }
}

/** A worker as one job sees it. */
export class JobMachine {
  readonly peer: string
  joinedAt: number
  offer: WorkerOffer
  /** `away`: it is unreachable, and may come back with its commands */
  state: 'preparing' | 'ready' | 'refused' | 'away' | 'gone' = 'preparing'
  /** it keeps this job's commands and results through a disconnection */
  keepsWork = false
  /** from a disconnection until it has said what it still holds */
  awaySince: number | undefined
  isLocal = false
  /** that this job may use; known once it is ready */
  gpus = 0
  /** why it gets no commands */
  dropped: string | undefined
  /** set while too little of its lifetime is left for any waiting command */
  expiring: string | undefined
  suspendedAt: number | undefined
  readonly slots = new Set<number>()
  /** slots that are still in use there */
  readonly revoked = new Set<number>()
  /** in the order they were sent */
  readonly assigned = new Map<number, CommandTask>()
  /** of assigned commands */
  readonly runs = new Map<number, StartedRun>()
  /** commands that it holds from before a reopening, and that the client has not submitted again yet */
  readonly claims = new Map<number, HeldCommand>()
  /** assigned commands that wait there for something that other jobs use */
  blocked: { readonly seqs: readonly number[]; readonly reason: string } | undefined
  /** until then, other machines are preferred because commands were blocked here */
  busyUntil = 0
  readonly recalled = new Set<number>()
  /** assigned commands that it was told to kill, and that get no more permits */
  readonly cancelled = new Set<number>()
  /** in lockstep: results that still occupy a slot */
  readonly unacknowledged = new Set<number>()
  meanMs: number | undefined
  /** the relative timeout that it was last sent */
  timeoutMs: number | undefined
  succeeded = 0
  failed = 0
  /** commands that failed here and succeeded elsewhere */
  contradicted = 0

  constructor(peer: string, offer: WorkerOffer, now: number) {
    this.peer = peer
    this.offer = offer
    this.joinedAt = now
  }

  recordCutOff(seq: number, ranMs: number): void {
    const task = this.assigned.get(seq)
    if (task !== undefined) task.cutOffMs = Math.max(ranMs, task.cutOffMs)
  }

  /** Whether its commands are unreachable or paused. */
  get isAbsent(): boolean {
    return this.awaySince !== undefined || this.suspendedAt !== undefined
  }

  /** The commands that it is known to have started, as it would report them. */
  heldAt(now: number): HeldCommand[] {
    const at = this.awaySince ?? now
    const running = [...this.runs].flatMap(([seq, { startedAt, savedAt }]) => {
      const task = this.assigned.get(seq)
      if (task === undefined) return []
      const times = { ranMs: at - startedAt, unsavedMs: at - savedAt }
      return { seq, digest: task.command.digest ?? '', attempt: task.attempts, isFinished: false, ...times }
    })
    return [...running, ...this.claims.values()]
  }

  /** The assigned commands that have a slot. The rest are queued behind them. */
  get inSlots(): CommandTask[] {
    const count = Math.max(this.runs.size, this.slots.size + this.revoked.size)
    const tasks: CommandTask[] = []
    for (const task of this.assigned.values()) {
      if (tasks.length === count) break
      tasks.push(task)
    }
    return tasks
  }

  /** A command that the worker has not reported counts from its assignment. */
  runOf({ command, assignedAt }: CommandTask): StartedRun {
    return this.runs.get(command.seq) ?? { startedAt: assignedAt, savedAt: assignedAt }
  }

  /** Negative while commands are queued there. */
  get idleSlots(): number {
    return this.slots.size - this.assigned.size - this.unacknowledged.size
  }
}
