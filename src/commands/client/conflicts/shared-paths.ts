import type { Stats } from 'node:fs'
import { resolve } from 'node:path'
import { stampAt, tryLstat } from '../../../fs/entries.ts'
import { readRange } from '../../../fs/operations.ts'
import { accessStamp, type FileAccess } from '../../../model/command.ts'
import { CommandCode } from '../command-code.ts'
import type { BackendResult, CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { Change, PathUse } from '../changes.ts'
import type { FilledCommand } from '../types.ts'
import { type BlindWrite, type Conflict, decide, type Update } from './decide.ts'
import { mayBeHeader, openingOf, redirectedUse, repeatsHeader } from './path-use.ts'

/** One run of a command, whose result is yet to be committed. */
export interface ObservedRun<C extends FilledCommand = FilledCommand> {
  readonly task: PlannedTask<C>
  readonly result: BackendResult
  /** see `CommandResult` */
  readonly accesses: readonly (FileAccess | null)[] | undefined
  readonly outsideRuns: number
  readonly submittedAt: number
  /** for a rerun: the version of each of its files when it was submitted, and the command that had changed it last */
  readonly shown?: ReadonlyMap<string, { readonly version: string; readonly last: number | undefined }> | undefined
}

interface Subject {
  readonly path: string
  readonly change: Change
  readonly current: Stats | undefined
  readonly access: FileAccess
}

export interface Assessment extends Subject {
  readonly conflict: Conflict | undefined
}

/** A file that a command of this job has changed. */
interface SharedPath {
  /** the command that changed it first, until a second one has. Unknown if that was in an earlier run */
  first?: { readonly task: PlannedTask; readonly rank: number; readonly access: FileAccess } | undefined
  /** the command that changed it last */
  last: number
  /** the stamps of the versions that commands have replaced. If one of them returns, it identifies nothing */
  readonly replaced: Set<string>
}

const EARLIER_RUN = -1
/** Goes before every other append; see `DeferredWrite`. */
const HEADER_RANK = -1
const TABLE = /\.([ct]sv|json)$/i

/** Knows which commands have changed which files and how they use them, and so whether a change conflicts. */
export class SharedPaths<C extends FilledCommand> {
  readonly #session: CommandSession<C>
  readonly #paths = new Map<string, SharedPath>()
  readonly #code: CommandCode
  #lastRank = 0

  constructor(session: CommandSession<C>) {
    this.#session = session
    this.#code = new CommandCode(session.context.list)
  }

  /** Leaves out the changes that cannot conflict: those to directories, links, attributes and empty lock files. */
  async assess(run: ObservedRun<C>): Promise<Assessment[]> {
    const { list, sync, uses, notices } = this.#session.context
    const assessments: Assessment[] = []
    for (const [i, change] of run.result.changes.entries()) {
      if (change.kind === 'directory' || change.kind === 'fifo') continue
      const path = resolve(list.root.path, change.path)
      const lost = await this.#lostCreation(path, change, run.accesses?.[i])
      if (lost !== undefined) assessments.push(lost)
      if (lost !== undefined || change.kind === 'symlink' || change.kind === 'link') continue
      // A command may have written the content that the file had, as for a maximum.
      if (change.kind === 'attributes' && uses.get(path) !== 'read') continue
      if (this.#find(path) !== undefined) await sync(path)
      const current = tryLstat(path)
      const isLock = change.kind === 'file' && change.content.size === 0 && current !== undefined && this.#isEmpty(path)
      if (isLock || current?.isDirectory() === true) continue
      const given = run.accesses?.[i] ?? { use: this.#assumedUse(run, path, change) }
      // A command that removes the version that it has found comes after the one that wrote it.
      const isSuccessor = change.kind === 'remove' && given.seen === accessStamp(current)
      const access = isSuccessor ? { ...given, use: 'read' as const } : given
      const subject = { path, change, current, access }
      const { use } = access
      const isBlind = use === 'appended' || use === 'overwritten'
      if (access.isCacheEntry === true && run.outsideRuns > 0) continue
      const verdict = decide(isBlind ? await this.#blindWrite(run, subject, use) : this.#update(run, subject, use))
      if (verdict === 'repeated-line') notices.file('sameOpening', list.root.display(path))
      assessments.push({ ...subject, conflict: verdict === 'repeated-line' ? undefined : verdict })
    }
    return assessments
  }

  /** Of the commands that create a file exclusively, the first to be committed wins. */
  async #lostCreation(path: string, change: Change, access?: FileAccess | null): Promise<Assessment | undefined> {
    if (access?.isExclusive !== true || change.kind === 'remove') return undefined
    await this.#session.context.sync(path)
    const current = tryLstat(path)
    if (current === undefined && !this.#session.committer.isDeferred(path)) return undefined
    return { path, change, current, access, conflict: 'filled' }
  }

  /** Call before a run is committed. Tells the committer how its files are used, and returns its rank. */
  async admit(assessments: readonly Assessment[]): Promise<number> {
    const { committer, context } = this.#session
    for (const assessment of assessments) await this.#learn(assessment)
    const ordered = assessments.filter(({ path }) => context.uses.get(path) === 'read')
    if (ordered.length === 0) return 0
    const replaced = ordered.filter(({ path, access }) => access.use !== 'appended' && committer.isDeferred(path))
    if (replaced.length > 0) await committer.settle(new Set(replaced.map(({ path }) => path)))
    return (this.#lastRank = Math.max(this.#lastRank + 1, Date.now()))
  }

  /** Call when a command's changes are on their way to the files. */
  record(task: PlannedTask, rank: number, assessments: readonly Assessment[]): void {
    const last = task.command.seq
    for (const { path, access, current, change } of assessments) {
      const shared = this.#paths.get(path) ?? { last, replaced: new Set() }
      shared.first = this.#paths.has(path) ? undefined : { task, rank, access }
      shared.last = last
      if (current !== undefined && change.kind === 'file' && useOf(access) === 'read')
        shared.replaced.add(accessStamp(current))
      this.#paths.set(path, shared)
    }
  }

  /**
   * Applies the deferred writes that a rerun must see, and returns the versions that it will see.
   * @param needed paths that it must see even if commands do not read them
   */
  async show(paths: ReadonlySet<string>, needed: ReadonlySet<string>): Promise<ObservedRun['shown']> {
    const { committer, context } = this.#session
    await committer.settle(new Set([...paths].filter(path => context.uses.get(path) === 'read' || needed.has(path))))
    return new Map(
      [...paths].map(path => [path, { version: versionOf(tryLstat(path)), last: this.#paths.get(path)?.last }])
    )
  }

  #update(run: ObservedRun<C>, subject: Subject, use: Update['use']): Update {
    const { path, change, current, access } = subject
    const { context, committer, isChained } = this.#session
    const shared = this.#paths.get(path)
    const isDeferred = committer.isDeferred(path)
    const stamp = accessStamp(current)
    const shown = run.shown?.get(path)
    const isInOrder = shown === undefined ? shared && this.#follows(run, path, shared) : shown.last === shared?.last
    return {
      use,
      hasConnected: run.outsideRuns > 0,
      isCurrent: !isDeferred && access.seen === stamp && shared?.replaced.has(stamp) !== true,
      lastChange: shared && (isInOrder === true && !isDeferred ? 'seen' : 'missed'),
      keepsVersions: !isChained && !(context.isSequential && (context.overwrite || change.kind !== 'file')),
      wasEdited: this.#wasEdited(run, subject)
    }
  }

  async #blindWrite(
    { task, outsideRuns, result }: ObservedRun<C>,
    { path, change, current, access }: Subject,
    use: BlindWrite['use']
  ): Promise<BlindWrite> {
    const lacksBase = change.kind === 'append' && change.baseSize > 0 && current?.size !== change.baseSize
    const facts = { use, hasConnected: outsideRuns > 0, lacksBase, emptiness: undefined, repeatedLine: undefined }
    if (access.emptiness === undefined || !('content' in change) || this.#isEmpty(path)) return facts
    // The shell does not care what a file holds, and on another machine a file that was not sent is always missing.
    const isUnsent = use === 'overwritten' && !this.#paths.has(path) && result.wasSent?.(path) === false
    if (isUnsent || redirectedUse(this.#session.context.list, this.#code, task, path) !== undefined) return facts
    const isRepeated = repeatsHeader(await this.#openingAt(path), await openingOf(change.content))
    const kind = TABLE.test(path) && access.isRedirection !== true ? 'table' : 'text'
    return { ...facts, emptiness: access.emptiness, repeatedLine: isRepeated ? kind : undefined }
  }

  /** Commands that use a file in different ways change it in the order of their commits, like those that read it. */
  async #learn({ path, change, current, access }: Assessment): Promise<void> {
    const { committer, context } = this.#session
    const shared = this.#paths.get(path)
    const use = useOf(access)
    if (shared === undefined) {
      // Something outside the job has appended too, or the next holder of a lock has to see this version.
      const hasGrown = use === 'appended' && access.seen !== undefined && access.seen !== accessStamp(current)
      if (hasGrown || access.wasGuarded === true) context.uses.set(path, use)
      return
    }
    if (access.wasGuarded === true) context.notices.file('tookTurns', context.list.root.display(path))
    const { first } = shared
    const isKnown = first !== undefined && first.access.use !== 'unknown'
    const others = context.uses.get(path) ?? (isKnown ? useOf(first.access) : use)
    const mayHaveHeader = use === 'appended' && first?.access.emptiness === 'checked' && access.emptiness === undefined
    context.uses.set(path, others === use && !mayHaveHeader ? use : 'read')
    // An append that is still deferred would end up behind the versions that follow it.
    if (use === 'overwritten' && (await committer.firstDeferredAppend(path))) await committer.settle(new Set([path]))
    const isAsCreated = first?.access.seen === '' && context.placed.isReplaceable(path, current?.mtimeMs ?? 0)
    if (!isAsCreated || use !== 'appended' || !('content' in change)) return
    const staysFirst =
      access.emptiness === undefined && mayBeHeader(await this.#openingAt(path), await openingOf(change.content))
    const { key, command } = first.task
    committer.startedByAppend(path, { key, seq: command.seq, rank: staysFirst ? HEADER_RANK : first.rank })
  }

  /** Without observation it is safest to assume a read, but a command that has connected may append to a log. */
  #assumedUse({ task, accesses, outsideRuns }: ObservedRun<C>, path: string, change: Change): PathUse {
    if (accesses !== undefined) return 'read'
    const { list, uses } = this.#session.context
    const evident = redirectedUse(list, this.#code, task, path)
    if (evident !== undefined) return evident
    // Whatever is written to an empty file begins with its old content.
    const hasGrown = change.kind === 'append' && change.baseSize > 0
    return hasGrown && outsideRuns > 0 && uses.get(path) !== 'read' ? 'appended' : 'read'
  }

  #isEmpty(path: string): boolean {
    return (tryLstat(path)?.size ?? 0) === 0 && !this.#session.committer.isDeferred(path)
  }

  async #openingAt(path: string): Promise<string> {
    const size = tryLstat(path)?.size ?? 0
    const deferred = size === 0 ? await this.#session.committer.firstDeferredAppend(path) : undefined
    return await openingOf({ read: () => readRange(deferred?.content ?? { file: path, start: 0, size }) })
  }

  /** Whether a command's first run saw what the last command did to a file. */
  #follows({ task, result }: ObservedRun<C>, path: string, { last }: SharedPath): boolean {
    const hasOldCopy = result.wasSent !== undefined && !task.named.some(named => named.path === path)
    return !hasOldCopy && (this.#session.context.isSequential || this.#session.hasEndedBefore(last, task))
  }

  /** Whether something outside the job may have changed a file while the command ran. */
  #wasEdited({ result, submittedAt, shown }: ObservedRun<C>, { path, change, current }: Subject): boolean {
    const { isSequential, placed, list } = this.#session.context
    if (shown?.has(path) === true) return shown.get(path)?.version !== versionOf(current)
    if (change.kind === 'append' && current?.size === change.baseSize) return false
    if (current !== undefined && this.#paths.has(path) && placed.isReplaceable(path, current.mtimeMs)) return false
    if (current === undefined && change.kind === 'remove') return false
    // File times have fractions of a millisecond.
    const since = 1 + (isSequential && result.wasSent === undefined ? result.ending.startedAt : submittedAt)
    if (current !== undefined && current.ctimeMs > since) return true
    // This finds a removal, and an edit on a file server whose clock is behind.
    const named = this.#paths.has(path) ? undefined : list.paths.get(path)
    return named?.type === 'file' && named.stamp !== stampAt(path)
  }

  /** The commands of an earlier run may have run at the same time as those that workers have kept for this one. */
  #find(path: string): SharedPath | undefined {
    const { context, committer } = this.#session
    if (!this.#paths.has(path) && (context.writers.has(path) || committer.isDeferred(path)))
      this.#paths.set(path, { last: EARLIER_RUN, replaced: new Set() })
    return this.#paths.get(path)
  }
}

/** A write under a lock is meant to replace the version before it. */
function useOf({ use, wasGuarded }: FileAccess): PathUse {
  return use === 'unknown' || wasGuarded === true ? 'read' : use
}

/** Identifies a version of a file on this machine, more strictly than a stamp. */
function versionOf(info: Stats | undefined): string {
  return info === undefined ? '' : `${info.ino}:${info.size}:${info.mtimeMs}:${info.ctimeMs}`
}
