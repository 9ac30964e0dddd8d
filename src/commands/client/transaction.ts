import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { dirname, extname, resolve } from 'node:path'
import { stampOf, tryLstat, tryStat } from '../../fs/entries.ts'
import { lockHolder } from '../../fs/file-locks.ts'
import { osPath } from '../../util/os-string.ts'
import { type Operation, readRange, removal, setAttributes, withSuffix } from '../../fs/operations.ts'
import { isInRepositoryMetadata } from '../../fs/repository.ts'
import { enclosingDirectory, RootedDir } from '../../fs/rooted-dir.ts'
import type { FileIdentity } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import { isHidden } from '../../model/paths.ts'
import { replacementMode } from '../../fs/replace-file.ts'
import { BackupNames } from './backup-names.ts'
import type { Author, Change, ChangeAttributes, CommitContext } from './changes.ts'
import type { DeferredWrite, Effect } from './journal.ts'
import { FROM_OTHERS, type Notices } from './notices.ts'
import { RenameSources } from './rename-sources.ts'
import { haveSameContent, keepOwnership, stage } from './staged-files.ts'
import type { XattrCopy } from './xattrs.ts'

/** Where a staged file's attributes come from. */
interface Lineage extends FileIdentity {
  readonly renamed?: string | undefined
}

type Write = Extract<Change, { kind: 'file' | 'append' }>

/** Turns one command's change set into operations. It stages content under temporary names and changes nothing else. */
export class FileTransaction {
  readonly operations: Operation[] = []
  readonly effects: Effect[] = []
  readonly deferred: DeferredWrite[] = []
  readonly staged: string[] = []
  /** for the committer to apply before the operations */
  readonly xattrCopies: (XattrCopy & { readonly path: string })[] = []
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
  readonly #renames = new RenameSources()
  /** by path: the staged file that will be there */
  readonly #installed = new Map<string, string>()
  readonly #backups: BackupNames
  /** the files that get further names */
  #linked: ReadonlySet<string> = new Set()

  constructor(context: CommitContext, author: Author) {
    this.#context = context
    this.#root = context.list.root
    this.author = author
    this.#backups = new BackupNames(context, author, this.claimed)
  }

  async prepare(changes: readonly Change[]): Promise<void> {
    const written = changes.filter(({ kind }) => kind !== 'remove')
    for (const { path } of written) this.#backups.reserved.add(resolve(this.#root.path, path))
    this.#linked = new Set(written.flatMap(change => (change.kind === 'link' ? this.#root.locate(change.target) : [])))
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
      case 'link': {
        const target = this.#root.locate(change.target)
        await this.#context.sync(target)
        const source = this.#installed.get(target) ?? target
        if (tryLstat(source)?.ino === this.#current(path)?.ino) return
        const staged = this.#stagingPath(path)
        fs.linkSync(osPath(source), osPath(staged))
        return await this.#install(path, staged, 'link')
      }
      case 'fifo': {
        if (this.#current(path)?.isFIFO() === true) return
        const staged = this.#stagingPath(path)
        execFileSync('mkfifo', [staged])
        setAttributes(staged, change)
        return await this.#install(path, staged)
      }
      case 'directory': {
        const isNew = this.#current(path) === undefined
        const source = isNew ? this.#renames.ofDirectory(path, modifiedMs) : undefined
        if (source !== undefined) this.xattrCopies.push({ path: this.#root.display(source), staged: path, source })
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
    const { kind, mode, modifiedMs, isNewInode, xattrs } = change
    // Even a read-only connection rebuilds SQLite's index in its view. The real one is up to date.
    if (path.endsWith('-shm') && this.#holderOf(path) !== undefined) return
    const isLockFile = change.content.size === 0 && this.#current(path)?.size === 0
    if (kind === 'file' && !isLockFile) this.#refuseIfLocked(path)
    // SQLite locks the database, and not its write-ahead log.
    if (path.endsWith('-wal') && !isLockFile) this.#refuseIfLocked(path.slice(0, -'-wal'.length))
    // A shared file stays as it is during the run, so that every command starts from the same version.
    const isShared = origin === 'own' && !isSequential && (list.paths.get(path)?.users ?? 0) > 1
    const staysEmpty = change.content.size + (this.#current(path)?.size ?? 0) === 0
    if (kind === 'file' && origin === 'own' && isNewInode !== true && !staysEmpty) this.#refuseIfLinked(path)
    const waits = isShared && !staysEmpty && isSettling !== true && uses.get(path) !== 'read' && !this.#linked.has(path)
    if (change.kind === 'append' || waits) {
      const content = await journal.spool(change.content)
      const expected = kind === 'file' ? stampOf(this.#current(path)) : undefined
      const attributes = { mode, modifiedMs, isNewInode, xattrs }
      this.deferred.push({ id: journal.newId(), key, seq, kind, path, content, ...attributes, rank, expected })
      return
    }
    const staged = this.#stagingPath(path)
    const plain = mode ?? replacementMode(this.#current(path))
    await stage(staged, change.content, change.isExecutable === true ? plain | ((plain & 0o444) >> 2) : plain)
    setAttributes(staged, change)
    const renamed = this.#renames.ofFile(path, staged)
    if (renamed === undefined || fs.lstatSync(osPath(renamed)).nlink === 1 || !haveSameContent(renamed, staged))
      return await this.#install(path, staged, { isNewInode, xattrs, renamed })
    fs.unlinkSync(osPath(staged))
    fs.linkSync(osPath(renamed), osPath(staged))
    setAttributes(staged, change)
    await this.#install(path, staged, 'link')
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

  /** @param identity `link` if the staged name leads to a file that has its attributes already */
  async #install(path: string, staged: string, identity: Lineage | 'link' = {}): Promise<void> {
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
    const mayBeKept =
      identity !== 'link' && identity.xattrs === undefined && (rival === undefined || origin !== 'untrusted')
    if (current !== undefined && mayBeKept && haveSameContent(path, staged)) {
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
      if (origin !== 'own') {
        this.#notice('conflict', path)
        return await this.#install(withNumber(path, seq), staged)
      }
      const isSuccessor = uses.get(path) === 'read' || isInRepositoryMetadata(path)
      if (!isSuccessor && !(isSequential && overwrite)) this.#notice('overwritten', path)
      if (isUnseen || !(isSuccessor || overwrite)) backup = await this.#backups.ofVersion(path, rival)
    } else if (isUnseen) backup = await this.#backups.of(path, 'unseen')
    else if (current !== undefined && isOvertaken === true) backup = await this.#backups.of(path, 'keptEdit')
    else if (current !== undefined && this.#needsBackup(path, current)) {
      if (!overwrite && (origin === 'untrusted' || (origin === 'isolated' && isHidden(this.#root.display(path))))) {
        this.#notice('keptBeside', path)
        return await this.#install(withSuffix(path, '.new'), staged)
      }
      backup = await this.#backups.of(path)
    } else if (current !== undefined && this.#root.display(path).startsWith(`${FROM_OTHERS}/`))
      this.#notice('replacedUndeclared', path)
    const isOutput =
      current === undefined ||
      (backup === undefined && (list.paths.get(path)?.isTruncated === true || this.#wasOutput(path)))
    if (origin === 'own' && identity !== 'link') this.#inherit(path, staged, identity)
    const isUntrusted = origin === 'untrusted' || undefined
    this.operations.push({
      op: 'install',
      path,
      from: staged,
      expected: stampOf(current),
      backup: this.#backups.hidden(backup),
      isUntrusted
    })
    this.effects.push({ path, kind: isOutput ? 'created' : 'replaced', backup })
    this.claimed.add(path)
    this.#installed.set(path, staged)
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

  /** A commit replaces the file, so its other names would keep the old content. */
  #refuseIfLinked(path: string): void {
    const current = this.#current(path)
    if (current?.isFile() !== true || current.nlink === 1) return
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${this.#root.display(path)} has several hard links`, {
      remedy: 'use --in-place, which keeps them'
    })
  }

  /** Gives a staged file the owner, group, ACL and extended attributes that it would have after a run in the shell. */
  #inherit(path: string, staged: string, { isNewInode, xattrs, renamed }: Lineage): void {
    const source = renamed ?? (this.#current(path)?.isFile() === true ? path : undefined)
    if ((source ?? xattrs) === undefined || !fs.lstatSync(osPath(staged)).isFile()) return
    this.xattrCopies.push({ path: this.#root.display(path), staged, source, xattrs })
    if (source === undefined || keepOwnership(source, staged) || (isNewInode === true && renamed === undefined)) return
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${this.#root.display(source)} belongs to a group of others`, {
      remedy: 'use --in-place, which keeps it'
    })
  }

  /** Updates attributes only. The file keeps its status as a result or a user's file. */
  #touch(path: string, { mode, modifiedMs }: ChangeAttributes): void {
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
      const entries = [path, ...inside].flatMap(entry => {
        const info = tryLstat(entry)
        return info === undefined ? [] : { entry, info }
      })
      for (const { entry, info } of entries) this.#renames.add(entry, info)
      const needsBackup = entries.some(({ entry, info }) => !info.isDirectory() && this.#needsBackup(entry, info))
      const backup = needsBackup ? await this.#backups.of(path) : undefined
      if (backup !== undefined) moved.add(path)
      this.#last.set(path, removal(path, current, this.#backups.hidden(backup)))
      this.effects.push({ path, kind: 'removed', backup })
      this.#removed.add(path)
      this.claimed.add(path)
    }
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

/** `logs/all.txt` of command 3 as `logs/all_3.txt`. */
export function withNumber(path: string, seq: number): string {
  const extension = extname(path)
  return withSuffix(path.slice(0, path.length - extension.length), `_${seq}${extension}`)
}
