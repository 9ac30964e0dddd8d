import { randomBytes } from 'node:crypto'
import { closeSync, openSync, readdirSync, writeSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { syncPathsNow } from '../../fs/sync.ts'
import { isAlive, processMark } from '../../runtime/processes.ts'
import { type Stamp, stampAt, tryStat } from '../../fs/entries.ts'
import { osPath } from '../../util/os-string.ts'
import { applyOperation, type FileRange, type Operation } from '../../fs/operations.ts'
import type { FileIdentity } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { newJobId } from '../../model/ids.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { isUnfinishedJob } from './jobs/job-directory.ts'
import { JsonLinesLog } from './json-lines-log.ts'
import type { CommandNotice } from './notices.ts'
import type { CommandOutcome, CommandOutput, JobRun } from './types.ts'

export type Stamps = readonly (readonly [path: string, stamp: Stamp])[]

/** An outcome as it is stored. Empty output is left out. */
export interface StoredCommandOutcome extends Omit<CommandOutcome, 'command' | 'stdout' | 'stderr'> {
  readonly stdout?: FileRange | undefined
  readonly stderr?: FileRange | undefined
}

/** What a commit did to one path. `touched`: it exists, and there is nothing to undo. */
export interface Effect {
  readonly path: string
  readonly kind: 'created' | 'replaced' | 'removed' | 'appended' | 'touched'
  readonly backup?: string | undefined
}

/** A write to a file that several commands may share. It waits in the spool until the run ends. */
export interface DeferredWrite extends FileIdentity {
  readonly id: string
  readonly key: string
  readonly seq: number
  readonly kind: 'file' | 'append'
  readonly path: string
  readonly content: FileRange
  readonly mode?: number | undefined
  readonly modifiedMs?: number | undefined
  /**
   * Writes are applied by rank, and then in input order. The rank is 0, unless the command has seen the changes of
   * others and so must come after them in every file.
   */
  readonly rank?: number | undefined
  /** for a whole file: the version that it was meant to replace */
  readonly expected?: Stamp | undefined
}

/** The bytes that one command has appended to a file. */
export interface AppendedRange {
  readonly key: string
  readonly start: number
  readonly size: number
  readonly hash: string
}

/** An atomic step. Once it is in the journal, its operations are applied: by this process, or else by the next. */
export interface Commit {
  readonly operations: readonly Operation[]
  /** the commands whose effects these are */
  readonly keys: readonly string[]
  readonly effects: readonly Effect[]
  readonly ending?: StoredCommandOutcome
  readonly deferred?: readonly DeferredWrite[] | undefined
  /** ids of the deferred writes that it carries out */
  readonly settles?: readonly string[]
  /** in ascending order; with `isAll` they replace the file's earlier ranges */
  readonly appended?: { readonly path: string; readonly ranges: readonly AppendedRange[]; readonly isAll?: boolean }
}

/** A job in isolated mode, which keeps running without its client. */
export interface RecordedJob {
  readonly job: string
  /** on a line of its own, it ends the output of each attempt */
  readonly token: string
  /** untrusted workers may run it */
  readonly byOthers?: true
  /** keys of the commands in each chunk */
  readonly chunks: readonly (readonly string[])[]
  /** the id of the `JobRun` that submitted it */
  readonly owner?: string | undefined
}

type RunNote =
  | ({ readonly type: 'opened'; readonly process: string } & Pick<EarlierRun, 'pid' | 'inPlace' | 'job' | 'round'>)
  | { readonly type: 'submitted'; readonly commitLog?: string | undefined }
  | { readonly type: 'notice'; readonly notice: CommandNotice }
  | { readonly type: 'project' | 'variables'; readonly stamps: Stamps }
  | { readonly type: 'started'; readonly key: string; readonly reads: Stamps }
  | { readonly type: 'staging' | 'backups'; readonly directory: string }
  | ({ readonly type: 'commit' } & Commit)
  | { readonly type: 'applied'; readonly stamps: Stamps }
  | { readonly type: 'failed'; readonly keys: readonly string[]; readonly problem: string }
  /** these deferred writes could not be applied, and wait for the next run */
  | { readonly type: 'postponed'; readonly ids: readonly string[]; readonly problem: string }
  | { readonly type: 'delivered'; readonly key: string }
  | { readonly type: 'closed' }

type JobNote = RecordedJob | { readonly over: string }

/** Written by releases up to data format 2. */
type LegacyNote =
  | { readonly command: string; readonly exitCode: number }
  | { readonly paths: readonly string[]; readonly by: readonly string[] }

type Note = (RunNote & { readonly run: string }) | JobNote | LegacyNote

export interface EarlierRun {
  /** its process runs, or it belongs to a detached job that will be continued */
  isActive: boolean
  readonly pid: number
  readonly inPlace: boolean
  /** see `JobRun`; absent in the runs of earlier releases */
  readonly job?: string | undefined
  readonly round?: number | undefined
  /** it is an earlier run of the journal's job, or for a retry any run since the first of those */
  readonly isOfJob: boolean
  /** set once a coordinator has accepted its commands */
  submitted?: { readonly commitLog?: string | undefined }
  project: Stamps
  /** the exported variables that its commands use; absent if it did not record them */
  variables?: Map<string, Stamp>
  unapplied: Commit[]
  staging: string[]
}

/** The last time a command was started. */
export interface CommandRecord {
  readonly run: EarlierRun
  readonly reads: Stamps
  effects: readonly Effect[]
  ending?: StoredCommandOutcome
  isDelivered?: boolean
  /** it appended, or wrote a file that several commands share */
  hasDeferred?: boolean
}

export const NO_RESULT = 255

/** Whether the spool still has all that a command printed. */
export function isIntact({ stdout, stderr }: StoredCommandOutcome): boolean {
  return [stdout, stderr].every(
    range => range === undefined || (tryStat(range.file)?.size ?? 0) >= range.start + range.size
  )
}

/** The redo log and resume record of one command template in one directory. Its maps describe earlier runs. */
export class Journal {
  readonly entries = new Map<string, CommandRecord>()
  /** how commits left each path */
  readonly written = new Map<string, Stamp>()
  readonly deferred = new Map<string, DeferredWrite>()
  /** by path, in ascending order */
  readonly appended = new Map<string, AppendedRange[]>()
  /** where this run and earlier ones have hidden backups */
  readonly backupRoots = new Set<string>()
  readonly unfinishedJobs = new Map<string, RecordedJob>()
  readonly legacyExitCodes = new Map<string, number>()
  readonly legacyOutputs: Extract<LegacyNote, { paths: unknown }>[] = []
  /** those of the job's current round */
  readonly notices: CommandNotice[] = []
  readonly job: JobRun
  readonly #runs = new Map<string, EarlierRun>()
  /** the deferred writes of commits that may yet be postponed */
  readonly #settling = new Map<string, DeferredWrite>()
  readonly #notes: JsonLinesLog<Note>
  readonly #run = randomBytes(6).toString('hex')
  readonly #staging = new Set<string>()
  #spool: { readonly file: string; readonly fd: number; size: number } | undefined
  #ids = 0
  #syncedSpoolBytes = 0
  #hasSynced = false

  private constructor(notes: JsonLinesLog<Note>, job: JobRun) {
    this.#notes = notes
    this.job = job
  }

  /** Reads the journal, and completes the commits of runs that were killed. */
  static async open(cwd: string, identity: unknown, job: JobRun = newJobRun()): Promise<Journal> {
    const journal = new Journal(await JsonLinesLog.open<Note>('command', cwd, identity), job)
    for await (const note of journal.#notes.read()) journal.#load(note)
    for (const [id, run] of journal.#runs) if (!run.isActive) await journal.#recover(id, run)
    return journal
  }

  #load(note: Note): void {
    if ('type' in note) this.#loadRunNote(note.run, note)
    else if ('job' in note) this.unfinishedJobs.set(note.job, note)
    else if ('over' in note) this.unfinishedJobs.delete(note.over)
    else if ('paths' in note) this.legacyOutputs.push(note)
    else this.legacyExitCodes.set(note.command, note.exitCode)
  }

  #loadRunNote(id: string, note: RunNote): void {
    if (note.type === 'opened') {
      const { pid, inPlace, job, round } = note
      const isOwn = job === this.job.id
      const isActive = !isOwn && (isAlive(note.process) || (job !== undefined && isUnfinishedJob(job)))
      const isOfJob = isOwn || (this.job.round > 1 && this.isContinued)
      this.#runs.set(id, { isActive, pid, inPlace, job, round, isOfJob, project: [], unapplied: [], staging: [] })
    }
    const run = this.#runs.get(id)
    if (run === undefined) return
    const keys = 'keys' in note ? note.keys : 'key' in note ? [note.key] : []
    const entries = keys.flatMap(key => (this.#isShadowed(key, run) ? [] : (this.entries.get(key) ?? [])))
    switch (note.type) {
      case 'project':
        run.project = note.stamps
        break
      case 'variables':
        run.variables = new Map([...(run.variables ?? []), ...note.stamps])
        break
      case 'started':
        if (!this.#isShadowed(note.key, run)) this.entries.set(note.key, { run, reads: note.reads, effects: [] })
        break
      case 'submitted':
        run.submitted = note
        break
      case 'notice':
        if (this.isOfRound(run)) this.notices.push(note.notice)
        break
      case 'staging':
        run.staging.push(note.directory)
        break
      case 'backups':
        this.backupRoots.add(note.directory)
        break
      case 'commit':
        run.unapplied.push(note)
        for (const entry of entries) {
          entry.effects = entry.effects.concat(note.effects)
          entry.ending = note.ending ?? entry.ending
          entry.hasDeferred ||= (note.deferred ?? []).length > 0
        }
        for (const write of note.deferred ?? []) this.deferred.set(write.id, write)
        for (const settled of note.settles ?? []) moveEntry(settled, this.deferred, this.#settling)
        if (note.appended !== undefined) this.#loadAppended(note.appended)
        break
      case 'postponed':
        for (const postponed of note.ids) moveEntry(postponed, this.#settling, this.deferred)
        break
      case 'applied':
        run.unapplied = []
        for (const [path, stamp] of note.stamps) this.written.set(path, stamp)
        break
      case 'failed':
        for (const entry of entries) entry.ending &&= { ...entry.ending, exitCode: NO_RESULT, problem: note.problem }
        break
      case 'delivered':
        for (const entry of entries) entry.isDelivered = true
        break
      case 'closed':
        run.isActive = false
    }
  }

  #loadAppended({ path, ranges, isAll }: NonNullable<Commit['appended']>): void {
    const known = (isAll === true ? undefined : this.appended.get(path)) ?? []
    // A range that reaches into the new ones was never written, or the file has been cut since.
    const start = ranges[0]?.start ?? Infinity
    known.length = known.findLastIndex(range => range.start + range.size <= start) + 1
    for (const range of ranges) known.push(range)
    this.appended.set(path, known)
  }

  /** Another call that ran the same command meanwhile does not replace what this round knows of it. */
  #isShadowed(key: string, run: EarlierRun): boolean {
    const known = this.entries.get(key)
    return known !== undefined && this.isOfRound(known.run) && !this.isOfRound(run)
  }

  isOfRound({ job, round }: EarlierRun): boolean {
    return job === this.job.id && round === this.job.round
  }

  /** Whether the job has had a run before. */
  get isContinued(): boolean {
    return this.runsOfJob.length > 0
  }

  /** Oldest first. */
  get runsOfJob(): readonly EarlierRun[] {
    return [...this.#runs.values()].filter(({ job }) => job === this.job.id)
  }

  /** Hands over the deferred writes that this run must apply: those of its job, or all if no other run is active. */
  takeDeferred(): DeferredWrite[] {
    const { isShared } = this
    const isOwn = (id: string): boolean => this.#runs.get(id.slice(0, id.indexOf('-')))?.job === this.job.id
    const taken = [...this.deferred.values()].filter(({ id }) => !isShared || isOwn(id))
    for (const { id } of taken) this.deferred.delete(id)
    return taken
  }

  async #recover(id: string, run: EarlierRun): Promise<void> {
    if (run.unapplied.length > 0) {
      const notes = apply(run.unapplied).map(note => ({ ...note, run: id }))
      this.#notes.add(notes)
      for (const note of notes) this.#load(note)
    }
    await removeStaged(id, run.staging)
  }

  /** Whether another run is using the journal. */
  get isShared(): boolean {
    return this.#runs.values().some(({ isActive }) => isActive)
  }

  begin(inPlace: boolean): void {
    const { id: job, round } = this.job
    const mark = processMark() ?? String(process.pid)
    this.add([{ type: 'opened', pid: process.pid, process: mark, inPlace, job, round }])
  }

  /** Forgets earlier runs. */
  async clear(): Promise<void> {
    this.#notes.replace([])
    this.#staging.clear()
    this.backupRoots.clear()
    this.entries.clear()
    for (const id of this.#runs.keys()) await removeFile(this.#spoolOf(id))
  }

  add(notes: readonly RunNote[]): void {
    this.#notes.add(notes.map(note => ({ run: this.#run, ...note })))
  }

  sync(): void {
    this.#notes.sync()
    this.#hasSynced = true
  }

  noteBackups(directory: string): void {
    if (!this.backupRoots.has(directory)) this.add([{ type: 'backups', directory }])
    this.backupRoots.add(directory)
  }

  noteJob(note: JobNote): void {
    this.#notes.add([note])
  }

  /**
   * Logs the commits, then applies them. If they change files, each step is on disk before the next begins.
   * @param hasOtherEffects their commands must not run again, even if they change no file
   * @returns why operations failed, by the key of the command or the id of the postponed write
   */
  commit(commits: readonly Commit[], hasOtherEffects = false): ReadonlyMap<string, string> {
    const isDurable =
      hasOtherEffects || commits.some(({ operations, deferred = [] }) => operations.length + deferred.length > 0)
    if (isDurable) this.#syncSpool()
    this.add(commits.map(commit => ({ type: 'commit', ...commit })))
    if (isDurable) this.sync()
    const notes = apply(commits)
    this.add(notes)
    const problems = new Map<string, string>()
    for (const note of notes)
      if (note.type === 'failed') for (const key of note.keys) problems.set(key, note.problem)
      else if (note.type === 'postponed') for (const id of note.ids) problems.set(id, note.problem)
    return problems
  }

  #syncSpool(): void {
    const spool = this.#spool
    if (spool === undefined || spool.size === this.#syncedSpoolBytes) return
    syncPathsNow(this.#syncedSpoolBytes === 0 ? [spool.file, dirname(spool.file)] : [spool.file])
    this.#syncedSpoolBytes = spool.size
  }

  newId(): string {
    return `${this.#run}-${this.#ids++}`
  }

  /** A temporary name that the next run cleans up if this one is killed. */
  stagingPath(directory: string): string {
    if (!this.#staging.has(directory)) {
      this.add([{ type: 'staging', directory }])
      if (this.#staging.size < MAX_SYNCED_STAGING_NOTES) this.sync()
    }
    this.#staging.add(directory)
    return join(directory, STAGED_PREFIX + this.newId())
  }

  /** Keeps content on disk until it is delivered or committed. One call at a time. */
  async spool({ read }: Pick<CommandOutput, 'read'>): Promise<FileRange> {
    const file = this.#spool?.file ?? this.#spoolOf(this.#run)
    const spool = (this.#spool ??= { file, fd: openSync(file, 'w', 0o600), size: 0 })
    const start = spool.size
    for await (const bytes of read()) {
      for (let done = 0; done < bytes.length;)
        done += writeSync(spool.fd, bytes, done, bytes.length - done, spool.size + done)
      spool.size += bytes.length
    }
    return { file, start, size: spool.size - start }
  }

  /** @param isSettled every outcome was delivered and every deferred write applied */
  async close(isSettled: boolean): Promise<void> {
    if (this.#spool !== undefined) closeSync(this.#spool.fd)
    this.add([{ type: 'closed' }])
    if (this.#hasSynced) this.sync()
    if (!isSettled) return
    const needed = new Set([...this.deferred.values()].map(({ content }) => content.file))
    for (const { ending, isDelivered } of this.entries.values())
      if (isDelivered !== true) needed.add((ending?.stdout ?? ending?.stderr)?.file ?? '')
    for (const id of [this.#run, ...(this.isShared ? [] : this.#runs.keys())])
      if (!needed.has(this.#spoolOf(id))) await removeFile(this.#spoolOf(id))
  }

  #spoolOf(run: string): string {
    return `${this.#notes.path}.${run}.spool`
  }
}

function newJobRun(): JobRun {
  return { id: newJobId({ bytes: randomBytes }), round: 1 }
}

function moveEntry<T>(key: string, from: Map<string, T>, to: Map<string, T>): void {
  const value = from.get(key)
  if (value !== undefined) to.set(key, value)
  from.delete(key)
}

const STAGED_PREFIX = '.nightshift-'
/** Beyond this many directories, a power cut may leave a temporary file in the latest ones. */
const MAX_SYNCED_STAGING_NOTES = 16

async function removeStaged(run: string, directories: readonly string[]): Promise<void> {
  for (const directory of directories.filter(path => tryStat(path)?.isDirectory() === true))
    for (const name of readdirSync(osPath(directory)))
      if (name.startsWith(`${STAGED_PREFIX}${run}-`)) await removeFile(join(directory, name))
}

/** Returns the notes that record what happened. */
function apply(commits: readonly Commit[]): readonly RunNote[] {
  const failures: RunNote[] = []
  for (const { operations, keys, settles = [] } of commits)
    try {
      for (const operation of operations) applyOperation(operation)
    } catch (error) {
      const problem = `its files could not all be written: ${errorMessage(error)}`
      // A failed append leaves no trace. Running its commands again would repeat their other changes.
      const isAppend = operations[0]?.op === 'append'
      failures.push(isAppend ? { type: 'postponed', ids: settles, problem } : { type: 'failed', keys, problem })
    }
  const applied = commits.flatMap(({ operations }) => operations)
  const backups = applied.flatMap(step => ('backup' in step && step.backup !== undefined ? dirname(step.backup) : []))
  syncPathsNow([...backups, ...applied.map(({ op, path }) => (op === 'attributes' ? path : dirname(path)))])
  const stamps = commits.flatMap(({ effects }) => effects.map(({ path }) => [path, stampAt(path)] as const))
  return [...failures, { type: 'applied', stamps }]
}
