import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { isDiskLow } from '../../../fs/disk-reserve.ts'
import { tryLstat } from '../../../fs/entries.ts'
import { CHECKPOINT_EXIT_CODE } from '../../../model/checkpoint.ts'
import type { CommandFailure } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import type { LogStream, RunGate } from '../../../model/task.ts'
import { MIB } from '../../../model/units.ts'
import { CheckpointPolicy, MAX_IDLE_EXITS } from '../../../runtime/checkpoints/policy.ts'
import { orUndefined } from '../../../util/fallible.ts'
import { SettableGate } from '../gate.ts'
import type { Launcher } from '../launcher.ts'
import { type FoundFile, removeEntry } from '../../shared/tree.ts'
import { extractCheckpointFile, findCheckpointFile, writeCheckpointFile } from './checkpoint-file.ts'
import {
  type CapturedOutput,
  type CheckpointedFiles,
  copyState,
  fingerprint,
  readState,
  replayOutput,
  whyIncomplete
} from './state.ts'

/** In place no state is visible, so a run of this length counts as progress. */
const MIN_USEFUL_RUN_MS = 1000
/** Lets a write that SIGSTOP has caught in the kernel finish. */
const FREEZE_MS = 20
const OWN_SAVE_POLL_MS = 20

/** The task was ended for a planned stop, and its state was saved if that was possible. */
export class TaskStopped extends Error {}

export interface CheckpointOptions {
  /** names the task in messages, such as "command 3" */
  readonly label: string
  readonly identity: string
  /** where its checkpoints are written */
  readonly path: string
  /** the coordinator's checkpoint, fetched by another machine */
  readonly fetchedPath: string | undefined
  readonly intervalMs: number
  /** from SIGTERM to SIGKILL */
  readonly graceMs: number
  readonly maxBytes: () => number
  /** whether a signal that is about to stop the worker may have ended the task */
  readonly wasPreempted: (exitCode: number) => Promise<boolean>
  readonly onSaved: () => Promise<void>
  readonly onUnusable: (lostMs: number) => void
  readonly notify: (message: string) => void
}

interface Ending {
  readonly exitCode: number
  readonly failure?: CommandFailure
}

export interface CheckpointedRun<End extends Ending> {
  readonly launcher: Launcher
  /** for temporary copies */
  readonly dir: string
  readonly gate: RunGate
  /** asks for a planned stop */
  readonly stop: AbortSignal
  readonly output: CapturedOutput
  /** undefined in place, where the state is in the real directory already */
  readonly state: (() => CheckpointedFiles) | undefined
  /** a restart finds the state where it is, without a checkpoint */
  readonly keepsFiles: boolean
  readonly start: (gate: RunGate) => Promise<End>
}

/**
 * The checkpoints of one task on one worker. The state is copied at intervals while the task is frozen, and after it
 * has exited with code 85, been stopped or exceeded a limit. A checkpoint that cannot be saved or restored costs a
 * message and time, never the result.
 */
export class Checkpointer {
  readonly #options: CheckpointOptions
  /** the running time of earlier runs, here and elsewhere */
  #earlierMs = 0
  #runningSince: number | undefined
  #savedMs = 0
  #savedFingerprint = ''
  readonly #policy = new CheckpointPolicy('command')
  #ignoresCheckpoints = false

  constructor(options: CheckpointOptions) {
    this.#options = options
  }

  get ranMs(): number {
    return this.#earlierMs + (this.#runningSince === undefined ? 0 : performance.now() - this.#runningSince)
  }

  get unsavedMs(): number {
    return this.ranMs - this.#savedMs
  }

  /**
   * Begins an attempt with the intact checkpoint that is furthest along, if there is one.
   * @param place resolves with the reason if it cannot use the state
   */
  async restore(
    dir: string,
    place: (state: CheckpointedFiles) => Promise<string | undefined>,
    print: (stream: LogStream, bytes: Buffer) => void
  ): Promise<void> {
    const { path, fetchedPath, identity, label, notify, onUnusable } = this.#options
    const paths = this.#ignoresCheckpoints ? [] : [path, ...(fetchedPath === undefined ? [] : [fetchedPath])]
    const found = (await Promise.all(paths.map(findCheckpointFile))).filter(file => file !== undefined)
    const root = join(dir, 'restored')
    this.#earlierMs = this.#savedMs = 0
    this.#policy.begin(false)
    for (const file of found.sort((a, b) => b.ranMs - a.ranMs)) {
      try {
        const error = await extractCheckpointFile(file, root, identity).then(
          async () => whyIncomplete(root) ?? (await place(readState(root))),
          errorMessage
        )
        if (error !== undefined) {
          notify(`a checkpoint of ${label} is unusable and was ignored: ${error}`)
          onUnusable(file.ranMs)
          continue
        }
        await replayOutput(root, print)
        this.#earlierMs = this.#savedMs = file.ranMs
        this.#policy.begin(true)
        return
      } finally {
        removeEntry(root)
      }
    }
  }

  /**
   * Resolves with `restart` if the task has asked for one.
   * @throws TaskStopped
   */
  async run<End extends Ending>(run: CheckpointedRun<End>): Promise<End | 'restart'> {
    if (run.stop.aborted) throw new TaskStopped()
    const initial = this.#fingerprintOf(run)
    const startMs = this.ranMs
    this.#savedFingerprint = this.#policy.isUnproven ? (initial ?? '') : this.#savedFingerprint
    const end = await this.#supervise(run)
    const isStopped = run.stop.aborted || (await this.#options.wasPreempted(end.exitCode))
    const wantsRestart = end.exitCode === CHECKPOINT_EXIT_CODE && end.failure?.code !== 'TIMEOUT'
    const isOverLimit = end.failure?.code === 'TIMEOUT' || end.failure?.code === 'MEMORY_EXCEEDED'
    if (!isStopped && !wantsRestart && !isOverLimit) return end
    const isSaved = await this.#save(run)
    if (isStopped) throw new TaskStopped()
    if (!wantsRestart) return end
    const hasProgress =
      run.state === undefined
        ? this.ranMs - startMs >= MIN_USEFUL_RUN_MS
        : this.#fingerprintOf(run) !== initial && (isSaved || run.keepsFiles)
    if (this.#policy.mayRestart(hasProgress)) return 'restart'
    const { label, notify } = this.#options
    notify(`${label} exited with code ${CHECKPOINT_EXIT_CODE} ${MAX_IDLE_EXITS.command} times without a new checkpoint`)
    return end
  }

  /** Call when the task has failed. True, once, if its checkpoint may be at fault: the next attempt starts afresh. */
  blamesCheckpoint(exitCode?: number): boolean {
    if (!this.#policy.blamesCheckpoint(exitCode)) return false
    this.#ignoresCheckpoints = true
    this.#savedFingerprint = ''
    this.#options.notify(`${this.#options.label} failed when it continued from its checkpoint, and starts afresh`)
    this.#options.onUnusable(this.ranMs)
    return true
  }

  async #supervise<End extends Ending>(run: CheckpointedRun<End>): Promise<End> {
    const { launcher, stop } = run
    const gate = new SettableGate()
    const ended = new AbortController()
    let isFrozen = false
    let killTimer: NodeJS.Timeout | undefined
    const update = (): void => {
      gate.set(run.gate.isOpen && !isFrozen)
      this.#countTime(gate.isOpen && !ended.signal.aborted)
    }
    const freeze = (wanted: boolean): void => {
      isFrozen = wanted
      update()
    }
    const terminate = (): void => {
      // a task that its machine's owner has paused must not run again
      launcher.send(['signal', run.gate.isOpen ? 'TERM' : 'KILL'])
      killTimer = setTimeout(() => launcher.send(['signal', 'KILL']), this.#options.graceMs)
    }
    const unsubscribe = run.gate.onChange(update)
    update()
    stop.addEventListener('abort', terminate)
    const saving = this.#saveAtIntervals(run, freeze, ended.signal)
    try {
      return await run.start(gate)
    } finally {
      ended.abort()
      update()
      unsubscribe()
      stop.removeEventListener('abort', terminate)
      clearTimeout(killTimer)
      await saving
    }
  }

  #countTime(isRunning: boolean): void {
    this.#earlierMs = this.ranMs
    this.#runningSince = isRunning ? performance.now() : undefined
  }

  async #saveAtIntervals(
    run: CheckpointedRun<Ending>,
    freeze: (isFrozen: boolean) => void,
    ended: AbortSignal
  ): Promise<void> {
    for (;;) {
      await delay(this.#options.intervalMs, undefined, { signal: ended }).catch(() => undefined)
      if (!ended.aborted) await this.#awaitOwnSave(run, ended)
      if (ended.aborted || run.stop.aborted) return
      await this.#save(run, freeze)
    }
  }

  /** A restart would repeat what the task has written since it saved its state, so wait for it to save again. */
  async #awaitOwnSave({ state }: CheckpointedRun<Ending>, ended: AbortSignal): Promise<void> {
    // An entry can vanish under a running task.
    const { files = [], outputs = [] } = orUndefined(() => state?.()) ?? {}
    const savedAt = files.reduce((latest, { stats }) => Math.max(latest, stats.mtimeMs), 0)
    if (savedAt === 0 || !outputs.some(({ stats }) => stats.isFile() && stats.mtimeMs > savedAt)) return
    const latest = files.filter(({ stats }) => stats.mtimeMs === savedAt)
    const giveUpAt = performance.now() + this.#options.intervalMs
    // Only a rename shows that a save is complete.
    const isReplaced = ({ file, stats }: FoundFile): boolean => tryLstat(file)?.ino !== stats.ino
    while (!ended.aborted && performance.now() < giveUpAt && !latest.some(isReplaced)) await delay(OWN_SAVE_POLL_MS)
  }

  /**
   * Resolves with whether the latest checkpoint has the current state. An unchanged state is not saved again: the
   * output since then would be printed a second time by the next attempt.
   */
  async #save(run: CheckpointedRun<Ending>, freeze?: (isFrozen: boolean) => void): Promise<boolean> {
    const { label, identity, path, maxBytes, notify, onSaved } = this.#options
    if (run.state === undefined) this.#savedMs = this.ranMs
    if (run.state === undefined || this.#fingerprintOf(run) === this.#savedFingerprint) return true
    const root = join(run.dir, 'saved')
    try {
      const { state, ranMs } = await this.#copy(run, run.state, root, freeze)
      await writeCheckpointFile(path, root, { identity, maxBytes: maxBytes(), ranMs })
      this.#savedFingerprint = fingerprint(state)
      this.#savedMs = ranMs
      this.#policy.prove()
      this.#ignoresCheckpoints = false
      await onSaved()
      return true
    } catch (error) {
      notify(`a checkpoint of ${label} was not saved: ${errorMessage(error)}`)
      return false
    } finally {
      removeEntry(root)
    }
  }

  async #copy(
    { launcher, output, dir }: CheckpointedRun<Ending>,
    list: () => CheckpointedFiles,
    root: string,
    freeze: ((isFrozen: boolean) => void) | undefined
  ): Promise<{ readonly state: CheckpointedFiles; readonly ranMs: number }> {
    try {
      if (freeze !== undefined) {
        freeze(true)
        // the first answer follows the signal, and the second the last output
        await launcher.ask(['ping'])
        await delay(FREEZE_MS)
        await launcher.ask(['report'])
      }
      const state = list()
      const bytes = [...state.files, ...state.outputs].reduce(
        (sum, { stats }) => sum + stats.size,
        output.stdout.size + output.stderr.size
      )
      const maxBytes = this.#options.maxBytes()
      if (bytes > maxBytes) throw new Error(`it is larger than the ${Math.floor(maxBytes / MIB)} MiB allowed here`)
      // the copy and the archive exist together
      if (isDiskLow(dir, 2 * bytes)) throw new Error("the worker's disk is nearly full")
      await copyState(state, output, root)
      return { state, ranMs: this.ranMs }
    } finally {
      freeze?.(false)
    }
  }

  /** Undefined if a running task changed its files during the listing. */
  #fingerprintOf({ state }: CheckpointedRun<Ending>): string | undefined {
    return state && orUndefined(() => fingerprint(state()))
  }
}
