import type { Stats } from 'node:fs'
import { resolve } from 'node:path'
import { ABSENT, stampAt, tryLstat } from '../../../fs/entries.ts'
import { readRange } from '../../../fs/operations.ts'
import { changedDefaults } from '../../../util/changed-defaults.ts'
import { CommandCode } from '../command-code.ts'
import type { CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { Change, PathUse } from '../transaction.ts'
import type { CommandRequest, FilledCommand } from '../types.ts'
import { type Candidate, type SharedPath, type Sighting, versionOf } from './candidate.ts'
import { appendShapeOf, type PathFinding, redirectedUse, startsWith } from './path-use.ts'

/** One change to a file, and what must happen before it can be committed. */
export interface Assessment {
  readonly path: string
  readonly change: Change
  readonly current: Stats | undefined
  /**
   * - `trial`: another command has changed the file, and it is not known whether this one reads it.
   * - `rerun`: the change builds on a version that another command has replaced.
   * - `edited`: the same, but something outside the job has replaced it.
   */
  readonly needs: 'nothing' | 'trial' | 'rerun' | 'edited'
  /** the command created the file by appending to it */
  readonly isAppend?: boolean
}

/** The last writer of a path that an earlier run has changed. */
const EARLIER_RUN = -1

/** Knows which commands have changed which files and how they use them, and so whether a change conflicts. */
export class SharedPaths<C extends FilledCommand> {
  readonly #session: CommandSession<C>
  readonly #paths = new Map<string, SharedPath>()
  readonly #code: CommandCode
  /** the inputs are whole command lines, which need not resemble each other */
  readonly #isMixed: boolean
  #lastRank = 0

  constructor(session: CommandSession<C>, { words }: CommandRequest['template']) {
    this.#session = session
    this.#code = new CommandCode(session.context.list)
    this.#isMixed = words.every(word => word === '{}')
  }

  get(path: string): SharedPath | undefined {
    return this.#paths.get(path)
  }

  /** Forgets which runs are under way. */
  releaseAll(): void {
    for (const shared of this.#paths.values()) Object.assign(shared, { owner: undefined, isOnTrial: false })
  }

  /** Undefined for a change that cannot conflict: one to a directory, a symlink or mere attributes. */
  async assess(candidate: Candidate<C>, change: Change): Promise<Assessment | undefined> {
    if (change.kind === 'directory' || change.kind === 'symlink') return undefined
    if (!changedDefaults.rerunsConflicts && !this.#session.isChained) return undefined
    const { list, sync, uses } = this.#session.context
    const path = resolve(list.root.path, change.path)
    // A worker reports only attributes if another command has just committed the same content, as for a counter.
    const isUpdated = uses.get(path) === 'read' && this.#paths.get(path)?.hasHeader !== true
    if (change.kind === 'attributes' && !isUpdated) return undefined
    const shared = this.#paths.get(path) ?? this.#inherit(path)
    if (shared !== undefined) await sync(path)
    const current = tryLstat(path)
    if (current?.isDirectory() === true) return undefined
    const subject = { path, change, current }
    if (shared !== undefined) return { ...subject, ...(await this.#assessShared(candidate, subject, shared)) }
    const isEdited = this.#wasEdited(candidate, subject) && !this.#isBlind(candidate.task, subject)
    return { ...subject, needs: isEdited ? 'edited' : 'nothing' }
  }

  /** The rank of a command with these changes; see `DeferredWrite`. */
  rankOf(task: PlannedTask, assessments: readonly Assessment[]): number {
    let rank = 0
    for (const { path } of assessments) {
      if (this.#session.context.uses.get(path) === 'read')
        return (this.#lastRank = Math.max(this.#lastRank + 1, Date.now()))
      // No trial has shown that the first command did not read the file.
      const first = this.#paths.get(path)?.first
      if (first === undefined || this.#kindOf(first.task) === this.#kindOf(task)) continue
      if (this.#redirectedUse(first.task, path) === undefined) rank = Math.max(rank, first.rank + 1)
    }
    return rank
  }

  /** Call when a command's changes are on their way to the files. */
  record(task: PlannedTask, rank: number, assessments: readonly Assessment[]): void {
    const last = task.command.seq
    for (const { path, change, current } of assessments) {
      const isEmpty = change.kind === 'file' && change.content.size === 0
      const shared = this.#paths.get(path)
      if (shared !== undefined) Object.assign(shared, { last, isEmpty: shared.isEmpty && isEmpty })
      else this.#paths.set(path, { original: versionOf(current), first: { task, rank }, last, isEmpty })
    }
  }

  /**
   * Whether a trial on a missing file must follow one that found an append. The file's creator may have written a
   * header, and this command has not shown what it writes into a new file.
   */
  async mayHaveHeader(path: string, change: Change, { use }: PathFinding): Promise<boolean> {
    const shared = this.#paths.get(path)
    if (use !== 'appended' || shared === undefined || this.#session.context.uses.has(path)) return false
    const subject = { path, change, current: tryLstat(path) }
    return this.#isAsCreated(path, shared) && !(await this.#startsFromEmpty(subject, shared))
  }

  /**
   * Takes the outcome of a trial.
   * @param onMissing that of the second trial, if there was one
   */
  async learn(
    { task }: Candidate<C>,
    { path, change }: Pick<Assessment, 'path' | 'change'>,
    { use, shape }: PathFinding,
    onMissing?: PathFinding
  ): Promise<void> {
    const shared = this.#paths.get(path)
    if (shared === undefined) return
    const wasEmpty = await this.#startsFromEmpty({ path, change, current: tryLstat(path) }, shared)
    const onEmpty = wasEmpty && 'content' in change ? { shape: await appendShapeOf(change.content) } : onMissing
    const kind = this.#kindOf(task)
    shared.checked ??= new Set()
    shared.checked.add(kind)
    if (onEmpty !== undefined || use !== 'appended') shared.checked.add(fromEmpty(kind))
    const addsHeader = use === 'appended' && onEmpty !== undefined && onEmpty.shape !== shape
    await this.#setUse(path, shared, use)
    const { uses } = this.#session.context
    if (!addsHeader || uses.get(path) !== 'appended') return
    shared.hasHeader = true
    uses.set(path, 'read')
  }

  /** Applies the deferred writes that a rerun must see, and notes what it will see. */
  async show(paths: ReadonlySet<string>): Promise<ReadonlyMap<string, Sighting>> {
    const { committer, context } = this.#session
    const isNeeded = (path: string): boolean =>
      context.uses.get(path) === 'read' && (this.#paths.get(path)?.hasHeader !== true || isEmpty(tryLstat(path)))
    await committer.settle(new Set([...paths].filter(isNeeded)))
    const sighting = (path: string): Sighting => ({ version: versionOf(tryLstat(path)), last: this.get(path)?.last })
    return new Map([...paths].map(path => [path, sighting(path)]))
  }

  async #assessShared(
    candidate: Candidate<C>,
    subject: Subject,
    shared: SharedPath
  ): Promise<Pick<Assessment, 'needs' | 'isAppend'>> {
    const { path, change, current } = subject
    const { context, committer } = this.#session
    const { task, seen } = candidate
    const sighting = seen?.get(path)
    const isInOrder = sighting === undefined ? this.#follows(candidate, path, shared) : sighting.last === shared.last
    if (isInOrder && this.#wasEdited(candidate, subject) && !this.#isBlind(task, subject)) return { needs: 'edited' }
    const isFresh = isInOrder && !committer.isDeferred(path)
    const isLock = shared.isEmpty && change.kind === 'file' && change.content.size === 0
    // Then the use would only decide whether to keep the file's earlier version.
    const keepsNothing =
      this.#session.isChained || (context.isSequential && (context.overwrite || change.kind !== 'file'))
    if (isLock || (isFresh && keepsNothing)) return { needs: 'nothing' }

    const wasEmpty = await this.#startsFromEmpty(subject, shared)
    if (context.uses.get(path) !== 'read' || shared.hasHeader === true) {
      const kind = this.#kindOf(task)
      const evident = this.#redirectedUse(task, path)
      if (evident !== undefined) await this.#setUse(path, shared, evident)
      else if (shared.checked?.has(wasEmpty ? fromEmpty(kind) : kind) !== true) return { needs: 'trial' }
    }
    const use = context.uses.get(path)
    const isUnchanged = versionOf(current) === (sighting?.version ?? shared.original)
    // What looks like an append lacks the file's first part, which must still be there.
    if (use === 'overwritten')
      return { needs: change.kind !== 'append' || isUnchanged || isFresh ? 'nothing' : 'rerun' }
    if (use === 'appended' || shared.hasHeader === true) {
      const commutes = use === 'appended' ? change.kind === 'append' || wasEmpty : change.kind === 'append' && !wasEmpty
      if (commutes) return { needs: 'nothing', isAppend: change.kind === 'file' }
      // This command does not just append, although the one on trial did.
      if (isUnchanged && !isEmpty(current)) await this.#setUse(path, shared, 'read')
    }
    const hasTurn = (shared.owner ?? task.command.seq) === task.command.seq
    return { needs: isFresh && hasTurn ? 'nothing' : 'rerun' }
  }

  /** Commands that use a file in different ways must take turns, like those that read it. */
  async #setUse(path: string, shared: SharedPath, use: PathUse): Promise<void> {
    const { context, committer } = this.#session
    const { first } = shared
    const known = shared.hasHeader === true ? 'appended' : context.uses.get(path)
    if (known === use) return
    const others = known ?? (first && this.#redirectedUse(first.task, path)) ?? use
    shared.hasHeader = false
    context.uses.set(path, others === use ? use : 'read')
    if (others !== use) return
    if (use === 'appended' && first !== undefined && this.#isAsCreated(path, shared))
      committer.startedByAppend(path, { key: first.task.key, seq: first.task.command.seq, rank: first.rank })
    // An append that is still deferred would end up behind the versions that follow it.
    if (use === 'overwritten' && (await committer.hasDeferredAppend(path))) await committer.settle(new Set([path]))
  }

  /** Whether the command is known to have found the file empty or missing, assuming that it only appends. */
  async #startsFromEmpty({ path, change, current }: Subject, shared: SharedPath): Promise<boolean> {
    if (change.kind !== 'file') return change.kind === 'append' && change.baseSize === 0
    if (current === undefined || current.size === 0) return true
    if (!this.#isAsCreated(path, shared)) return false
    const { size } = current
    return !(await startsWith(change.content, { size, read: () => readRange({ file: path, start: 0, size }) }))
  }

  #isAsCreated(path: string, { original }: SharedPath): boolean {
    const current = original === ABSENT ? tryLstat(path) : undefined
    return current?.isFile() === true && this.#session.context.placed.isReplaceable(path, current.mtimeMs)
  }

  /** Whether a command's first run saw what the last command did to a file. */
  #follows({ task, result }: Candidate<C>, path: string, { last }: SharedPath): boolean {
    const hasOldCopy = result.wasSent !== undefined && !task.named.some(named => named.path === path)
    return !hasOldCopy && (this.#session.context.isSequential || this.#session.hasEndedBefore(last, task))
  }

  /** Whether something outside the job may have changed a file while the command ran. */
  #wasEdited({ result, submittedAt, seen }: Candidate<C>, { path, change, current }: Subject): boolean {
    const { isSequential, placed } = this.#session.context
    const sighting = seen?.get(path)
    if (sighting !== undefined) return sighting.version !== versionOf(current)
    if (change.kind === 'append' && current?.size === change.baseSize) return false
    if (current !== undefined && this.#paths.has(path) && placed.isReplaceable(path, current.mtimeMs)) return false
    if (current === undefined && change.kind === 'remove') return false
    // File times have fractions of a millisecond.
    const since = 1 + (isSequential && result.wasSent === undefined ? result.ending.startedAt : submittedAt)
    if (current !== undefined && current.ctimeMs > since) return true
    // This finds a removal, and an edit on a file server whose clock is behind.
    const named = this.#paths.has(path) ? undefined : this.#session.context.list.paths.get(path)
    return named?.type === 'file' && named.stamp !== stampAt(path)
  }

  /** Whether a change is right whatever the file holds now. */
  #isBlind(task: PlannedTask, { path, change }: Subject): boolean {
    const { uses } = this.#session.context
    const use = uses.get(path) ?? this.#redirectedUse(task, path)
    return change.kind === 'append' ? use === 'appended' : use === 'overwritten'
  }

  #redirectedUse(task: PlannedTask, path: string): PathUse | undefined {
    return redirectedUse(this.#session.context.list, this.#code, task, path)
  }

  /** Commands of one kind are taken to use a file in the same way. */
  #kindOf({ command }: PlannedTask): string {
    return this.#isMixed ? command.words.join(' ').replaceAll(/\d+/g, '0') : ''
  }

  /** Its commands may have run at the same time as those that workers have kept for this run. */
  #inherit(path: string): SharedPath | undefined {
    const { context, committer } = this.#session
    if (!context.writers.has(path) && !committer.isDeferred(path)) return undefined
    const current = tryLstat(path)
    const shared = { original: versionOf(current), last: EARLIER_RUN, isEmpty: isEmpty(current) }
    this.#paths.set(path, shared)
    return shared
  }
}

type Subject = Pick<Assessment, 'path' | 'change' | 'current'>

function isEmpty(info: Stats | undefined): boolean {
  return info === undefined || info.size === 0
}

/** Only a command that found a file empty shows whether it then writes something else. */
function fromEmpty(kind: string): string {
  return `${kind}\0empty`
}
