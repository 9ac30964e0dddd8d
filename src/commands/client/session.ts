import { expectManyListeners } from '#timers'
import { type FileRange, type Operation, readRange } from '../../fs/operations.ts'
import type { LostTime } from '../../model/command.ts'
import type { Committer } from './committer.ts'
import { type Effect, isIntact, type StoredCommandOutcome, NO_RESULT } from './journal.ts'
import type { PlannedTask } from './tasks.ts'
import type { Author, Change, CommitContext } from './changes.ts'
import type { FilledCommand, CommandEvents, CommandOutcome, CommandOutput, CommandSummary } from './types.ts'

/** What a backend hands over for one command. */
export interface BackendResult extends Pick<Author, 'origin' | 'wasSent' | 'hasActedOutside' | 'rank'> {
  readonly ending: StoredCommandOutcome
  readonly changes: readonly Change[]
  /** what the command has done to the real directory itself */
  readonly effects?: readonly Effect[]
}

const NO_OUTPUT: CommandOutput = { size: 0, read: () => [] }

/** One run: takes results from a backend, commits them, and delivers the outcomes in order. */
export class CommandSession<C extends FilledCommand = FilledCommand> {
  readonly events: CommandEvents<C>
  readonly committer: Committer
  /** removals of the outputs of a command's earlier run, by key; applied if this run succeeds */
  readonly cleanups = new Map<string, readonly Operation[]>()
  lost: readonly LostTime[] = []
  readonly #stop = new AbortController()
  readonly #onAbort = (): void => this.#stop.abort(this.events.signal?.reason)
  readonly #taken = new Set<PlannedTask<C>>()
  readonly #undelivered = new Map<PlannedTask<C>, CommandOutcome<C>>()
  readonly #failed = new Map<PlannedTask<C>, CommandOutcome<C>>()
  readonly #order: PlannedTask<C>[]
  /** only for chained commands: how many had ended when each arrived, and when each had ended itself; by seq */
  readonly #chain: { readonly addedAt: Map<number, number>; readonly endedAt: Map<number, number> } | undefined
  #error: unknown
  #next = 0
  #ended = 0
  #delivering = Promise.resolve()

  constructor(tasks: readonly PlannedTask<C>[], committer: Committer, events: CommandEvents<C>, isChained = false) {
    this.#chain = isChained ? { addedAt: new Map(), endedAt: new Map() } : undefined
    this.events = events
    this.committer = committer
    this.#order = events.order === 'completion' ? [] : [...tasks]
    this.#warnOfBackups(tasks)
    expectManyListeners(this.#stop.signal)
    if (events.signal?.aborted === true) this.#onAbort()
    events.signal?.addEventListener('abort', this.#onAbort)
  }

  get context(): CommitContext {
    return this.committer.context
  }

  /** Aborts when the caller does, or when an outcome cannot be delivered. */
  get signal(): AbortSignal {
    return this.#stop.signal
  }

  /** The commands that have ended so far, in all runs of the job. */
  get counts(): { readonly succeeded: number; readonly failed: number } {
    return { succeeded: this.#ended - this.#failed.size, failed: this.#failed.size }
  }

  /** Ends all work of the backend. With an error, `finish` throws it. */
  stop(error?: unknown): void {
    this.#error ??= error
    this.#stop.abort(error)
  }

  /** Expects the results of further commands. */
  add(tasks: readonly PlannedTask<C>[]): void {
    for (const task of tasks) {
      if (this.events.order !== 'completion') this.#order.push(task)
      this.#chain?.addedAt.set(task.command.seq, this.#ended)
    }
    this.#warnOfBackups(tasks)
    this.events.onAdded?.(tasks.map(({ command }) => command))
  }

  /** Commits the results that were taken. Deferred writes are applied too if the next commands must see them. */
  async commit(): Promise<void> {
    if (this.context.isSequential || this.#chain !== undefined) await this.committer.settle()
    else await this.committer.flush()
    if (this.#chain !== undefined) this.#deliverLater(false)
  }

  get isChained(): boolean {
    return this.#chain !== undefined
  }

  /** Whether a chained command arrived after the one with this number had ended, and so has seen its files. */
  hasEndedBefore(seq: number, { command }: PlannedTask): boolean {
    return (this.#chain?.endedAt.get(seq) ?? Infinity) <= (this.#chain?.addedAt.get(command.seq) ?? 0)
  }

  hasResult(task: PlannedTask<C>): boolean {
    return this.#taken.has(task)
  }

  /** Stages a result; the command ends with the committer's next flush. One call at a time. */
  async take(task: PlannedTask<C>, { ending, changes, effects, ...traits }: BackendResult): Promise<void> {
    this.#forgetPredecessors(task, changes)
    const hasFailed = ending.exitCode !== 0
    const author = { key: task.key, seq: task.command.seq, hasFailed, ...traits }
    const operations = hasFailed ? undefined : this.cleanups.get(task.key)
    await this.committer.prepare(author, changes, { ending, effects, operations }, problem =>
      this.end(task, problem === undefined ? ending : { ...ending, exitCode: NO_RESULT, problem })
    )
    this.#taken.add(task)
  }

  /** Fails a command without recording it, so that any resume runs it again. */
  lose(task: PlannedTask<C>, problem: string, known: Partial<StoredCommandOutcome> = {}): void {
    this.end(task, { ...withoutResult(problem), ...known, exitCode: NO_RESULT, problem })
  }

  end(task: PlannedTask<C>, ending: StoredCommandOutcome): void {
    const outcome = outcomeOf(task, ending)
    this.#taken.add(task)
    this.#ended++
    if (outcome.exitCode !== 0) this.#failed.set(task, outcome)
    this.#undelivered.set(task, outcome)
    if (this.events.order === 'completion') this.#order.push(task)
    this.events.onEnded?.(outcome)
    if (this.#chain === undefined) this.#deliverLater(false)
    else this.#chain.endedAt.set(task.command.seq, this.#ended)
  }

  /** Counts a command that an earlier run of the job has ended and delivered. */
  async count(task: PlannedTask<C>, ending: StoredCommandOutcome): Promise<void> {
    const outcome = outcomeOf(task, isIntact(ending) ? ending : { ...ending, stdout: undefined, stderr: undefined })
    this.#taken.add(task)
    this.#ended++
    if (outcome.exitCode !== 0) this.#failed.set(task, outcome)
    await this.events.onEarlier?.(outcome)
    this.context.journal.entries.delete(task.key)
  }

  /** Fails a command whose result proved wrong after it was taken. */
  revoke(task: PlannedTask<C>, problem: string): void {
    if (!this.#taken.has(task)) return
    const outcome = outcomeOf(task, withoutResult(problem))
    this.#failed.set(task, outcome)
    if (this.#undelivered.has(task)) this.#undelivered.set(task, outcome)
    const { key } = task
    this.context.journal.add([
      { type: 'failed', keys: [key], problem },
      { type: 'delivered', key }
    ])
    this.committer.revoke(key)
  }

  /** Applies what is deferred, and delivers what is left. */
  async finish(): Promise<CommandSummary<C>> {
    this.events.signal?.removeEventListener('abort', this.#onAbort)
    try {
      await this.committer.settle()
      this.committer.log.close(true, this.counts.succeeded)
    } finally {
      this.committer.log.close(false)
      this.#deliverLater(true)
      await this.#delivering
    }
    this.context.placed.sync()
    await this.events.onDelivered?.()
    if (this.#error !== undefined) throw this.#error
    return {
      succeeded: this.counts.succeeded,
      failed: [...this.#failed.values()].sort((a, b) => a.command.seq - b.command.seq),
      filesWritten: this.committer.filesWritten,
      notices: this.context.notices.all(),
      ...(this.lost.length === 0 ? {} : { lost: this.lost })
    }
  }

  /** A pattern such as `*` also matches the backups of an earlier call. */
  #warnOfBackups(tasks: readonly PlannedTask<C>[]): void {
    const { placed, notices, list } = this.context
    for (const { named } of tasks)
      for (const { path, type } of named)
        if (type !== 'missing' && placed.isBackup(path) && !list.constants.has(path))
          notices.file('backupAsInput', list.root.display(path))
  }

  /** A chained command has seen the files of those that ended before it arrived, so changing one is no conflict. */
  #forgetPredecessors(task: PlannedTask<C>, changes: readonly Change[]): void {
    if (this.#chain === undefined) return
    const { list, writers } = this.context
    for (const change of changes) {
      const path = list.root.locate(change.path)
      const writer = writers.get(path)
      if (writer !== undefined && this.hasEndedBefore(writer, task)) writers.delete(path)
    }
  }

  #deliverLater(skipsGaps: boolean): void {
    this.#delivering = this.#delivering.then(async () => await this.#deliver(skipsGaps))
    // `finish` throws the error.
    this.#delivering.catch((error: unknown) => this.#stop.abort(error))
  }

  async #deliver(skipsGaps: boolean): Promise<void> {
    for (let task; (task = this.#order[this.#next]) !== undefined; this.#next++) {
      const outcome = this.#undelivered.get(task)
      if (outcome === undefined) {
        if (skipsGaps) continue
        return
      }
      this.#undelivered.delete(task)
      await this.events.onOutcome?.(outcome)
      const { journal } = this.context
      if (outcome.stdout.size + outcome.stderr.size > 0 || outcome.exitCode !== 0)
        journal.add([{ type: 'delivered', key: task.key }])
      journal.entries.delete(task.key)
    }
  }
}

function withoutResult(problem: string): StoredCommandOutcome {
  return { exitCode: NO_RESULT, problem, tries: 0, startedAt: Date.now(), runMs: 0, isUntrusted: false }
}

function outcomeOf<C extends FilledCommand>(
  { command }: PlannedTask<C>,
  ending: StoredCommandOutcome
): CommandOutcome<C> {
  return { command, ...ending, stdout: outputOf(ending.stdout), stderr: outputOf(ending.stderr) }
}

function outputOf(range: FileRange | undefined): CommandOutput {
  return range === undefined ? NO_OUTPUT : { size: range.size, read: () => readRange(range) }
}

/** Returns an earlier run's outcome, or a failure if a power loss truncated its output. */
export function replayed(ending: StoredCommandOutcome): StoredCommandOutcome {
  return isIntact(ending) ? ending : withoutResult('it ended in an earlier run, but a crash lost what it printed')
}
