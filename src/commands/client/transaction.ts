import * as fs from 'node:fs'
import { dirname, extname, resolve } from 'node:path'
import { stampOf, tryLstat, tryStat } from '../../fs/entries.ts'
import { lockHolder } from '../../fs/file-locks.ts'
import { osPath } from '../../util/os-string.ts'
import { backupName, type Operation, readRange, removal, setAttributes, withSuffix } from '../../fs/operations.ts'
import { isInRepositoryMetadata } from '../../fs/repository.ts'
import { enclosingDirectory, RootedDir } from '../../fs/rooted-dir.ts'
import { NightshiftError } from '../../model/errors.ts'
import { isHidden } from '../../model/paths.ts'
import { replacementMode } from '../../fs/replace-file.ts'
import type { HiddenBackups } from './hidden-backups.ts'
import type { DeferredWrite, Effect, Journal } from './journal.ts'
import { FROM_OTHERS, type Notices } from './notices.ts'
import type { PlacedFiles } from './placed-files.ts'
import type { TaskList } from './tasks.ts'
import type { CommandOutput } from './types.ts'

export interface Content extends CommandOutput {
  /** a file with exactly this content that may be moved away */
  readonly movable?: string | undefined
}

interface Attributes {
  readonly mode?: number | undefined
  readonly modifiedMs?: number | undefined
}

/** One step of a change set; `path` is absolute or relative to the working directory. */
export type Change = { readonly path: string } & Attributes &
  (
    | { readonly kind: 'file'; readonly content: Content; readonly isExecutable?: boolean }
    | { readonly kind: 'append'; readonly content: Content; readonly baseSize: number }
    | { readonly kind: 'symlink'; readonly target: string }
    | { readonly kind: 'attributes' | 'directory' | 'remove' }
  )

type Write = Extract<Change, { kind: 'file' | 'append' }>

/** What commands do with a file that several of them change. With `read`, each has seen the version that it changes. */
export type PathUse = 'appended' | 'overwritten' | 'read'

export interface CommitContext {
  readonly list: TaskList
  readonly journal: Journal
  readonly placed: PlacedFiles
  /** undefined if commands do not see the directory */
  readonly backups: HiddenBackups | undefined
  readonly notices: Notices
  readonly overwrite: boolean
  readonly isInPlace: boolean
  /** each command saw what the ones before it did */
  readonly isSequential: boolean
  /** the key of the command that created each path in an earlier run: writing it again is no edit */
  readonly creators: ReadonlyMap<string, string>
  /** the command that wrote each path */
  readonly writers: Map<string, number>
  /** as far as `ConflictResolver` has found out */
  readonly uses: Map<string, PathUse>
  /** applies transactions that are prepared but not committed, if one of them concerns this path */
  readonly sync: (path: string) => Promise<void>
}

export interface Author {
  readonly key: string
  readonly seq: number
  /** `isolated` and `untrusted` commands did not see the user's files */
  readonly origin: 'own' | 'isolated' | 'untrusted'
  readonly hasFailed: boolean
  /** for a command on another machine: whether it was sent a file */
  readonly wasSent?: ((path: string) => boolean) | undefined
  /** files that it wrote were thrown away, and may be the only copies of those that it removed */
  readonly hasDiscarded?: boolean | undefined
  readonly hasActedOutside?: boolean | undefined
  /** see `DeferredWrite` */
  readonly rank?: number | undefined
  /** the file of its deferred write has been changed since */
  readonly isOvertaken?: boolean
  /** these are deferred writes that are now being applied */
  readonly isSettling?: boolean
}

/** Turns one command's change set into operations. It stages content under temporary names and changes nothing else. */
export class FileTransaction {
  readonly operations: Operation[] = []
  readonly effects: Effect[] = []
  readonly deferred: DeferredWrite[] = []
  readonly staged: string[] = []
  /** files that count as results afterwards, and not as the user's */
  readonly results: string[] = []
  /** every path that its operations create or remove */
  readonly claimed = new Set<string>()
  files = 0
  readonly author: Author
  readonly #context: CommitContext
  readonly #root: RootedDir
  readonly #removed = new Set<string>()
  /** after the rest: removals, so that a failed write loses nothing, and the modes of directories */
  readonly #last = new Map<string, Operation>()
  #paths: ReadonlySet<string> = new Set()

  constructor(context: CommitContext, author: Author) {
    this.#context = context
    this.#root = context.list.root
    this.author = author
  }

  async prepare(changes: readonly Change[]): Promise<void> {
    const written = changes.filter(({ kind }) => kind !== 'remove')
    this.#paths = new Set(written.map(({ path }) => resolve(this.#root.path, path)))
    try {
      await this.#removeAll(changes.filter(({ kind }) => kind === 'remove').map(({ path }) => this.#root.locate(path)))
      for (const change of written) await this.#add(change)
      for (const operation of [...this.#last.values()].reverse()) this.operations.push(operation)
    } catch (error) {
      this.discard()
      throw error
    }
  }

  discard(): void {
    for (const path of this.staged) if (tryLstat(path) !== undefined) fs.unlinkSync(osPath(path))
  }

  async #add(change: Change): Promise<void> {
    const typed = resolve(this.#root.path, change.path)
    const path = this.#removedAbove(typed) === undefined ? this.#root.locate(typed) : typed
    await this.#context.sync(path)
    this.#removeFirst(path)
    const { mode, modifiedMs } = change
    switch (change.kind) {
      case 'file':
      case 'append':
        return await this.#write(path, change)
      case 'symlink': {
        this.#refuseIfLocked(path)
        const staged = this.#stagingPath(path)
        fs.symlinkSync(osPath(change.target), osPath(staged))
        setAttributes(staged, { modifiedMs })
        return await this.#install(path, staged)
      }
      case 'directory': {
        const isNew = this.#current(path) === undefined
        this.operations.push({ op: 'mkdir', path })
        this.#last.set(path, { op: 'attributes', path, mode, modifiedMs: isNew ? modifiedMs : undefined })
        this.claimed.add(path)
        this.effects.push({ path, kind: isNew ? 'created' : 'touched' })
        return
      }
      default:
        this.#touch(path, change)
    }
  }

  async #write(path: string, given: Write): Promise<void> {
    const { list, journal, isSequential, uses } = this.#context
    const { key, seq, origin, rank, isSettling } = this.author
    const change = origin === 'own' && isSettling !== true ? this.#asIntended(path, given) : given
    const { kind, mode, modifiedMs } = change
    // Even a read-only connection rebuilds SQLite's index in its view. The real one is up to date.
    if (path.endsWith('-shm') && this.#holderOf(path) !== undefined) return
    const isLockFile = change.content.size === 0 && this.#current(path)?.size === 0
    if (kind === 'file' && !isLockFile) this.#refuseIfLocked(path)
    // SQLite locks the database, and not its write-ahead log.
    if (path.endsWith('-wal') && !isLockFile) this.#refuseIfLocked(path.slice(0, -'-wal'.length))
    // A shared file stays as it is during the run, so that every command starts from the same version.
    const isShared = origin === 'own' && !isSequential && (list.paths.get(path)?.users ?? 0) > 1
    const staysEmpty = change.content.size + (this.#current(path)?.size ?? 0) === 0
    if (change.kind === 'append' || (isShared && !staysEmpty && isSettling !== true && uses.get(path) !== 'read')) {
      const content = await journal.spool(change.content)
      const expected = kind === 'file' ? stampOf(this.#current(path)) : undefined
      this.deferred.push({ id: journal.newId(), key, seq, kind, path, content, mode, modifiedMs, rank, expected })
      return
    }
    const staged = this.#stagingPath(path)
    const plain = mode ?? replacementMode(this.#current(path))
    await stage(staged, change.content, change.isExecutable === true ? plain | ((plain & 0o444) >> 2) : plain)
    setAttributes(staged, change)
    await this.#install(path, staged)
  }

  /** A worker infers appends from content alone. A known use or a redirection overrides that guess. */
  #asIntended(path: string, change: Write): Write {
    const { list, writers, isSequential, uses } = this.#context
    const use = uses.get(path)
    if (use === 'read' || use === 'appended') return change
    const named = list.paths.get(path)
    const isLog = use === undefined && named?.isAppendedTo === true && !named.isTruncated
    if (change.kind === 'file') {
      const isJoined = isLog && named.type === 'missing' && named.users > 1 && !isSequential
      return isJoined ? { ...change, kind: 'append', baseSize: 0 } : change
    }
    const isRewrite = named?.isTruncated === true || named?.users === 1 || (writers.has(path) && !isSequential)
    if (use === undefined && (isLog || !isRewrite)) return change
    const { baseSize, content } = change
    if (baseSize > 0 && tryStat(path)?.size !== baseSize)
      throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${this.#root.display(path)} changed while the command ran`, {
        remedy: 'give each command a file of its own, or run one at a time with -j1'
      })
    const read = async function* (): AsyncGenerator<Uint8Array> {
      yield* readRange({ file: path, start: 0, size: baseSize })
      yield* content.read()
    }
    return { ...change, kind: 'file', content: { size: baseSize + content.size, read } }
  }

  async #install(path: string, staged: string): Promise<void> {
    const { writers, overwrite, isSequential, sync, list, uses } = this.#context
    const { seq, origin, isOvertaken } = this.author
    await sync(path)
    const current = this.#current(path)
    if (current?.isDirectory() === true)
      throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${this.#root.display(path)} is a directory, not a file`, {
        remedy: 'let the command write to another name'
      })
    const rival = current === undefined || writers.get(path) === seq ? undefined : writers.get(path)
    // Do not deduplicate against another untrusted result, which may be revoked.
    if (current !== undefined && (rival === undefined || origin !== 'untrusted') && haveSameContent(path, staged)) {
      const { mode, mtimeMs } = fs.lstatSync(osPath(staged))
      fs.unlinkSync(osPath(staged))
      this.#touch(
        path,
        origin === 'own' ? { mode: current.isFile() ? mode & 0o7777 : undefined, modifiedMs: mtimeMs } : {}
      )
      return
    }
    // The command may have meant to append to it.
    const isUnseen = current !== undefined && this.author.wasSent?.(path) === false
    if (isUnseen) this.#notice('unseen', path)
    let backup: string | undefined
    if (rival !== undefined) {
      const isSuccessor = uses.get(path) === 'read' || isInRepositoryMetadata(path)
      const mayReplace = origin === 'own' && !isUnseen && (isSuccessor || (isSequential && overwrite))
      const isBeside = !mayReplace && (!isSequential || origin !== 'own')
      if (!mayReplace) this.#notice('conflict', path)
      if (isBeside) return await this.#install(withNumber(path, seq), staged)
      backup = mayReplace ? undefined : withNumber(path, rival)
    } else if (isUnseen) backup = await this.#backup(path, 'unseen')
    else if (current !== undefined && isOvertaken === true) backup = await this.#backup(path, 'keptEdit')
    else if (current !== undefined && this.#needsBackup(path, current)) {
      if (!overwrite && (origin === 'untrusted' || (origin === 'isolated' && isHidden(this.#root.display(path))))) {
        this.#notice('keptBeside', path)
        return await this.#install(withSuffix(path, '.new'), staged)
      }
      backup = await this.#backup(path)
    } else if (current !== undefined && this.#root.display(path).startsWith(`${FROM_OTHERS}/`))
      this.#notice('replacedUndeclared', path)
    const isOutput =
      current === undefined ||
      (backup === undefined && (list.paths.get(path)?.isTruncated === true || this.#wasOutput(path)))
    if (origin === 'own' && current?.isFile() === true) this.#inherit(path, current, staged)
    const isUntrusted = origin === 'untrusted' || undefined
    this.operations.push({
      op: 'install',
      path,
      from: staged,
      expected: stampOf(current),
      backup: this.#hidden(backup),
      isUntrusted
    })
    this.effects.push({ path, kind: isOutput ? 'created' : 'replaced', backup })
    this.claimed.add(path)
    this.results.push(path)
    this.files++
    writers.set(path, seq)
  }

  #holderOf(path: string): number | undefined {
    const current = this.#current(path)
    return current && lockHolder(path, current)
  }

  /** The holder would go on with the old inode, and all that it writes afterwards would be lost. */
  #refuseIfLocked(path: string): void {
    const pid = this.#holderOf(path)
    if (pid === undefined) return
    const holder = pid > 0 ? `process ${pid}` : 'another process'
    throw new NightshiftError('NS_E_DATA_LOCKED', `${this.#root.display(path)} is in use by ${holder}`, {
      remedy: 'use --in-place, where commands share its locks'
    })
  }

  /** Gives a staged file the group of the one that it replaces, and reports what it cannot take over. */
  #inherit(path: string, { gid, nlink }: fs.Stats, staged: string): void {
    if (nlink > 1) this.#notice('links', path)
    const own = fs.lstatSync(osPath(staged))
    if (!own.isFile() || own.gid === gid) return
    try {
      fs.chownSync(osPath(staged), own.uid, gid)
    } catch {
      this.#notice('group', path)
    }
  }

  /** Updates attributes only. The file keeps its status as a result or a user's file. */
  #touch(path: string, { mode, modifiedMs }: Attributes): void {
    const { writers } = this.#context
    const current = this.#current(path)
    if (current !== undefined && this.#isResult(path, current)) this.results.push(path)
    this.operations.push({ op: 'attributes', path, mode, modifiedMs })
    this.effects.push({ path, kind: this.#wasOutput(path) ? 'created' : 'touched' })
    this.claimed.add(path)
    if (writers.has(path)) return
    writers.set(path, this.author.seq)
    this.files++
  }

  /** @param paths each directory after its entries */
  async #removeAll(paths: readonly string[]): Promise<void> {
    const { writers, isSequential, sync, uses } = this.#context
    const removable = new Set(paths.filter(path => isSequential || !writers.has(path) || uses.get(path) === 'read'))
    const moved = new Set<string>()
    for (const path of paths.toReversed()) {
      await sync(path)
      const current = tryLstat(path)
      if (current === undefined) continue
      if (moved.has(dirname(path))) {
        moved.add(path)
        continue
      }
      const inside = current.isDirectory() ? [...new RootedDir(path).walk()].map(({ hostPath }) => hostPath) : []
      if (![path, ...inside].every(entry => removable.has(entry))) {
        this.#notice('notRemoved', path)
        continue
      }
      for (const entry of [path, ...inside]) this.#refuseIfLocked(entry)
      const backup = await this.#backUpRemoved(path, inside)
      if (backup !== undefined) moved.add(path)
      this.#last.set(path, removal(path, current, this.#hidden(backup)))
      this.effects.push({ path, kind: 'removed', backup })
      this.#removed.add(path)
      this.claimed.add(path)
    }
  }

  async #backUpRemoved(path: string, inside: readonly string[]): Promise<string | undefined> {
    const hasFile = (isWanted: (entry: string, info: fs.Stats) => boolean): boolean =>
      [path, ...inside].some(entry => {
        const info = tryLstat(entry)
        return info?.isDirectory() === false && isWanted(entry, info)
      })
    if (hasFile((entry, info) => this.#needsBackup(entry, info))) return await this.#backup(path)
    const mayBeLost = this.author.hasDiscarded === true && hasFile(() => true)
    return mayBeLost ? await this.#backup(path, 'keptRemoved') : undefined
  }

  /** Moves a pending removal ahead of the write that reuses its path. */
  #removeFirst(path: string): void {
    const top = this.#removedAbove(path)
    if (top === undefined || this.#last.get(top)?.op !== 'remove') return
    for (const [entry, operation] of [...this.#last].reverse())
      if (this.#removedAbove(entry) === top) {
        this.operations.push(operation)
        this.#last.delete(entry)
      }
  }

  /** The highest removed entry at or above a path. */
  #removedAbove(path: string): string | undefined {
    if (this.#removed.size === 0 || path === dirname(path)) return undefined
    return this.#removedAbove(dirname(path)) ?? (this.#removed.has(path) ? path : undefined)
  }

  #current(path: string): fs.Stats | undefined {
    return this.#removedAbove(path) === undefined ? tryLstat(path) : undefined
  }

  #wasOutput(path: string): boolean {
    return this.#context.creators.get(path) === this.author.key
  }

  #isResult(path: string, { mtimeMs }: fs.Stats): boolean {
    return this.#context.placed.isReplaceable(path, mtimeMs, this.author.origin === 'untrusted')
  }

  #needsBackup(path: string, current: fs.Stats): boolean {
    const { list, overwrite } = this.#context
    // A failed command is likely to run again, and needs its input for that.
    if (this.author.hasFailed && this.author.origin === 'own' && list.paths.get(path)?.isTruncated === false)
      return true
    return !overwrite && !this.#isResult(path, current)
  }

  /** Returns the backup's name. A repository gets none in its metadata, where `main.old` would be a branch. */
  async #backup(path: string, notice?: 'unseen' | 'keptEdit' | 'keptRemoved'): Promise<string | undefined> {
    if (this.author.origin === 'own' && notice !== 'unseen' && isInRepositoryMetadata(path)) return undefined
    const isTaken = (name: string): boolean =>
      this.claimed.has(name) || this.#paths.has(name) || tryLstat(this.#hidden(name) ?? name) !== undefined
    const name = (): string => backupName(path, isTaken)
    await this.#context.sync(name())
    const backup = name()
    this.claimed.add(backup)
    this.#notice(notice ?? (this.#context.overwrite ? 'keptForRetry' : 'backedUp'), path)
    return backup
  }

  #hidden(backup: string | undefined): string | undefined {
    return backup && (this.#context.backups?.pathOf(backup) ?? backup)
  }

  /** Stages beside the target, to be on its file system and inherit the directory's group. */
  #stagingPath(path: string): string {
    const staged = this.#context.journal.stagingPath(enclosingDirectory(this.#removedAbove(path) ?? path))
    this.staged.push(staged)
    return staged
  }

  #notice(kind: Parameters<Notices['file']>[0], path: string): void {
    this.#context.notices.file(kind, this.#root.display(path))
  }
}

async function stage(path: string, content: Content, mode: number): Promise<void> {
  const fd = fs.openSync(osPath(path), 'wx', mode | 0o600)
  try {
    if (content.movable !== undefined && tryMove(content.movable, path, fs.fstatSync(fd))) return
    for await (const bytes of content.read()) fs.writeFileSync(fd, bytes)
  } finally {
    fs.closeSync(fd)
  }
}

function tryMove(from: string, to: string, { uid, gid }: fs.Stats): boolean {
  try {
    fs.chownSync(from, uid, gid)
    fs.renameSync(from, osPath(to))
    return true
  } catch {
    // It is on another file system.
    return false
  }
}

function haveSameContent(a: string, b: string): boolean {
  const [first, second] = [fs.lstatSync(osPath(a)), fs.lstatSync(osPath(b))]
  if (first.isSymbolicLink() && second.isSymbolicLink())
    return fs.readlinkSync(osPath(a), 'hex') === fs.readlinkSync(osPath(b), 'hex')
  if (!first.isFile() || !second.isFile() || first.size !== second.size) return false
  let start = 0
  for (const bytes of readRange({ file: a, start, size: first.size })) {
    if (!bytes.equals(Buffer.concat([...readRange({ file: b, start, size: bytes.length })]))) return false
    start += bytes.length
  }
  return true
}

/** `logs/all.txt` of command 3 as `logs/all_3.txt`. */
export function withNumber(path: string, seq: number): string {
  const extension = extname(path)
  return withSuffix(path.slice(0, path.length - extension.length), `_${seq}${extension}`)
}
