import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type CommandFailure, type CommandResult, MISSING_FILE, withOkCodes } from '../../model/command.ts'
import type { LogStream, RunGate, Variables } from '../../model/task.ts'
import { abortable } from '../../util/deadline.ts'
import { isLogFile } from '../shared/log-files.ts'
import { CallerView } from './caller/caller-view.ts'
import { CallerVerdicts, type Move, NEEDS_COPY, NEEDS_LOCALHOST, withIllegalInstructionTrap } from './caller/verdict.ts'
import { ChangeSet } from './change-set.ts'
import type { Checkpointer } from './checkpoints/checkpointer.ts'
import { type CapturedOutput, type CheckpointedFiles, placeFiles, stateSelector } from './checkpoints/state.ts'
import { Observation, type Permits } from './observer/observation.ts'
import { NO_CONTENT, OutputCapture, type ResultContent } from './result-content.ts'
import { hasMetOverlayLimit, ignoredRefusal, sandboxHints, stagingFailure } from './sandbox-effects.ts'
import { SecretUse } from './secret-use.ts'
import { envAssignments, type OpenView, type SlotContext, SlotView } from './slot-view.ts'
import { type Exit, supervise, type Supervision } from './supervise.ts'
import type { FoundFile } from '../shared/tree.ts'
import type { CommandInputs } from './view.ts'

const MAX_LISTED_FILES = 16
const WAITS_FOR_BACKGROUND =
  'a command has exited, and map waits for its background processes; start a daemon before the job, or use --in-place'

export interface CommandAttempt extends Pick<Supervision, 'signal' | 'gate' | 'memory' | 'pool'> {
  readonly argv: readonly string[]
  readonly env: Variables
  readonly inputs: CommandInputs
  readonly stdin: (() => AsyncIterable<Uint8Array>) | undefined
  readonly content: ResultContent
  readonly onOutput: (stream: LogStream, offset: number, bytes: Buffer) => void
  readonly checkpoints?: AttemptCheckpoints | undefined
  readonly permits: Permits
}

export interface AttemptCheckpoints {
  readonly checkpointer: Checkpointer
  readonly patterns: readonly string[]
  /** asks for a planned stop, whereas the attempt's `signal` kills */
  readonly stop: AbortSignal
}

/** Collects an attempt's output, and passes each piece on. */
export function captureOutput(
  { content, onOutput }: CommandAttempt,
  secrets: SecretUse
): { readonly output: CapturedOutput; readonly print: (stream: LogStream, bytes: Buffer) => void } {
  const output = { stdout: new OutputCapture(content), stderr: new OutputCapture(content) }
  const print = (stream: LogStream, bytes: Buffer): void => {
    secrets.inOutput(bytes)
    onOutput(stream, output[stream].size, bytes)
    output[stream].write(bytes)
  }
  return { output, print }
}

interface RestartableRun {
  readonly observation: Observation
  readonly gate: RunGate
  readonly output: CapturedOutput
  readonly start: (gate: RunGate, spentMs: number) => Promise<Exit>
}

export type AttemptOutcome = Omit<CommandResult, 'seq' | 'machine' | 'slot' | 'attempts'>

/** Runs commands one after the other, each as a transaction, in a sandbox that lasts as long as it can. */
export class Slot {
  readonly #context: SlotContext
  readonly #view: SlotView
  readonly #verdicts: CallerVerdicts | undefined
  /** the current command's runs that were given up */
  #restarts: Observation[] = []
  #observation: Observation | undefined

  constructor(context: SlotContext) {
    this.#context = context
    this.#view = new SlotView(context)
    this.#verdicts = context.layout.caller && new CallerVerdicts(context.layout.caller)
  }

  /** See `Observation`. */
  get isPinned(): boolean {
    return this.#observation?.isPinned === true
  }

  /**
   * Resolves with `rerun` if the view or a checkpoint was at fault and the next attempt does without it. Rejects if the
   * attempt is aborted or stopped, or the machine fails.
   */
  async run(attempt: CommandAttempt): Promise<AttemptOutcome | 'rerun'> {
    try {
      this.#observation = undefined
      const watchesFiles = !this.#restarts.some(({ wasInterrupted }) => wasInterrupted)
      const outcome = await this.#run(await this.#view.prepare(attempt.inputs, watchesFiles), attempt)
      this.#restarts = outcome === 'rerun' ? this.#restarts.concat(this.#observation ?? []) : []
      if (outcome === 'rerun' || outcome.failure !== undefined) await this.close()
      return outcome
    } catch (error) {
      this.#restarts = []
      await this.close()
      throw error
    }
  }

  async close(): Promise<void> {
    await this.#view.close()
  }

  async #run(open: OpenView, attempt: CommandAttempt): Promise<AttemptOutcome | 'rerun'> {
    const { view, dir } = open
    const { spec } = this.#context
    const { argv, signal, memory, pool, checkpoints } = attempt
    const secrets = new SecretUse(this.#context.env, attempt.env)
    secrets.inEntries(attempt.inputs.entries)
    if (secrets.failure !== undefined) return voidOutcome({ startedAt: Date.now(), wallMs: 0 }, secrets.failure)
    if (attempt.stdin !== undefined) await writeFile(join(dir, 'stdin'), attempt.stdin())
    const hasHeldLock = this.#restarts.some(({ needsNewView, wasInterrupted }) => needsNewView && !wasInterrupted)
    const observation = (this.#observation = new Observation(open, this.#context.layout, attempt.permits, !hasHeldLock))
    if (!open.isObserved && spec.network !== false) await abortable(observation.connect(), signal)
    for (const path of this.#restarts.flatMap(({ missedDirectories }) => [...missedDirectories])) {
      view.launcher.send(['try_mkdir', view.pathPrefix + path])
      observation.claims.set(path, 'lost')
    }
    const { output, print } = captureOutput(attempt, secrets)
    const command = {
      cwd: view.cwd,
      stdin: attempt.stdin === undefined ? '/dev/null' : 'stdin',
      env: envAssignments(attempt.env),
      argv: view instanceof CallerView ? withIllegalInstructionTrap(argv) : argv
    }
    const start = async (gate: RunGate, spentMs = 0): Promise<Exit> =>
      await supervise(view.launcher, command, {
        signal,
        gate,
        memory,
        pool,
        timeoutMs: () => this.#context.timeoutMs ?? spec.timeoutMs ?? Infinity,
        spentMs,
        onLongBackground: () => this.#context.notify(WAITS_FOR_BACKGROUND),
        onOutput: print,
        observer: observation
      })
    const place = async ({ files, outputs, accesses = [] }: CheckpointedFiles): Promise<undefined> => {
      await placeFiles(view, dir, [...files, ...outputs])
      observation.restore(
        [...files, ...outputs].map(({ path }) => path),
        new Map(accesses)
      )
    }
    await checkpoints?.checkpointer.restore(dir, place, print)
    const exit = await (checkpoints === undefined
      ? start(attempt.gate)
      : this.#runWithRestarts(open, checkpoints, { gate: attempt.gate, output, observation, start }))
    const ended = withOkCodes(exit, spec.okCodes)
    observation.hasEnded = true
    this.#context.tracesReads ||= observation.isPinned
    const wasKilled = observation.needsNewView || observation.needsLocalhost
    const hasFailed = ended.exitCode !== 0 && ended.failure === undefined && !wasKilled
    const mayHaveFailedOfIt = hasFailed && observation.wasInterrupted
    this.#context.hasSignals ||= mayHaveFailedOfIt
    // As in `[ -d out ] || mkdir out`. The next run finds these directories from its start.
    const known = new Set(this.#restarts.flatMap(({ missedDirectories }) => [...missedDirectories]))
    const hasLostRace = hasFailed && !observation.missedDirectories.isSubsetOf(known)
    if (observation.needsNewView || ((mayHaveFailedOfIt || hasLostRace) && !observation.isPinned)) return 'rerun'
    secrets.inWrittenFiles(() => view.written())
    const checked = failedWith(ended, observation.needsLocalhost ? NEEDS_LOCALHOST : (ended.failure ?? secrets.failure))
    return await this.#conclude(open, attempt, { ended: checked, output, observation })
  }

  /** Decides whether a run counts, and collects its changes. */
  async #conclude(
    open: OpenView,
    attempt: CommandAttempt,
    { ended, output, observation }: { ended: Exit; output: CapturedOutput; observation: Observation }
  ): Promise<AttemptOutcome | 'rerun'> {
    const { view, isObserved, watched } = open
    const { spec, layout } = this.#context
    const { argv, content, checkpoints, inputs } = attempt
    const errors = output.stderr.tail + (ended.exitCode === 0 ? '' : output.stdout.tail)
    const failure =
      ended.failure ??
      stagingFailure(open, spec, ended, errors) ??
      ignoredRefusal(open, layout, observation, ended, errors)
    const exit = failedWith(ended, failure)
    const needsCopy = open.kind === 'overlay' && hasMetOverlayLimit(exit, errors, observation.files, layout)
    const obstacle = (): CallerView['obstacle'] => (view instanceof CallerView ? view.obstacle : undefined)
    const isComplete = failure === undefined && obstacle() === undefined
    const hasFailed = exit.exitCode !== 0 && isComplete
    if (hasFailed && !needsCopy && checkpoints?.checkpointer.blamesCheckpoint(exit.exitCode) === true) return 'rerun'
    const accesses = isObserved && watched !== 'none' ? observation : undefined
    const changeSet = new ChangeSet(spec.cwd, argv, content, accesses)
    if (isComplete) await view.collect(changeSet)
    const missesFile = MISSING_FILE.test(errors)
    const { isPinned } = observation
    const judged = { obstacle: obstacle(), exitCode: exit.exitCode, hasCaller: inputs.hasCaller }
    const move = needsCopy ? this.#leaveOverlay(inputs) : this.#verdicts?.judge(judged)
    // To change a file that is out of date is a conflict, which no other machine or view would have avoided.
    const isConflict =
      judged.obstacle?.kind === 'changed' && (isComplete || observation.files.has(judged.obstacle.path))
    if (move !== undefined && (!isPinned || (isConflict && move.next === 'rerun'))) {
      content.discard()
      attempt.signal.throwIfAborted()
      return move.next === 'rerun' ? 'rerun' : voidOutcome(exit, move.cause)
    }
    const { changes } = changeSet
    const lost = exit.failure === undefined ? undefined : await keepLogs(view.written(), attempt.env, changeSet)
    // A command that moves writes its files again.
    const discarded = lost && failure?.code !== 'NEEDS_CALLER' ? firstFiles(lost, spec.cwd) : undefined
    const notes = await sandboxHints(open, this.#context, observation, exit.exitCode, errors)
    const { stdout, stderr } = output
    const observed = {
      fileAccesses: changeSet.accesses,
      hasConnected: isPinned || undefined,
      missesFile: (missesFile && 'blob' in stderr.content) || undefined
    }
    return {
      changes,
      ...failedWith(exit, move?.cause),
      ...observed,
      stdout: stdout.content,
      stderr: stderr.content,
      stdoutEnd: stdout.end,
      stderrEnd: stderr.end,
      notes,
      discarded
    }
  }

  #leaveOverlay({ hasCaller }: CommandInputs): Move {
    // better than a snapshot for all of this machine's commands
    if (this.#verdicts !== undefined && hasCaller === true) return { cause: NEEDS_COPY, next: 'report' }
    this.#view.fallBack('a command renames a directory, or changes files of another user or group')
    return { cause: NEEDS_COPY, next: 'rerun' }
  }

  /** A command that asks for a restart gets it in the same view, and its output continues. */
  async #runWithRestarts(
    { view, kind, dir }: OpenView,
    { checkpointer, patterns, stop }: AttemptCheckpoints,
    { gate, output, observation, start }: RestartableRun
  ): Promise<Exit> {
    const select = stateSelector(this.#context.spec.cwd, patterns)
    const state =
      kind === 'in-place' ? undefined : () => ({ ...select(view.written()), accesses: [...observation.files] })
    const total = { startedAt: Date.now(), wallMs: 0, cpuMs: 0 }
    const startAndCount = async (inner: RunGate): Promise<Exit> => {
      const exit = await start(inner, total.wallMs)
      total.wallMs = exit.wallMs
      total.cpuMs += exit.resources.cpuMs
      return { ...exit, startedAt: total.startedAt, resources: { ...exit.resources, cpuMs: total.cpuMs } }
    }
    const run = { launcher: view.launcher, dir, gate, stop, output, state, keepsFiles: true, start: startAndCount }
    for (;;) {
      const exit = await checkpointer.run(run)
      if (exit !== 'restart') return exit
    }
  }
}

function failedWith(exit: Exit, failure: CommandFailure | undefined): Exit {
  return failure === undefined ? exit : { ...exit, failure, exitCode: exit.exitCode || 1 }
}

/** Records the logs among the files of a killed command, and returns the others. */
async function keepLogs(written: readonly FoundFile[], env: Variables, changes: ChangeSet): Promise<FoundFile[]> {
  const logs = written.filter(({ path, stats }) => stats.isFile() && isLogFile(env, path))
  for (const log of logs) await changes.record(log.path, log, undefined)
  await changes.finish()
  return written.filter(file => !logs.includes(file))
}

/** The outcome of an attempt of which nothing may be used. */
export function voidOutcome(
  { startedAt, wallMs }: Pick<Exit, 'startedAt' | 'wallMs'>,
  failure: CommandFailure
): AttemptOutcome {
  return { startedAt, wallMs, exitCode: 1, failure, stdout: NO_CONTENT, stderr: NO_CONTENT, changes: [] }
}

/** Named as in a change set. */
function firstFiles(written: readonly FoundFile[], cwd: string): string[] {
  const files = written.filter(({ stats }) => !stats.isDirectory()).slice(0, MAX_LISTED_FILES)
  return files.map(({ path }) => (path.startsWith(`${cwd}/`) ? path.slice(cwd.length + 1) : path))
}
