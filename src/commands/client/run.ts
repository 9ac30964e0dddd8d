import type { JobClient } from '../../sdk/client/jobs-api.ts'
import { backupRemovals } from '../../fs/operations.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { CommandJob } from './command-job.ts'
import { Committer } from './committer.ts'
import { HiddenBackups, releaseAbandonedBackups } from './hidden-backups.ts'
import type { ChunkJobs } from './isolated/chunk-jobs.ts'
import { Journal, type Stamps } from './journal.ts'
import { type CommandNotice, Notices } from './notices.ts'
import { PlacedFiles } from './placed-files.ts'
import { projectStamps, Resumption, type ResumeVerdict } from './resume.ts'
import { checkSentFiles, allowsUntrustedWorkers } from './exposure-checks.ts'
import { replayed, CommandSession } from './session.ts'
import { type PlannedTask, TaskList } from './tasks.ts'
import {
  type CommandEvents,
  type CommandMode,
  type CommandRequest,
  type CommandRunOptions,
  type CommandSummary,
  type FilledCommand,
  hasCheckpoints
} from './types.ts'
import { withHalt } from './halt.ts'
import { VariableRecorder } from './variables.ts'
import { writableDirectories } from './view.ts'

/**
 * How commands with these options run on a coordinator.
 * @param client undefined for a cluster that the caller is about to start on this machine
 * @throws NS_E_USAGE where `inPlace` is not possible
 */
export async function commandMode(
  client: JobClient | undefined,
  options: Pick<CommandRunOptions, 'image' | 'assets' | 'trust' | 'inPlace' | 'isolated'>
): Promise<CommandMode> {
  const { image, assets, trust = 'private', inPlace, isolated } = options
  const wantsView = isolated !== true && (image ?? assets) === undefined && trust === 'private'
  if (wantsView && (client === undefined || (await takesCommandJobs(client))))
    return inPlace === true ? 'in-place' : 'transaction'
  if (inPlace !== true) return 'isolated'
  throw new NightshiftError('NS_E_USAGE', '--in-place needs your own machines, and a coordinator on this one', {
    remedy: 'leave out --image, --asset, --trust and --isolated, and run "nightshift up"; or leave out --in-place'
  })
}

async function takesCommandJobs(client: JobClient): Promise<boolean> {
  if (client.isElsewhere) return false
  try {
    await client.get('/v1/computing/commands/capacity')
    return true
  } catch (error) {
    // The route is closed to API keys.
    if (asNightshiftError(error).code === 'NS_E_FORBIDDEN') return false
    throw error
  }
}

/** Decides which commands have to run. It needs no coordinator. */
export async function planCommands<C extends FilledCommand>(
  request: CommandRequest<C>,
  mode: CommandMode
): Promise<CommandPlan<C>> {
  const { cwd, template, image = '' } = request
  if (mode === 'in-place' && hasCheckpoints(request))
    throw new NightshiftError('NS_E_USAGE', '--checkpoint does not apply to --in-place', {
      remedy: 'leave it out: in place, the files of an interrupted command stay where they are'
    })
  if (mode === 'isolated' && request.timeoutFactor !== undefined)
    throw new NightshiftError(
      'NS_E_USAGE',
      '--timeout in percent needs your own machines, and a coordinator on this one',
      { remedy: 'give it a time, like 90 or 5m' }
    )
  await checkSentFiles(request, allowsUntrustedWorkers(request))
  const journal = await Journal.open(cwd, [{ words: template.words, mark: template.mark }, image], request.job)
  releaseAbandonedBackups(journal, cwd)
  const { job } = journal
  const hasBegun = job.round > 1 || (job.delivered?.size ?? 0) > 0
  if (hasBegun && !journal.isContinued)
    throw new NightshiftError('NS_E_JOB_STATE', `it is no longer known which commands of job ${job.id} are done`, {
      remedy: 'its record expired, or a later call of the same command replaced it: run "map" on the inputs left'
    })
  const plan = new CommandPlan(request, mode, journal)
  if (plan.total === 0 && journal.deferred.size > 0) await plan.settle()
  return plan
}

const NOTES_PER_WRITE = 1000
const ISOLATED_NOTICE = 'commands are isolated: they get only the files that they name, --basefile and --env'

/** Loaded lazily, because it imports the image builder. */
const openChunkJobs: (typeof ChunkJobs)['open'] = async (...args) =>
  await (await import('./isolated/chunk-jobs.ts')).ChunkJobs.open(...args)

export class CommandPlan<C extends FilledCommand = FilledCommand> {
  /** the commands that `run` will report, in input order */
  readonly pending: readonly C[]
  /** the commands of the job: the pending ones, and those that its earlier runs have ended */
  total: number
  /** `CommandRequest.more` has not been read to its end */
  isInputOpen: boolean
  /** commands that an earlier job has done */
  readonly skipped: number
  /** why commands run again */
  notices: readonly string[]
  readonly #request: CommandRequest<C>
  readonly #mode: CommandMode
  readonly #journal: Journal
  readonly #list: TaskList<C>
  readonly #resumption: Resumption<C> | undefined
  readonly #legacyKeys: readonly string[]
  readonly #verdicts: readonly ResumeVerdict[]
  /** undefined where commands do not get the environment, or are not resumed from the journal */
  readonly #variables: VariableRecorder | undefined
  #hasEnded = false
  #inputError: unknown

  constructor(request: CommandRequest<C>, mode: CommandMode, journal: Journal) {
    this.#request = request
    this.isInputOpen = request.more !== undefined
    this.#mode = mode
    this.#journal = journal
    this.#list = new TaskList(request)
    if (mode !== 'isolated' && request.isChained !== true) this.#variables = new VariableRecorder(this.#list, journal)
    const isFresh = request.resume === undefined && !journal.isContinued
    this.#resumption = isFresh ? undefined : new Resumption(journal, this.#list, request.resume)
    this.#legacyKeys = journal.legacyExitCodes.size + journal.unfinishedJobs.size === 0 ? [] : this.#list.legacyKeys()
    this.#verdicts = this.#list.tasks.map((task, i) => this.#resumption?.verdict(task, this.#legacyKeys[i]) ?? 'run')
    this.pending = request.commands.filter((_, i) => this.#verdicts[i] !== 'done' && this.#verdicts[i] !== 'counted')
    this.skipped = this.#tasks('done').length
    this.total = request.commands.length - this.skipped
    this.notices = this.#resumption?.notices() ?? []
  }

  /** Runs the pending commands and commits what they change. Call it once. */
  async run(client: JobClient, events: CommandEvents<C> = {}): Promise<CommandSummary<C>> {
    if (client.isElsewhere && !allowsUntrustedWorkers(this.#request)) await checkSentFiles(this.#request, true)
    const committer = await this.#newCommitter()
    const session = new CommandSession(
      this.#tasks('run', 'continue', 'replay', 'uncertain'),
      committer,
      withHalt(events, this.#request.halt, this.total),
      this.#request.isChained
    )
    let summary: CommandSummary<C> | undefined
    try {
      try {
        await this.#start(session)
        await this.#execute(client, session)
      } catch (error) {
        if (!session.signal.aborted) session.stop(error)
      }
      this.#hasEnded = true
      summary = await session.finish()
      if (this.#inputError !== undefined) throw this.#inputError
      return summary
    } finally {
      committer.context.backups?.release()
      await this.#journal.close(summary !== undefined)
    }
  }

  /** Instead of `run`: applies the deferred writes that a killed run has left. */
  async settle(): Promise<void> {
    const committer = await this.#newCommitter()
    this.#journal.begin(false)
    this.#reopenCommitLog(committer)
    try {
      await committer.settle()
      committer.log.close(true)
    } finally {
      committer.log.close(false)
      committer.context.backups?.release()
      await this.#journal.close(false)
    }
    this.notices = [...this.notices, ...committer.context.notices.all()]
  }

  #tasks(...verdicts: readonly ResumeVerdict[]): readonly PlannedTask<C>[] {
    return this.#list.tasks.filter((_, i) => verdicts.includes(this.#verdicts[i] ?? 'run'))
  }

  async #newCommitter(): Promise<Committer> {
    const [journal, list] = [this.#journal, this.#list]
    // The results of finished commands conflict with new ones, as if all were of one run.
    const writers = new Map<string, number>()
    for (const { key, command } of this.#tasks('done', 'counted', 'replay'))
      for (const { path, kind } of journal.entries.get(key)?.effects ?? [])
        if (kind === 'created' || kind === 'replaced') writers.set(path, command.seq)
    const done = new Set(this.#legacyKeys.filter((_, i) => this.#verdicts[i] === 'done'))
    for (const { paths, by } of journal.legacyOutputs)
      if (by.every(key => done.has(key))) for (const path of paths) writers.set(list.root.locate(path), 0)
    const creators = new Map<string, string>()
    for (const [key, { effects }] of journal.entries)
      for (const { path, kind } of effects) if (kind === 'created') creators.set(path, key)
    const { cwd, overwrite = false, jobs, write = [] } = this.#request
    const placed = await PlacedFiles.open(cwd)
    const isSequential = jobs === 1 && this.#mode !== 'isolated'
    const store = (notice: CommandNotice): void => journal.add([{ type: 'notice', notice }])
    const notices = new Notices(journal.notices, journal.job.isDetached === true ? store : undefined)
    const isInPlace = this.#mode === 'in-place'
    const writable = (): readonly string[] => writableDirectories(list, write)
    const backups = this.#mode === 'transaction' ? new HiddenBackups(journal, list.root.path, writable) : undefined
    return new Committer({
      isInPlace,
      list,
      journal,
      placed,
      backups,
      notices,
      overwrite,
      isSequential,
      writers,
      creators
    })
  }

  /** Continues the list of the job's files. An earlier run may have been killed between a commit and its line there. */
  #reopenCommitLog(committer: Committer): void {
    const { entries, written, runsOfJob } = this.#journal
    const earlier = this.#tasks('counted', 'replay').flatMap(({ key, command: { seq } }) => {
      const entry = entries.get(key)
      return entry?.run.isOfJob === true ? { key, seq, ending: entry.ending, effects: entry.effects } : []
    })
    committer.filesWritten += committer.log.repeat(earlier, written)
    const path = runsOfJob.findLast(({ submitted }) => submitted !== undefined)?.submitted?.commitLog
    if (path !== undefined) committer.log.open(path)
  }

  /** Clears away what earlier runs left, and records what the commands are about to read. */
  async #start(session: CommandSession<C>): Promise<void> {
    const [journal, list] = [this.#journal, this.#list]
    const inPlace = this.#mode === 'in-place'
    journal.begin(inPlace)
    if (this.#resumption === undefined && !journal.isShared) {
      // What an interrupted call had yet to write is set aside, except for the commands that now run again.
      const settles = session.committer.dropDeferred(new Set(list.tasks.map(({ key }) => key)))
      if (settles.length > 0) journal.commit([{ keys: [], operations: [], effects: [], settles }])
      await session.committer.setDeferredAside()
      session.context.writers.clear()
      await journal.clear()
      journal.begin(inPlace)
    }
    if (!inPlace) this.#undo(session)
    this.#reopenCommitLog(session.committer)
    const tracksProject = this.#mode !== 'isolated' && this.#request.isChained !== true
    journal.add([{ type: 'project', stamps: projectStamps(list, tracksProject) }])
    this.#recordStarts(this.#tasks('run', 'continue'))
    journal.written.clear()
    for (const task of this.#tasks('counted')) {
      const ending = journal.entries.get(task.key)?.ending
      if (ending !== undefined) await session.count(task, ending)
    }
    for (const task of this.#tasks('replay', 'uncertain')) {
      const ending = journal.entries.get(task.key)?.ending
      if (ending !== undefined) session.end(task, replayed(ending))
      else session.lose(task, 'it was interrupted in place, and its input has changed: check that before a rerun')
    }
  }

  #recordStarts(tasks: readonly PlannedTask<C>[]): void {
    this.#variables?.record(tasks)
    const readsOf = (task: PlannedTask<C>): Stamps => (this.#request.isChained === true ? [] : this.#list.reads(task))
    for (let first = 0; first < tasks.length; first += NOTES_PER_WRITE) {
      const page = tasks.slice(first, first + NOTES_PER_WRITE)
      this.#journal.add(page.map(task => ({ type: 'started', key: task.key, reads: readsOf(task) })))
    }
    // In place, these notes are all that tells a later run that a command may have done its work.
    if (this.#mode === 'in-place' || this.#journal.job.isDetached === true) this.#journal.sync()
    for (const { key } of tasks) this.#journal.entries.delete(key)
  }

  /** Passes on the commands that arrive during the run. After an error in the input, the earlier ones still finish. */
  async #takeMore(session: CommandSession<C>, job: CommandJob<C>): Promise<void> {
    if (this.#request.more === undefined) return
    try {
      for await (const commands of this.#request.more) {
        if (this.#hasEnded) return
        const tasks = this.#list.add(commands)
        this.#recordStarts(tasks)
        this.total += tasks.length
        session.add(tasks)
        job.add(tasks)
      }
      if (!this.#hasEnded) this.isInputOpen = false
    } catch (error) {
      this.#inputError = error
    }
    if (!this.#hasEnded) job.endInput()
  }

  #undo(session: CommandSession<C>): void {
    const resumption = this.#resumption
    if (resumption === undefined) return
    const tasks = this.#tasks('run')
    const settles = session.committer.dropDeferred(new Set(tasks.map(({ key }) => key)))
    const { backups } = session.context
    const undos = tasks.map(task => ({
      key: task.key,
      operations: resumption.undo(task, path => backups?.pathOf(path) ?? path)
    }))
    const commits = undos.flatMap(({ operations }) =>
      operations.length === 0 ? [] : { keys: [], operations, effects: [] }
    )
    const shared = resumption.undoShared(tasks)
    for (const path of shared.left) session.context.notices.file('notUndone', this.#list.root.display(path))
    const all = [...commits, ...shared.commits]
    this.#journal.commit([...all, { keys: [], operations: [], effects: [], settles }])
    for (const { key, operations } of undos) session.cleanups.set(key, operations.flatMap(backupRemovals))
    for (const task of tasks) this.#list.refresh(task)
    for (const { effects } of this.#journal.entries.values())
      for (const { backup } of effects) if (backup !== undefined && !this.#list.paths.has(backup)) backups?.hide(backup)
  }

  async #execute(client: JobClient, session: CommandSession<C>): Promise<void> {
    const tasks = this.#tasks('run', 'continue')
    const isIsolated = this.#mode === 'isolated'
    // Even with nothing left, the coordinator's record of a continued job waits to be closed.
    if (tasks.length === 0 && (isIsolated || !this.#journal.isContinued)) return
    const { image, trust, isolated } = this.#request
    if (
      isIsolated &&
      isolated !== true &&
      image === undefined &&
      !allowsUntrustedWorkers(this.#request) &&
      !client.isElsewhere
    )
      session.events.onNotice?.(`${trust === 'local' ? 'with --trust local' : 'with an API key'} ${ISOLATED_NOTICE}`)
    const adoptsAll = this.#request.resume !== undefined && !this.#journal.isShared
    const earlier = [...this.#journal.unfinishedJobs.values()].filter(
      ({ owner }) => adoptsAll || owner === this.#journal.job.id
    )
    if (isIsolated || earlier.length > 0) {
      const jobs = await openChunkJobs(client, this.#request, session)
      const byKey = new Map<string, PlannedTask<C>>()
      for (const [i, task] of this.#list.tasks.entries())
        if (this.#verdicts[i] === 'continue') byKey.set(task.key, task).set(this.#legacyKeys[i] ?? task.key, task)
      await jobs.run(isIsolated ? tasks : [], earlier, byKey)
    }
    if (isIsolated) return
    const job = new CommandJob(client, this.#request, session, tasks, this.total)
    void this.#takeMore(session, job)
    await job.run().catch((error: unknown) => {
      const { code, message, remedy } = asNightshiftError(error)
      if (code !== 'NS_E_PLATFORM' || this.#request.isChained === true) throw error
      throw new NightshiftError(code, message, { remedy: `${remedy}; or add --isolated, where ${ISOLATED_NOTICE}` })
    })
  }
}
