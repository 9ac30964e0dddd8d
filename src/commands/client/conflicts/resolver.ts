import { tryLstat } from '../../../fs/entries.ts'
import { DEFAULT_TRIES } from '../../../model/command.ts'
import { NO_RESULT } from '../journal.ts'
import { listed } from '../notices.ts'
import type { CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { Change } from '../changes.ts'
import { withNumber } from '../transaction.ts'
import type { FilledCommand } from '../types.ts'
import { type Assessment, type ObservedRun, SharedPaths } from './shared-paths.ts'

/** A command fails once this many of its reruns were overtaken by changes from outside the job. */
const MAX_OVERTAKEN = 2
const NOTICES = { stale: 'reranInTurn', edited: 'reranForEdit', filled: 'reranForContent' } as const

/** A command whose result was dropped. */
interface Rejected<C extends FilledCommand> {
  readonly task: PlannedTask<C>
  readonly attempts: number
  readonly replaces: 'succeeded' | 'failed'
  /** every file that one of its results has changed */
  readonly paths: ReadonlySet<string>
  /** those that it has wrongly found empty */
  readonly filled: ReadonlySet<string>
  readonly submittedAt: number
  readonly overtaken: number
  shown?: ObservedRun['shown']
}

export interface Rerun<C extends FilledCommand> extends Pick<Rejected<C>, 'task' | 'attempts' | 'replaces'> {
  /** the files that a machine with a snapshot needs anew */
  readonly files: readonly string[]
}

/**
 * Detects write conflicts. Commands run at once, and each result is committed or dropped as soon as it arrives:
 *
 * - Appends commute, and of overwrites the last one stays. The result is committed.
 * - If the command has read a file that it changes, and that version is gone, it runs again. When reruns conflict with
 *   each other, they take turns. If a rerun repeats outside effects, the whole job goes on one command at a time.
 * - If the command may not act outside again, it fails, and its versions are kept beside the others.
 */
export class ConflictResolver<C extends FilledCommand> {
  needsOneAtATime = false
  readonly #session: CommandSession<C>
  readonly #paths: SharedPaths<C>
  readonly #tries: number
  /** by seq */
  readonly #running = new Map<number, Rejected<C>>()
  #waiting: Rejected<C>[] = []
  /** the files over which reruns have conflicted again, with the command whose turn it is */
  readonly #turns = new Map<string, number | undefined>()
  /** files that commands read, and that have changed since `next` */
  readonly #unsettled = new Set<string>()

  constructor(session: CommandSession<C>, tries = DEFAULT_TRIES) {
    this.#session = session
    this.#paths = new SharedPaths(session)
    this.#tries = tries
  }

  /** The commands that have had a result, and neither run nor have ended. */
  get waiting(): number {
    return this.#waiting.length
  }

  /** How many attempts a command had before its current rerun; undefined in its first run. */
  attemptsBefore(seq: number): number | undefined {
    return this.#running.get(seq)?.attempts
  }

  /** For a job that is created again: commands that have not ended start anew. */
  reset(): void {
    this.#running.clear()
    this.#turns.clear()
    this.#waiting = []
  }

  /** Passes a result on to the session, or drops it for a rerun. One call at a time. */
  async take(given: ObservedRun<C>): Promise<void> {
    const earlier = this.release(given.task.command.seq)
    const run = earlier === undefined ? given : asRerun(given, earlier)
    const all = await this.#paths.assess(run)
    const conflicts = all.filter(({ conflict }) => conflict !== undefined)
    if (conflicts.length === 0) return await this.#commit(run, all)
    for (const { path, conflict } of conflicts) {
      if (conflict !== 'stale') continue
      this.#session.context.uses.set(path, 'read')
      this.#unsettled.add(path)
      this.needsOneAtATime ||= run.outsideRuns > 0 && !this.#session.isChained
      if ((earlier?.paths.has(path) === true || run.outsideRuns > 0) && !this.#turns.has(path))
        this.#turns.set(path, undefined)
    }
    if (run.outsideRuns >= this.#tries) await this.#keepBeside(run, all, conflicts)
    else this.#reject(run, earlier, all, conflicts)
  }

  /** Ends a command's rerun and its turn. */
  release(seq: number): Rejected<C> | undefined {
    const rejected = this.#running.get(seq)
    this.#running.delete(seq)
    for (const path of rejected?.paths ?? []) if (this.#turns.get(path) === seq) this.#turns.set(path, undefined)
    return rejected
  }

  /** The reruns that can start. Call it after the session has committed, and before results are acknowledged. */
  async next(): Promise<readonly Rerun<C>[]> {
    const { committer, context } = this.#session
    if (this.#unsettled.size > 0) await committer.settle(this.#unsettled)
    this.#unsettled.clear()
    const runs: Rerun<C>[] = []
    for (const rejected of this.#waiting.splice(0)) {
      if (!this.#takeTurn(rejected)) {
        this.#waiting.push(rejected)
        continue
      }
      const { task, paths, filled } = rejected
      rejected.shown = await this.#paths.show(paths, filled)
      this.#running.set(task.command.seq, rejected)
      const existing = [...paths].filter(path => tryLstat(path) !== undefined)
      runs.push({ ...rejected, files: existing.map(path => context.list.root.display(path)) })
    }
    return runs
  }

  async #commit({ task, result }: ObservedRun<C>, assessments: readonly Assessment[]): Promise<void> {
    const { uses } = this.#session.context
    const rank = await this.#paths.admit(assessments)
    // A command that has created a shared file by appending has appended all of it.
    const appends = assessments.filter(({ path, access }) => access.use === 'appended' && uses.has(path))
    const created = new Set(appends.map(({ change }) => change))
    const overwritten = new Set(
      assessments.flatMap(({ change, access }) => (access.use === 'overwritten' ? change : []))
    )
    const changes = result.changes.map((change): Change => {
      if (change.kind === 'file' && created.has(change)) return { ...change, kind: 'append', baseSize: 0 }
      const isWhole = change.kind === 'append' && change.baseSize === 0 && overwritten.has(change)
      return isWhole ? { ...change, kind: 'file' } : change
    })
    await this.#session.take(task, { ...result, changes, rank })
    this.#paths.record(task, rank, assessments)
    for (const { path, access } of assessments) {
      const isRead = access.use === 'read' || this.#turns.has(path)
      if (isRead && this.#session.committer.isDeferred(path)) this.#unsettled.add(path)
    }
  }

  async #keepBeside(run: ObservedRun<C>, all: readonly Assessment[], conflicts: readonly Assessment[]): Promise<void> {
    const { root } = this.#session.context.list
    const names = new Map(conflicts.map(({ change, path }) => [change, withNumber(path, run.task.command.seq)]))
    const changes = run.result.changes.flatMap((change): Change[] => {
      const path = names.get(change)
      if (path === undefined) return [change]
      return 'content' in change ? [{ ...change, kind: 'file', path }] : []
    })
    const problem =
      `${listed(conflicts.map(({ path }) => root.display(path)))} changed after this command had read it, and ` +
      "a further run would repeat its requests; what it wrote there is kept under the command's number; " +
      'use flock, --in-place or -j1, or allow that run with --retries'
    const result = { ...run.result, changes, ending: { ...run.result.ending, exitCode: NO_RESULT, problem } }
    await this.#commit(
      { ...run, result },
      all.filter(({ conflict }) => conflict === undefined)
    )
  }

  #reject(
    { task, result: { ending }, submittedAt }: ObservedRun<C>,
    earlier: Rejected<C> | undefined,
    all: readonly Assessment[],
    conflicts: readonly Assessment[]
  ): void {
    const { notices, list, uses } = this.#session.context
    const edited = conflicts.find(({ path, conflict }) => conflict === 'edited' && earlier?.paths.has(path) === true)
    const overtaken = (earlier?.overtaken ?? 0) + Number(edited !== undefined)
    if (edited !== undefined && overtaken >= MAX_OVERTAKEN) {
      const name = list.root.display(edited.path)
      const problem = `${name} was changed each time it ran; stop what writes there, or use --in-place`
      return this.#session.lose(task, problem, ending)
    }
    for (const { path, conflict, access } of conflicts) {
      if (conflict === 'filled' && access.use === 'appended' && access.emptiness === 'checked') uses.set(path, 'read')
      if (conflict !== undefined && conflict !== 'unknown') notices.file(NOTICES[conflict], list.root.display(path))
    }
    this.#waiting.push({
      task,
      attempts: ending.tries,
      replaces: ending.exitCode === 0 ? 'succeeded' : 'failed',
      paths: new Set([...(earlier?.paths ?? []), ...all.map(({ path }) => path)]),
      filled: new Set(conflicts.flatMap(({ path, conflict }) => (conflict === 'filled' ? path : []))),
      submittedAt,
      overtaken
    })
  }

  /** Reserves a rerun's contended files. Returns false if it is another's turn on one of them. */
  #takeTurn({ task, paths }: Rejected<C>): boolean {
    const contended = [...paths].filter(path => this.#turns.has(path))
    if (contended.some(path => this.#turns.get(path) !== undefined)) return false
    for (const path of contended) this.#turns.set(path, task.command.seq)
    return true
  }
}

/** The files of a rerun were sent along with it. */
function asRerun<C extends FilledCommand>(
  run: ObservedRun<C>,
  { paths, shown, submittedAt }: Rejected<C>
): ObservedRun<C> {
  const { wasSent } = run.result
  const result = { ...run.result, wasSent: wasSent && ((path: string) => paths.has(path) || wasSent(path)) }
  return { ...run, result, shown, submittedAt }
}
