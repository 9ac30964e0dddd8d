import { resolve } from 'node:path'
import { tryLstat } from '../../../fs/entries.ts'
import { readRange } from '../../../fs/operations.ts'
import { errorMessage } from '../../../model/errors.ts'
import type { BackendResult, CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { Change } from '../transaction.ts'
import type { CommandRequest, FilledCommand } from '../types.ts'
import type { Candidate } from './candidate.ts'
import { findingOf, MAX_TRIAL_PATHS, type PathFinding, trialPrefix } from './path-use.ts'
import { type Assessment, SharedPaths } from './shared-paths.ts'

/** A command fails once this many of its reruns were overtaken by changes from outside the job. */
const MAX_OVERTAKEN = 2

/** A further run of a command that has had a result. */
export interface Rerun<C extends FilledCommand> {
  readonly task: PlannedTask<C>
  readonly attempts: number
  /** undefined for a trial */
  readonly replaces?: 'succeeded' | 'failed'
  /** goes before its arguments */
  readonly prefix: readonly string[]
  /** the files that a machine with a snapshot needs anew */
  readonly files: readonly string[]
}

/**
 * Makes commits serializable, by optimistic concurrency control. Commands run at once and untraced, and a result is
 * committed unless someone else has changed one of its files meanwhile. Then the command's use of that file decides:
 *
 * - Appends commute, and of overwrites every version is kept. The result is committed.
 * - If the command reads the file, the result is dropped, and the command runs again. When reruns conflict with each
 *   other, they take turns.
 *
 * The use is evident from a redirection, or else shown by a trial. Results that depend on a trial are held meanwhile.
 */
export class ConflictResolver<C extends FilledCommand> {
  readonly #session: CommandSession<C>
  readonly #paths: SharedPaths<C>
  /** by seq: those whose trial or rerun has been handed out */
  readonly #running = new Map<number, Candidate<C>>()
  /** those whose trial is yet to be handed out */
  #toTry: Candidate<C>[] = []
  /** those that wait for the trial of another */
  #held: Candidate<C>[] = []
  #toRerun: Candidate<C>[] = []

  constructor(session: CommandSession<C>, template: CommandRequest['template']) {
    this.#session = session
    this.#paths = new SharedPaths(session, template)
  }

  /** The commands that have had a result, and neither run nor have ended. */
  get waiting(): number {
    return this.#toTry.length + this.#held.length + this.#toRerun.length
  }

  /** How many attempts a command had before its current trial or rerun; undefined in its first run. */
  attemptsBefore(seq: number): number | undefined {
    return this.#running.get(seq)?.attempts
  }

  isOnTrial(seq: number): boolean {
    return this.#running.get(seq)?.tried !== undefined
  }

  /** For a job that is created again: commands that have not ended start anew. */
  reset(): void {
    this.#running.clear()
    this.#toTry = []
    this.#held = []
    this.#toRerun = []
    this.#paths.releaseAll()
  }

  /** Passes a result on to the session, now or later, or drops it for a rerun. One call at a time. */
  async take(task: PlannedTask<C>, result: BackendResult, submittedAt: number): Promise<void> {
    const { seq } = task.command
    const earlier = this.#running.get(seq)
    const candidate = earlier ?? {
      task,
      result,
      submittedAt,
      isSpooled: false,
      attempts: 0,
      paths: new Set(),
      overtaken: 0
    }
    candidate.attempts = result.ending.tries
    if (candidate.tried !== undefined) return await this.#takeTrial(candidate, result)
    this.#running.delete(seq)
    candidate.result = result
    candidate.isSpooled = false
    // The files of a rerun were sent along with it.
    const { wasSent } = result
    const { seen } = candidate
    if (wasSent !== undefined && seen !== undefined)
      candidate.result = { ...result, wasSent: path => seen.has(path) || wasSent(path) }
    await this.#decide(candidate)
  }

  /** Gives up on a command whose result could not be taken. */
  async abandon(seq: number): Promise<void> {
    const candidate = this.#running.get(seq)
    this.#running.delete(seq)
    if (candidate === undefined) return
    this.#release(candidate)
    await this.#decideHeld([])
  }

  /** The trials and reruns that can start. Call it after the session has committed. */
  async next(): Promise<readonly Rerun<C>[]> {
    const { root } = this.#session.context.list
    const runs: Rerun<C>[] = []
    for (const candidate of this.#toTry.splice(0)) {
      const { task, attempts, tried = [], findings } = candidate
      const start = findings === undefined ? 'marker' : 'missing'
      this.#running.set(task.command.seq, candidate)
      runs.push({ task, attempts, prefix: trialPrefix(root.path, tried.slice(0, MAX_TRIAL_PATHS), start), files: [] })
    }
    for (const candidate of this.#toRerun.splice(0)) {
      if (!this.#takeTurn(candidate)) {
        this.#toRerun.push(candidate)
        continue
      }
      const { task, attempts, paths, result } = candidate
      candidate.seen = await this.#paths.show(paths)
      this.#running.set(task.command.seq, candidate)
      const files = [...paths].filter(path => tryLstat(path) !== undefined).map(path => root.display(path))
      runs.push({ task, attempts, replaces: result.ending.exitCode === 0 ? 'succeeded' : 'failed', prefix: [], files })
    }
    return runs
  }

  async #decide(candidate: Candidate<C>): Promise<void> {
    try {
      const assessed = new Map<Change, Assessment>()
      for (const change of candidate.result.changes) {
        const assessment = await this.#paths.assess(candidate, change)
        if (assessment !== undefined) assessed.set(change, assessment)
      }
      const all = [...assessed.values()]
      const stale = all.filter(({ needs }) => needs === 'rerun' || needs === 'edited')
      const unknown = all.filter(({ needs }) => needs === 'trial').map(({ path }) => path)
      if (stale.length === 0 && unknown.length > 0) return await this.#hold(candidate, unknown)
      this.#release(candidate)
      if (stale.length > 0) this.#reject(candidate, all, stale)
      else await this.#commit(candidate, assessed)
    } catch (error) {
      this.#release(candidate)
      // Content that is still at the coordinator may have gone with a restart, which the caller checks.
      if (!candidate.isSpooled) throw error
      this.#session.lose(
        candidate.task,
        `its result could not be written: ${errorMessage(error)}`,
        candidate.result.ending
      )
    }
  }

  async #commit({ task, result }: Candidate<C>, assessed: ReadonlyMap<Change, Assessment>): Promise<void> {
    const assessments = [...assessed.values()]
    const changes = result.changes.map((change): Change =>
      change.kind === 'file' && assessed.get(change)?.isAppend === true
        ? { ...change, kind: 'append', baseSize: 0 }
        : change
    )
    const rank = this.#paths.rankOf(task, assessments)
    await this.#session.take(task, { ...result, changes, rank })
    this.#paths.record(task, rank, assessments)
  }

  #reject(candidate: Candidate<C>, all: readonly Assessment[], stale: readonly Assessment[]): void {
    const { notices, list, uses } = this.#session.context
    const again = stale.filter(({ path }) => candidate.seen?.has(path) === true)
    const edited = again.find(({ needs }) => needs === 'edited')
    if (edited !== undefined && ++candidate.overtaken >= MAX_OVERTAKEN) {
      const name = list.root.display(edited.path)
      const problem = `${name} was changed each time it ran; stop what writes there, or use --in-place`
      return this.#session.lose(candidate.task, problem, candidate.result.ending)
    }
    for (const { path, needs } of stale) {
      if (needs === 'edited') notices.file('reranForEdit', list.root.display(path))
      else if (uses.get(path) === 'read') notices.file('reranInTurn', list.root.display(path))
    }
    for (const { path, needs } of again) {
      const shared = this.#paths.get(path)
      if (shared !== undefined && needs === 'rerun' && shared.hasHeader !== true) shared.isHot = true
    }
    for (const { path } of all) candidate.paths.add(path)
    candidate.result = { ...candidate.result, changes: [] }
    this.#toRerun.push(candidate)
  }

  /** Keeps a result until a trial, its own or another's, has shown how these paths are used. */
  async #hold(candidate: Candidate<C>, paths: readonly string[]): Promise<void> {
    if (!candidate.isSpooled) {
      const changes: Change[] = []
      for (const change of candidate.result.changes) changes.push(await this.#spooled(change))
      candidate.result = { ...candidate.result, changes }
      candidate.isSpooled = true
    }
    const shared = paths.flatMap(path => this.#paths.get(path) ?? [])
    if (shared.some(({ isOnTrial }) => isOnTrial === true)) {
      this.#held.push(candidate)
      return
    }
    for (const entry of shared) entry.isOnTrial = true
    candidate.tried = paths
    this.#toTry.push(candidate)
  }

  async #spooled(change: Change): Promise<Change> {
    if (!('content' in change)) return change
    const range = await this.#session.context.journal.spool(change.content)
    return { ...change, content: { size: range.size, read: () => readRange(range) } }
  }

  async #takeTrial(candidate: Candidate<C>, { ending, changes }: BackendResult): Promise<void> {
    const { root } = this.#session.context.list
    const byPath = (list: readonly Change[]): ReadonlyMap<string, Change> =>
      new Map(list.map(change => [resolve(root.path, change.path), change]))
    const real = byPath(candidate.result.changes)
    const tried = byPath(changes)
    const output = ending.stdout === undefined || ending.exitCode !== 0 ? [] : [...readRange(ending.stdout)]
    const lines = Buffer.concat(output).toString().trim().split('\n')
    // Paths beyond the limit go with the others if those all agree.
    const rest = lines.every(line => line === 'overwritten') ? 'overwritten' : 'read'
    const unsettled = new Map<string, PathFinding>()
    for (const [i, path] of (candidate.tried ?? []).entries()) {
      const change = real.get(path)
      if (change === undefined) continue
      const finding = await findingOf(lines[i] ?? rest, change, tried.get(path)).catch(() => ({ use: 'read' }) as const)
      const first = candidate.findings?.get(path)
      if (first !== undefined) await this.#paths.learn(candidate, { path, change }, first, finding ?? { use: 'read' })
      else if (finding === undefined) continue
      else if (await this.#paths.mayHaveHeader(path, change, finding)) unsettled.set(path, finding)
      else await this.#paths.learn(candidate, { path, change }, finding)
    }
    this.#running.delete(candidate.task.command.seq)
    this.#endTrial(candidate)
    if (unsettled.size === 0) return await this.#decideHeld([candidate])
    candidate.findings = unsettled
    await this.#hold(candidate, [...unsettled.keys()])
    await this.#decideHeld([])
  }

  async #decideHeld(more: readonly Candidate<C>[]): Promise<void> {
    const candidates = [...more, ...this.#held.splice(0)].sort((a, b) => a.task.command.seq - b.task.command.seq)
    for (const candidate of candidates) await this.#decide(candidate)
  }

  #endTrial(candidate: Candidate<C>): void {
    for (const shared of (candidate.tried ?? []).flatMap(path => this.#paths.get(path) ?? [])) shared.isOnTrial = false
    candidate.tried = undefined
    candidate.findings = undefined
  }

  /** Reserves a rerun's hot paths. Returns false if it is another's turn on one of them. */
  #takeTurn({ task, paths }: Candidate<C>): boolean {
    const hot = [...paths].flatMap(path => this.#paths.get(path) ?? []).filter(({ isHot }) => isHot === true)
    if (hot.some(({ owner }) => owner !== undefined)) return false
    for (const shared of hot) shared.owner = task.command.seq
    return true
  }

  #release(candidate: Candidate<C>): void {
    this.#endTrial(candidate)
    for (const path of candidate.paths) {
      const shared = this.#paths.get(path)
      if (shared?.owner === candidate.task.command.seq) shared.owner = undefined
    }
  }
}
