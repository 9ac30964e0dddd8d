import { homedir } from 'node:os'
import { dirname } from 'node:path'
import { type Stamp, stampOf, tryLstat, tryStat } from '../../fs/entries.ts'
import { syncFileSystems, syncPaths } from '../../fs/sync.ts'
import { type Operation, readRange, removal, withSuffix } from '../../fs/operations.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { rangesOf, rewrite } from './appends.ts'
import { CommitLog } from './commit-log.ts'
import type { Commit, DeferredWrite } from './journal.ts'
import type { Author, Change, CommitContext } from './changes.ts'
import { FileTransaction } from './transaction.ts'
import { copyXattrs } from './xattrs.ts'

interface Prepared {
  readonly transaction: FileTransaction
  readonly commit: Commit
  readonly onCommitted: (problem: string | undefined) => void
}

type Writer = Pick<DeferredWrite, 'key' | 'seq' | 'rank'>

const inOrder = (a: Writer, b: Writer): number => (a.rank ?? 0) - (b.rank ?? 0) || a.seq - b.seq

/** Gives the staged files their ACLs and extended attributes. Fails the transactions for which that is not possible. */
function withXattrs(group: readonly Prepared[]): Prepared[] {
  const errors = copyXattrs(group.flatMap(({ transaction }) => transaction.xattrCopies))
  return group.filter(({ transaction, onCommitted }) => {
    const failed = transaction.xattrCopies.find(({ staged }) => errors.has(staged))
    if (failed === undefined) return true
    transaction.discard()
    const cause = errors.get(failed.staged)
    onCommitted(`the ACL or extended attributes of ${failed.path} cannot be kept: ${cause}; use --in-place`)
    return false
  })
}

/** Commits change sets in groups, which share one write to the journal. One call at a time. */
export class Committer {
  readonly context: CommitContext
  readonly log: CommitLog
  filesWritten = 0
  #prepared: Prepared[] = []
  /** the paths of prepared transactions, and the directories above them */
  readonly #claimed = new Set<string>()
  /** the paths of their deferred writes */
  readonly #unflushed = new Set<string>()
  /** by path */
  readonly #deferred = new Map<string, DeferredWrite[]>()
  /** files whose whole content is the first append to them */
  readonly #heads = new Map<string, Writer & { readonly stamp: Stamp }>()
  readonly #appended = new Set<string>()
  /** the files of untrusted results, by the key of the command */
  readonly #revocable = new Map<string, readonly string[]>()

  constructor(context: Omit<CommitContext, 'sync' | 'uses'>) {
    const sync = async (path: string): Promise<void> => {
      if (this.#claimed.has(path)) await this.flush()
    }
    this.context = { ...context, sync, uses: new Map() }
    this.log = new CommitLog(context.list.root.path)
    this.#defer(context.journal.takeDeferred())
  }

  /** Stages a change set for the next `flush`. If that fails, nothing of it is applied. */
  async prepare(
    author: Author,
    changes: readonly Change[],
    extra: Partial<Commit>,
    onCommitted: Prepared['onCommitted']
  ): Promise<void> {
    const transaction = new FileTransaction(this.context, author)
    await transaction.prepare(changes)
    const commit = {
      ...extra,
      keys: [author.key],
      operations: transaction.operations.concat(extra.operations ?? []),
      effects: transaction.effects.concat(extra.effects ?? []),
      deferred: transaction.deferred
    }
    this.#prepared.push({ transaction, commit, onCommitted })
    for (const { path } of transaction.deferred) this.#unflushed.add(path)
    for (let path of transaction.claimed) for (; !this.#claimed.has(path); path = dirname(path)) this.#claimed.add(path)
    // Later transactions must not stage files in a directory that is about to go.
    if (commit.operations.some(step => step.op === 'remove' && step.expected === 'directory')) await this.flush()
  }

  async flush(): Promise<void> {
    if (this.#prepared.length === 0) return
    const group = withXattrs(this.#prepared)
    this.#prepared = []
    this.#claimed.clear()
    this.#unflushed.clear()
    const { journal, placed, list, isInPlace } = this.context
    const commits = group.map(({ commit }) => commit)
    // The journal must not say that a command is done before all that it has written is on disk.
    const staged = group.flatMap(({ transaction }) => transaction.staged)
    await syncPaths([...staged, ...staged.map(path => dirname(path))])
    if (isInPlace)
      await syncFileSystems([
        list.root.path,
        homedir(),
        ...commits.flatMap(({ effects }) => effects.map(({ path }) => path))
      ])
    const problems = journal.commit(
      commits,
      isInPlace || group.some(({ transaction }) => transaction.author.hasActedOutside)
    )
    for (const { transaction } of group) this.#defer(transaction.deferred)
    placed.add(
      group.flatMap(({ transaction: { results, author } }) =>
        (problems.has(author.key) ? [] : results).map(file => ({
          file,
          modifiedMs: tryLstat(file)?.mtimeMs ?? 0,
          byOthers: author.origin === 'untrusted' || undefined
        }))
      )
    )
    const backups = group.flatMap(({ commit }) => commit.effects.flatMap(({ backup }) => backup ?? []))
    placed.add(backups.map(file => ({ file, modifiedMs: 0, isBackup: true })))
    this.log.add(
      group.map(({ transaction: { author }, commit: { ending, effects } }) =>
        problems.has(author.key) ? { ...author, hasFailed: true, ending, effects: [] } : { ...author, ending, effects }
      )
    )
    for (const { transaction, onCommitted } of group) {
      const { key, origin } = transaction.author
      if (problems.has(key)) transaction.discard()
      else this.filesWritten += transaction.files
      if (origin === 'untrusted') this.#revocable.set(key, transaction.results)
      onCommitted(problems.get(key))
    }
  }

  /** Whether a write to this path waits to be applied. */
  isDeferred(path: string): boolean {
    return this.#deferred.has(path) || this.#unflushed.has(path)
  }

  async firstDeferredAppend(path: string): Promise<DeferredWrite | undefined> {
    await this.flush()
    return this.#deferred.get(path)?.find(({ kind }) => kind === 'append')
  }

  /** Declares that a file which a command has created was its append, so that others may yet go before it. */
  startedByAppend(path: string, writer: Writer): void {
    this.#heads.set(path, { ...writer, stamp: stampOf(tryLstat(path)) })
  }

  /**
   * Applies the deferred writes in order.
   * @param paths default: all
   * @throws NS_E_OUTPUT_UNWRITABLE, after it has applied those that it can
   */
  async settle(paths?: ReadonlySet<string>): Promise<void> {
    await this.flush()
    const writes = this.#takeDeferred(paths)
    if (writes.length === 0) return
    const { journal } = this.context
    const problems: (string | undefined)[] = []
    const appends = new Map<string, DeferredWrite[]>()
    for (const write of writes.sort(inOrder)) {
      const { id, key, seq, path, content, expected } = write
      if (write.kind === 'append') {
        if (appends.get(path)?.push(write) === undefined) appends.set(path, [write])
        continue
      }
      const isOvertaken = expected !== undefined && expected !== stampOf(tryLstat(path))
      const author = { key, seq, origin: 'own', hasFailed: false, isSettling: true, isOvertaken } as const
      const change = { ...write, kind: write.kind, content: { size: content.size, read: () => readRange(content) } }
      await this.prepare(author, [change], { settles: [id] }, problem => problems.push(problem)).catch(error => {
        problems.push(errorMessage(error))
        journal.commit([{ keys: [], operations: [], effects: [], settles: [id] }])
        journal.add([{ type: 'failed', keys: [key], problem: errorMessage(error) }])
      })
    }
    await this.flush()
    const joins = [...appends].map(([path, parts]) => ({ last: parts.at(-1), commit: this.#join(path, parts) }))
    const failures = journal.commit(joins.map(({ commit }) => commit))
    for (const { last, commit } of joins)
      if (last !== undefined && !failures.has(last.id)) this.log.add([{ ...last, effects: commit.effects }])
    const [failure] = failures.values()
    const problem = failure ?? problems.find(text => text !== undefined)
    if (problem !== undefined)
      throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `a command ended, but ${problem}`, {
        remedy: 'make room or make that path writable, then run the same line with --resume-failed'
      })
  }

  /** Forgets the deferred writes of commands that run again. Returns their ids. */
  dropDeferred(keys: ReadonlySet<string>): readonly string[] {
    const writes = this.#takeDeferred()
    this.#defer(writes.filter(({ key }) => !keys.has(key)))
    return writes.flatMap(({ key, id }) => (keys.has(key) ? id : []))
  }

  /** Applies the deferred writes of an interrupted call beside their files, which a fresh run must find unchanged. */
  async setDeferredAside(): Promise<void> {
    const { notices, list } = this.context
    const writes = this.#takeDeferred()
    this.#defer(writes.map(write => ({ ...write, path: withSuffix(write.path, '.unfinished'), expected: undefined })))
    for (const path of this.#deferred.keys()) notices.file('unfinished', list.root.display(path))
    await this.settle()
  }

  #defer(writes: readonly DeferredWrite[]): void {
    for (const write of writes)
      if (this.#deferred.get(write.path)?.push(write) === undefined) this.#deferred.set(write.path, [write])
  }

  #takeDeferred(paths: Iterable<string> = this.#deferred.keys()): DeferredWrite[] {
    return [...paths].flatMap(path => {
      const writes = this.#deferred.get(path) ?? []
      this.#deferred.delete(path)
      return writes
    })
  }

  #join(path: string, writes: readonly DeferredWrite[]): Commit {
    const { list, notices, writers, uses, journal } = this.context
    const isRead = uses.get(path) === 'read'
    if (writes.length > 1 && !isRead && list.paths.get(path)?.isAppendedTo !== true)
      notices.file('joined', list.root.display(path))
    if (!this.#appended.has(path) && !writers.has(path)) this.filesWritten++
    this.#appended.add(path)
    const current = tryStat(path)
    const size = current?.size ?? 0
    const head = this.#heads.get(path)
    this.#heads.delete(path)
    const first =
      !isRead && head?.stamp === stampOf(current) ? { ...head, content: { file: path, start: 0, size } } : undefined
    const parts = first === undefined ? writes : [first, ...writes].sort(inOrder)
    // A running command that has found the file empty must go on seeing it so, or a second header goes unnoticed.
    const keepsInode = first === undefined ? !(isRead && current?.size === 0) : first === parts[0]
    const isInPlace = keepsInode || (current?.nlink ?? 1) > 1
    const contentOf = ({ content }: Pick<DeferredWrite, 'content'>): DeferredWrite['content'] => content
    return {
      keys: writes.map(({ key }) => key),
      settles: writes.map(({ id }) => id),
      effects: [{ path, kind: 'appended' }],
      operations: [
        isInPlace
          ? { op: 'append', path, offset: size, parts: writes.map(contentOf) }
          : rewrite(journal, path, parts.map(contentOf)),
        { op: 'attributes', path, mode: writes.at(-1)?.mode }
      ],
      // What later commands have read cannot be taken out again.
      ...(isRead ? {} : { appended: { path, ranges: rangesOf(parts, first === undefined ? size : 0) } })
    }
  }

  /** Removes the files of an untrusted result that proved wrong. Those that were changed since stay. */
  revoke(key: string): void {
    const { journal, placed, writers } = this.context
    const operations = (this.#revocable.get(key) ?? []).flatMap((path): Operation[] => {
      writers.delete(path)
      const info = tryLstat(path)
      return info !== undefined && placed.isReplaceable(path, info.mtimeMs, true) ? [removal(path, info)] : []
    })
    this.filesWritten -= operations.length
    const effects = operations.map(({ path }) => ({ path, kind: 'removed' }) as const)
    journal.commit([{ keys: [key], operations, effects }])
  }
}
