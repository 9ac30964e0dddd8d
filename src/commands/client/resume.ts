import { fstatSync } from 'node:fs'
import { dirname, isAbsolute } from 'node:path'
import { ABSENT, type Stamp, stampAt, stampOf, tryLstat, tryRealpath, tryStat } from '../../fs/entries.ts'
import { backupName, type Operation, removal } from '../../fs/operations.ts'
import { projectFilter } from '../../fs/project.ts'
import { isInRepositoryMetadata } from '../../fs/repository.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { withoutAppends } from './appends.ts'
import {
  type Commit,
  type EarlierRun,
  type CommandRecord,
  type Effect,
  isIntact,
  type Journal,
  type Stamps
} from './journal.ts'
import { isUnfinishedJob } from './jobs/job-directory.ts'
import { listed } from './notices.ts'
import { take, type PlannedTask, type TaskList } from './tasks.ts'
import type { FilledCommand, CommandRunOptions } from './types.ts'
import { ChangedVariables } from './variables.ts'

/** Code and configuration. A change to any other file of the project is reported, but reruns nothing. */
const SOURCE = new RegExp(
  String.raw`\.(py[xi]?|ipynb|(ba|z)?sh|r|rmd|jl|[cm]?[jt]s|rb|p[lm]|php|lua|awk|sed|jq|sql|m|[ch](pp)?|cc|f90|go|rs` +
    String.raw`|java|jar|class|so|mk|ya?ml|toml|json|ini|cfg|conf|config|properties|xslt?|j2)$|/makefile$`,
  'i'
)
const LOG = /(log|\.(out|err|old(-\d+)?))$/
const MAX_PROJECT_ENTRIES = 5000

/** The versions of the files that commands may read without naming them. */
export function projectStamps(list: TaskList, seesProject: boolean): Stamps {
  const stamps = list.sharedFiles().map(path => [path, stampAt(path)] as const)
  if (!seesProject) return stamps
  const isOfProject = projectFilter(list.root)
  const tree = list.root.walk(entry => {
    const named = list.paths.get(entry.hostPath)
    if (named !== undefined && (named.type === 'file' || list.isInputDirectory(named))) return false
    return !entry.path.endsWith('node_modules') && isOfProject(entry)
  })
  const ownOutput = [1, 2].map(fd => fstatSync(fd).ino)
  for (const { hostPath } of take(tree, MAX_PROJECT_ENTRIES)) {
    const info = LOG.test(hostPath) ? undefined : tryStat(hostPath)
    if (info?.isFile() !== true || ownOutput.includes(info.ino)) continue
    // Empty JSON is no configuration: `| tee results.json` has just opened it.
    if (info.size > 0 || !hostPath.endsWith('.json')) stamps.push([hostPath, stampOf(info)])
  }
  return stamps
}

/**
 * - `run`: it never ended, or its result is out of date.
 * - `continue`: the same, but a job of an earlier run may still deliver its result.
 * - `replay`: it is committed, but its output was never delivered.
 * - `uncertain`: it was interrupted in place, and may have done its work.
 * - `counted`: an earlier run of the same job has done it, so it only counts in the summary.
 */
export type ResumeVerdict = 'run' | 'continue' | 'replay' | 'uncertain' | 'counted' | 'done'

type Reason = readonly [what: 'changed' | 'appeared' | 'disappeared', path: string]

/** Decides what is left to do, for `--resume` and for a job that continues, from the journal and the files. */
export class Resumption<C extends FilledCommand> {
  readonly #journal: Journal
  readonly #list: TaskList<C>
  readonly #resumes: boolean
  readonly #retriesFailed: boolean
  readonly #shared: ReadonlySet<string>
  /** how many commands had an effect on each path */
  readonly #writers = new Map<string, number>()
  /** outputs and backups */
  readonly #made = new Set<string>()
  /** by legacy key */
  readonly #lostLegacyOutputs = new Map<string, string>()
  readonly #projectChanges = new Map<EarlierRun, readonly string[]>()
  readonly #variables = new Map<EarlierRun, ChangedVariables>()
  readonly #reruns = new Map<Reason[0], string[]>()
  readonly #ignoredChanges = new Set<string>()
  readonly #ignoredInputs: string[] = []

  constructor(journal: Journal, list: TaskList<C>, resume: CommandRunOptions['resume']) {
    this.#journal = journal
    this.#list = list
    this.#resumes = resume !== undefined
    this.#retriesFailed = resume === 'succeeded'
    this.#shared = new Set(list.sharedFiles())
    for (const { effects } of journal.entries.values())
      for (const { path, kind, backup } of effects) {
        this.#writers.set(path, (this.#writers.get(path) ?? 0) + 1)
        if (kind === 'created' || backup !== undefined) this.#made.add(backup ?? path)
      }
    for (const { paths, by } of journal.legacyOutputs) {
      const lost = paths.map(path => list.root.locate(path)).find(path => tryLstat(path) === undefined)
      if (lost !== undefined) for (const key of by) this.#lostLegacyOutputs.set(key, lost)
    }
  }

  /** @throws NS_E_DATA_LOCKED while another process runs the command */
  verdict(task: PlannedTask<C>, legacyKey = ''): ResumeVerdict {
    const entry = this.#journal.entries.get(task.key)
    if (!this.#resumes && entry?.run.isOfJob !== true) return 'run'
    if (entry === undefined) return this.#isOnOwnOutput(task) ? 'done' : this.#legacyVerdict(legacyKey)
    const { ending, run } = entry
    if (run.isActive) throw stillRunning(run)
    const isRetry = run.isOfJob ? !this.#journal.isOfRound(run) : this.#retriesFailed
    if (ending === undefined) {
      if (run.inPlace && !isRetry && this.#hasChangedInput(task, entry)) return 'uncertain'
      return (this.#changedRead(task, entry) ?? this.#changedCode(task, entry)) === undefined ? 'continue' : 'run'
    }
    if (ending.exitCode !== 0 && isRetry) return 'run'
    const reason = run.isOfJob ? this.#whyLost(entry) : this.#whyStale(task, entry)
    if (reason !== undefined) return this.#rerun(reason)
    const isSilent = ending.exitCode === 0 && (ending.stdout?.size ?? 0) + (ending.stderr?.size ?? 0) === 0
    const stored = this.#journal.isOfRound(run) ? this.#journal.job.delivered : undefined
    const isDelivered = stored?.has(task.command.seq) ?? entry.isDelivered === true
    if (isDelivered || isSilent) return run.isOfJob ? 'counted' : 'done'
    return isIntact(ending) || !onlyCreates(entry) ? 'replay' : 'run'
  }

  /** Within a job a command runs again only for a new file that is lost, and only if that repeats no other change. */
  #whyLost(entry: CommandRecord): Reason | undefined {
    const lost = onlyCreates(entry) ? entry.effects.find(({ path }) => this.#isLost(path)) : undefined
    return lost === undefined ? undefined : ['disappeared', lost.path]
  }

  notices(): readonly string[] {
    // A variable is described in words.
    const nameOf = (path: string): string => (isAbsolute(path) ? this.#list.root.display(path) : path)
    const names = (paths: Iterable<string>): string => listed([...paths].map(nameOf))
    const lines = [...this.#reruns].map(
      ([what, paths]) => `running ${counted(paths.length, 'command')} again: ${names(paths)} ${what}`
    )
    if (this.#ignoredChanges.size > 0)
      lines.push(`${names(this.#ignoredChanges)} changed; if finished commands depend on that, run without --resume`)
    if (this.#ignoredInputs.length > 0)
      lines.push(`skipping ${names(this.#ignoredInputs)}: written by an earlier run of this command`)
    return lines
  }

  /**
   * Reverts a command's effects so that it reruns on the original files. Its outputs become backups, and files
   * modified since are left alone.
   */
  undo({ key }: PlannedTask<C>, hidden: (backup: string) => string): readonly Operation[] {
    const entry = this.#undoable(key)
    if (entry === undefined) return []
    const own = entry.effects.filter(
      ({ path }) => this.#writers.get(path) === 1 && this.#isOwnWrite(path, stampAt(path))
    )
    const created = new Set(own.filter(({ kind }) => kind === 'created').map(({ path }) => path))
    const moved = new Set<string>()
    return own.flatMap(({ path, kind, backup }): Operation[] => {
      const info = tryLstat(path)
      if (moved.has(dirname(path))) {
        moved.add(path)
        return []
      }
      if (info?.isDirectory() === true) {
        if (![{ hostPath: path }, ...new RootedDir(path).walk()].every(({ hostPath }) => created.has(hostPath)))
          return []
        moved.add(path)
      }
      if (isRestorable(backup)) return [{ op: 'install', path, from: backup, expected: stampOf(info) }]
      if (kind !== 'created' || info === undefined || isInRepositoryMetadata(path)) return []
      return [removal(path, info, hidden(backupName(path)))]
    })
  }

  /**
   * Takes the appends of these commands out of their files.
   * @returns also the files that keep one of their changes
   */
  undoShared(tasks: readonly PlannedTask<C>[]): { readonly commits: Commit[]; readonly left: string[] } {
    const keysByPath = new Map<string, Set<string>>()
    for (const { key } of tasks)
      for (const { path, kind } of this.#undoable(key)?.effects ?? []) {
        const isShared = (kind === 'created' || kind === 'replaced') && (this.#writers.get(path) ?? 0) > 1
        if (kind === 'appended' || isShared) keysByPath.set(path, (keysByPath.get(path) ?? new Set<string>()).add(key))
      }
    const commits: Commit[] = []
    const left: string[] = []
    for (const [path, keys] of keysByPath) {
      const info = tryStat(path)
      if (info?.isFile() !== true || info.size === 0) continue
      const commit = withoutAppends(this.#journal, path, keys)
      if (commit === undefined) left.push(path)
      else commits.push(commit)
    }
    return { commits, left }
  }

  #undoable(key: string): CommandRecord | undefined {
    const entry = this.#journal.entries.get(key)
    if (entry === undefined || (!this.#resumes && !entry.run.isOfJob)) return undefined
    // Its outputs may be all that is left of what it removed.
    const hasConsumed = entry.effects.some(
      ({ path, kind, backup }) => kind === 'removed' && !isRestorable(backup) && isGone(path)
    )
    return hasConsumed ? undefined : entry
  }

  #rerun([what, path]: Reason): ResumeVerdict {
    const paths = this.#reruns.getOrInsert(what, [])
    paths.push(path)
    return 'run'
  }

  #legacyVerdict(key: string): ResumeVerdict {
    const exitCode = this.#journal.legacyExitCodes.get(key)
    if (exitCode === undefined) return 'continue'
    if (exitCode !== 0 && this.#retriesFailed) return 'run'
    const lost = this.#lostLegacyOutputs.get(key)
    return lost === undefined ? 'done' : this.#rerun(['disappeared', lost])
  }

  /** A pattern such as `*` matches the outputs and backups of the interrupted run too. */
  #isOnOwnOutput({ command: { files } }: PlannedTask<C>): boolean {
    const paths = this.#made.size === 0 ? [] : files.map(({ hostPath }) => this.#list.root.locate(hostPath))
    if (paths.length === 0 || !paths.every(path => this.#made.has(path))) return false
    this.#ignoredInputs.push(paths[0] ?? '')
    return true
  }

  #whyStale(task: PlannedTask<C>, entry: CommandRecord): Reason | undefined {
    const lost = entry.effects.find(({ path, kind }) => kind !== 'removed' && this.#isLost(path))
    if (lost !== undefined) return ['disappeared', lost.path]
    const isConsumed = entry.effects.some(
      ({ path, kind, backup }) =>
        kind === 'removed' && isGone(path) && isGone(backup ?? path) && this.#list.paths.has(path)
    )
    if (isConsumed) return undefined
    const gone = entry.reads.find(
      ([path]) => this.#list.paths.get(path)?.type !== 'file' && isGone(path) && !this.#isOwnWrite(path, ABSENT)
    )?.[0]
    // Without a file that it names the command could only fail, and its result would be lost.
    if (gone !== undefined) return this.#list.paths.has(gone) ? undefined : ['disappeared', gone]
    return this.#changedRead(task, entry) ?? this.#changedCode(task, entry)
  }

  /** New files are not flushed, so a power loss may leave them empty. */
  #isLost(path: string): boolean {
    const [now, written = ABSENT] = [stampAt(path), this.#journal.written.get(path)]
    return written !== ABSENT && (now === ABSENT || (now.startsWith('0:') && !written.startsWith('0:')))
  }

  #hasChangedInput({ named }: PlannedTask<C>, { reads }: CommandRecord): boolean {
    const before = new Map(reads)
    return named.some(
      ({ path, stamp, users, isTruncated }) => users === 1 && !isTruncated && (before.get(path) ?? stamp) !== stamp
    )
  }

  #changedRead(task: PlannedTask<C>, { reads, effects }: CommandRecord): Reason | undefined {
    const before = new Map(reads)
    const edited = new Set(effects.map(({ path }) => path))
    for (const [path, stamp] of this.#list.reads(task)) {
      if (this.#isOwnWrite(path, stamp)) continue
      const named = this.#list.paths.get(path)
      if (named?.isAppendedTo === true || named?.isTruncated === true) continue
      if (before.has(path)) {
        if (before.get(path) !== stamp || edited.has(path)) return ['changed', path]
      } else if (!this.#writers.has(path) && !this.#made.has(path)) return ['appeared', path]
    }
    return undefined
  }

  #changedCode(task: PlannedTask<C>, entry: CommandRecord): Reason | undefined {
    return this.#changedSource(entry) ?? this.#changedVariable(task, entry)
  }

  #changedVariable(task: PlannedTask<C>, entry: CommandRecord): Reason | undefined {
    const recorded = entry.run.variables
    if (recorded === undefined) return undefined
    const variables = this.#variables.getOrInsertComputed(entry.run, () => new ChangedVariables(this.#list, recorded))
    const changed = variables.usedBy(task)
    if (changed === undefined) return undefined
    const canTakeOut = ({ path, kind }: Effect): boolean => kind === 'appended' && this.#journal.appended.has(path)
    if (isRepeatable({ ...entry, effects: entry.effects.filter(effect => !canTakeOut(effect)) }))
      return ['changed', changed]
    this.#ignoredChanges.add(changed)
    return undefined
  }

  #changedSource(entry: CommandRecord): Reason | undefined {
    const changed = this.#changesSince(entry.run)
    if (changed[0] === undefined) return undefined
    if (this.#shared.has(changed[0])) return ['changed', changed[0]]
    // That the command reads this source is a guess, which must not apply an edit twice.
    if (isRepeatable(entry)) return ['changed', changed[0]]
    this.#ignoredChanges.add(changed[0])
    return undefined
  }

  /** The changed sources, those that commands certainly use first. */
  #changesSince(run: EarlierRun): readonly string[] {
    const known = this.#projectChanges.get(run)
    if (known !== undefined) return known
    const sources: string[] = []
    for (const [path, before] of run.project) {
      const now = stampAt(path)
      if (now === before || this.#writers.has(path)) continue
      const named = this.#list.paths.get(path)
      const isProgram = !/\.[^/]*$/.test(path) && ((tryStat(path)?.mode ?? 0) & 0o100) !== 0
      if (this.#shared.has(path)) {
        if (named?.isAppendedTo !== true) sources.push(path)
      } else if (named !== undefined) continue
      else if (SOURCE.test(path) || isProgram) sources.push(path)
      else if (now !== ABSENT) this.#ignoredChanges.add(path)
    }
    this.#projectChanges.set(run, sources)
    return sources
  }

  #isOwnWrite(path: string, stamp: Stamp): boolean {
    const { written } = this.#journal
    return (written.get(path) ?? written.get(tryRealpath(path) ?? path)) === stamp
  }
}

/** Whether running a command again would apply none of its edits twice. */
function isRepeatable({ reads, effects }: CommandRecord): boolean {
  const inputs = new Set(reads.map(([path]) => path))
  return effects.every(
    ({ path, kind, backup }) =>
      kind !== 'appended' && (kind === 'created' || kind === 'touched' || backup !== undefined || !inputs.has(path))
  )
}

function isRestorable(backup: string | undefined): backup is string {
  return backup !== undefined && !isGone(backup)
}

function onlyCreates({ effects, hasDeferred }: CommandRecord): boolean {
  return hasDeferred !== true && effects.every(({ kind }) => kind === 'created' || kind === 'touched')
}

function stillRunning({ pid, job }: EarlierRun): NightshiftError {
  if (job === undefined || !isUnfinishedJob(job))
    return new NightshiftError('NS_E_DATA_LOCKED', `process ${pid} is still running these commands`, {
      remedy: 'wait for it or end it, then resume'
    })
  return new NightshiftError('NS_E_DATA_LOCKED', `the detached job ${job} has not finished these commands`, {
    remedy: `follow it with "nightshift job attach ${job}", or end it with "nightshift job abort ${job}"`
  })
}

function isGone(path: string): boolean {
  return tryLstat(path) === undefined
}
