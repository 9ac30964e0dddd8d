import { randomUUID } from 'node:crypto'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type {
  Executor,
  LogStream,
  OutputFile,
  SandboxDirs,
  Task,
  TaskIo,
  TaskOutcome,
  Usage,
  UsageProbe
} from '../../model/task.ts'
import {
  cancelledFailure,
  collectorFailure,
  type Failure,
  memoryFailure,
  sandboxFailure,
  TaskFailure,
  timeoutFailure,
  withoutRun
} from '../failures.ts'
import { LogCapture } from '../log-capture.ts'
import { exitFailure } from '../programs/program-outcome.ts'
import { RunClock } from '../run-clock.ts'
import { ChunkExchange } from './chunk-exchange.ts'
import { collectSmallResults, type SmallResult } from '../small-results.ts'
import {
  encodeChunkRequest,
  MarkerScanner,
  setupVariables,
  WARM_DIR_VARIABLE,
  WARM_TOKEN_VARIABLE
} from './protocol.ts'

/** The longest delay that a timer accepts. Chunks have their own timeouts. */
const MAX_LIFETIME_MS = 2 ** 31 - 1
/** Wait for the marker on the second stream, which the app may have redirected. */
const SECOND_MARKER_MS = 1000
/** Freezing costs more than a short chunk, so a process may wait this long for its next one unfrozen. */
const FREEZE_AFTER_MS = 100
/** A cancelled chunk may finish in this time, or in that of the set-up if shorter, to keep its process. */
const MAX_DRAIN_MS = 2000

/** The chunk has no outcome yet: `retry` needs another process, and `unsupported` a cold run. */
export interface NotRun {
  readonly next: 'retry' | 'unsupported'
  readonly spentMs: number
}

interface Chunk {
  readonly task: Task
  readonly io: TaskIo
  readonly logs: LogCapture
  readonly clock: RunClock
  /** the app has been sent its request */
  isSent: boolean
  /** the part of its time that went into the set-up */
  setupMs: number
  isCancelled: boolean
  /** some of its results were passed on at the app's exit, so it cannot run again */
  hasResults?: true
  /** results that the collector has yet to get */
  small?: readonly SmallResult[]
  /** why this side stopped the process */
  failure?: Failure
}

/**
 * A sandbox that handles chunks one at a time. To its executor it is a single long task, so isolation, limits and
 * cleanup are those of any task. It is frozen while it has no chunk.
 */
export class WarmProcess {
  /** resolves when its processes and files are gone */
  readonly ended: Promise<TaskOutcome>
  /** running time before it was first ready */
  setupMs = 0
  readonly #abort = new AbortController()
  readonly #gateListeners = new Set<() => void>()
  readonly #scanners = { stdout: new MarkerScanner(), stderr: new MarkerScanner() }
  /** output between chunks, which goes to the log of the next */
  #backlog: LogCapture | undefined
  #exchange: ChunkExchange | undefined
  #probe: UsageProbe | undefined
  #chunk: Chunk | undefined
  #token = randomUUID()
  #markers = 0
  #isSetUp = false
  #completed = 0
  /** the latest chunks that it has handled, oldest first */
  #history: readonly number[] = []
  #isFrozen = false
  readonly #freezeTimer = setTimeout(() => this.#setFrozen(this.#chunk === undefined), FREEZE_AFTER_MS)
  #cpuMs = 0
  #hasExited = false
  #wake: () => void = () => undefined
  /** the executor must keep the directories until this settles */
  #serving: Promise<unknown> = Promise.resolve()

  /** @param onStart called once the executor has found room for the sandbox and started it */
  constructor(executor: Executor, task: Task, io: TaskIo, onStart: () => void) {
    const isOpen = (): boolean => this.#chunk?.io.gate?.isOpen ?? !this.#isFrozen
    const session: Task = {
      ...task,
      id: `${task.id}-${this.#token.slice(0, 8)}`,
      input: { ...task.input, files: [] },
      extraInputs: { ...task.extraInputs, [WARM_DIR_VARIABLE]: [] },
      env: { ...setupVariables(task.env), [WARM_TOKEN_VARIABLE]: this.#token },
      limits: { ...task.limits, wallMs: MAX_LIFETIME_MS, logBytes: Infinity },
      attach: async dirs => await this.#attach(dirs, task.isTrusted === true)
    }
    this.ended = executor
      .run(session, {
        ...io,
        signal: this.#abort.signal,
        gate: {
          get isOpen() {
            return isOpen()
          },
          onChange: listener => {
            this.#gateListeners.add(listener)
            return () => this.#gateListeners.delete(listener)
          }
        },
        onCpu: ms => this.#chunk?.io.onCpu?.(ms),
        onLog: (stream, text) => this.#onOutput(stream, text, task.limits.logBytes),
        onStart: probe => {
          this.#probe = probe
          onStart()
        },
        // an app may also complete its chunk by exiting with 0
        collect: async file => {
          if (this.#chunk?.isSent !== true || this.#markers > 0) return
          this.#chunk.hasResults = true
          await this.#chunk.io.collect(file)
        }
      })
      .then(async outcome => await this.#detach().then(() => outcome))
      .catch((error: unknown) => withoutRun(sandboxFailure(errorMessage(error))))
      .finally(() => this.#noteExit())
  }

  get hasStarted(): boolean {
    return this.#probe !== undefined
  }

  get wasStopped(): boolean {
    return this.#abort.signal.aborted
  }

  get isStopping(): boolean {
    return this.#hasExited || this.wasStopped
  }

  stop(): void {
    this.#abort.abort()
  }

  /**
   * After a failure of the app the process is gone.
   * @param onFree called once it can take another chunk, which may be before this one's results are stored
   */
  async run(task: Task, io: TaskIo, onFree: () => void): Promise<TaskOutcome | NotRun> {
    const clock = new RunClock(() => this.#fail(chunk, timeoutFailure(task.limits)))
    const logs = new LogCapture(task.limits.logBytes, io.onLog)
    const chunk: Chunk = { task, io, clock, logs, isSent: false, setupMs: 0, isCancelled: false }
    const outcome = await this.#run(chunk).finally(onFree)
    if (!('ok' in outcome) || !outcome.ok) return outcome
    try {
      await collectSmallResults(chunk.small ?? [], io.collect)
      return outcome
    } catch (error) {
      return { ...outcome, ok: false, ...(io.signal.aborted ? cancelledFailure() : failureOf(error)) }
    }
  }

  #fail(chunk: Chunk, failure: Failure): void {
    chunk.failure ??= failure
    this.stop()
  }

  async #run(chunk: Chunk): Promise<TaskOutcome | NotRun> {
    const { io, clock } = chunk
    let drainTimer: NodeJS.Timeout | undefined
    const cancel = (): void => {
      // the owner wants the machine back
      if (io.gate?.isOpen === false) return this.#fail(chunk, cancelledFailure())
      chunk.isCancelled = true
      const drainMs = this.#isSetUp ? Math.min(MAX_DRAIN_MS, this.setupMs) : MAX_DRAIN_MS
      drainTimer = setTimeout(() => this.#fail(chunk, cancelledFailure()), drainMs)
      this.#wake()
    }
    const followGate = (): void => {
      if (io.gate?.isOpen === false) clock.pause()
      else clock.resume()
      for (const listener of this.#gateListeners) listener()
    }
    this.#chunk = chunk
    this.#isFrozen = false
    for (const stream of ['stdout', 'stderr'] as const)
      chunk.logs.add(stream, Buffer.from(this.#backlog?.end()[stream] ?? ''))
    this.#backlog = undefined
    const leaveGate = io.gate?.onChange(followGate)
    followGate()
    io.signal.addEventListener('abort', cancel)
    if (io.signal.aborted) cancel()
    try {
      const serving = this.#serve(chunk).catch((error: unknown) => {
        this.#fail(chunk, failureOf(error))
        return undefined
      })
      this.#serving = serving
      const served = await serving
      clock.stop()
      if (typeof served === 'object') return served
      if (served !== undefined) this.stop()
      const ending = served ?? this.#outcomeOfExit(chunk, await this.ended)
      await this.ended
      return typeof ending === 'object' ? ending : { next: ending, spentMs: clock.ranMs }
    } finally {
      clearTimeout(drainTimer)
      leaveGate?.()
      io.signal.removeEventListener('abort', cancel)
      this.#chunk = undefined
      if (io.gate?.isOpen === false) this.#setFrozen(true)
      else if (!this.#hasExited) this.#freezeTimer.refresh()
    }
  }

  #setFrozen(isFrozen: boolean): void {
    if (this.#isFrozen === isFrozen) return
    this.#isFrozen = isFrozen
    for (const listener of this.#gateListeners) listener()
  }

  /** Resolves with undefined when the process exits first. */
  async #serve(chunk: Chunk): Promise<TaskOutcome | NotRun['next'] | undefined> {
    const { task, io, clock, logs } = chunk
    const exchange = this.#exchange
    if (exchange === undefined) return undefined
    const cancelled = (): TaskOutcome => ({
      ok: false,
      ...cancelledFailure(),
      usage: this.#usageOf(chunk),
      logs: logs.end()
    })
    if (!this.#isSetUp) {
      this.#isSetUp = await this.#untilReady(chunk)
      chunk.setupMs = clock.ranMs
      this.setupMs += clock.ranMs
    }
    // the next chunk continues the set-up, or a slow machine whose first chunks others overtake would never finish it
    if (chunk.isCancelled && chunk.failure === undefined) return cancelled()
    if (!this.#isSetUp) return undefined
    // files written outside a chunk would be missing from one result, or end up in the wrong one
    if (await exchange.hasOutput()) return 'unsupported'
    await exchange.replaceInput(task.input.files)
    this.#token = randomUUID()
    this.#markers = 0
    exchange.send(encodeChunkRequest(task.env, this.#token))
    chunk.isSent = true
    if (!(await this.#untilReady(chunk))) {
      chunk.isSent = !exchange.retract()
      return undefined
    }
    // the cgroup of an app that exits right after its marker may be gone
    const sample = await this.#probe?.().catch(() => undefined)
    if (sample?.oomKilled === true) throw new TaskFailure(memoryFailure(task.limits))
    const isDiscarded = chunk.isCancelled
    const collector = isDiscarded ? { signal: this.#abort.signal, collect: discardFile } : io
    const { bytes: outputBytes, small } = await exchange.collect(task.limits, collector)
    chunk.small = small
    const usage = { ...this.#usageOf(chunk, sample?.cpuMs), peakMemoryBytes: sample?.peakBytes ?? 0, outputBytes }
    this.#completed++
    this.#history = [...this.#history, task.chunk ?? 0].slice(-LIMITS.warmHistory)
    return isDiscarded ? { ...cancelled(), usage } : { ok: true, usage, logs: logs.end() }
  }

  #usageOf({ clock, setupMs }: Chunk, totalCpuMs = 0): Usage {
    return {
      wallMs: clock.ranMs,
      cpuMs: this.#cpuSinceLastChunk(totalCpuMs),
      peakMemoryBytes: 0,
      ...(setupMs > 0 ? { setupMs } : {}),
      ...(this.#history.length > 0 ? { after: this.#history } : {})
    }
  }

  /** Waits for the ready marker. Only a trusted app gets the whole timeout twice, for its set-up and its chunk. */
  async #untilReady(chunk: Chunk): Promise<boolean> {
    const { limits, isTrusted } = chunk.task
    chunk.clock.restart(limits.wallMs - (isTrusted === true ? 0 : chunk.setupMs))
    let timer: NodeJS.Timeout | undefined
    await new Promise<void>(resolve => {
      this.#wake = () => {
        if (this.#hasExited || this.#markers >= 2 || (chunk.isCancelled && !chunk.isSent)) resolve()
        else if (this.#markers === 1) timer ??= setTimeout(resolve, SECOND_MARKER_MS)
      }
      this.#wake()
    })
    clearTimeout(timer)
    chunk.clock.stop()
    return this.#markers > 0 && chunk.failure === undefined
  }

  #outcomeOfExit(chunk: Chunk, end: TaskOutcome): TaskOutcome | NotRun['next'] {
    const { isSent, isCancelled } = chunk
    const failure = isCancelled ? cancelledFailure() : chunk.failure
    const logs = chunk.logs.end()
    const usage = { ...end.usage, ...this.#usageOf(chunk, end.usage.cpuMs), peakMemoryBytes: end.usage.peakMemoryBytes }
    // earlier chunks may have left it without memory or scratch space, or in a state that this one cannot handle
    const isAppsFault =
      failure === undefined ? !end.ok && end.failureClass === 'app' : failure.code === 'MEMORY_EXCEEDED'
    if (isAppsFault && this.#completed > 0 && chunk.hasResults !== true) return 'retry'
    if (failure !== undefined) return { ok: false, ...failure, usage, logs }
    if (!isSent && this.#completed > 0) return 'retry'
    if (!isSent && (end.ok || end.code === 'EXIT_NONZERO')) return 'unsupported'
    if (end.ok || end.code !== 'EXIT_NONZERO') return { ...end, usage, logs }
    // the executor's message may quote the output of an earlier chunk
    return { ok: false, ...exitFailure(end.exitCode ?? 1, logs), usage, logs }
  }

  #cpuSinceLastChunk(totalMs: number): number {
    const ms = Math.max(0, totalMs - this.#cpuMs)
    this.#cpuMs += ms
    return ms
  }

  #onOutput(stream: LogStream, piece: string, logBytes: number): void {
    const { text, markers } = this.#scanners[stream].scan(piece, this.#token)
    const logs = this.#chunk?.logs ?? (this.#backlog ??= new LogCapture(logBytes, undefined))
    logs.add(stream, Buffer.from(text))
    this.#markers += markers
    if (markers > 0) this.#wake()
  }

  async #attach(dirs: SandboxDirs, isTrusted: boolean): Promise<() => Promise<void>> {
    this.#exchange = await ChunkExchange.open(dirs, isTrusted)
    return async () => await this.#detach()
  }

  async #detach(): Promise<void> {
    const exchange = this.#exchange
    this.#exchange = undefined
    // before the start, an executor may try again with new directories
    if (this.hasStarted) this.#noteExit()
    await this.#serving
    await exchange?.close()
  }

  #noteExit(): void {
    this.#hasExited = true
    clearTimeout(this.#freezeTimer)
    this.#wake()
  }
}

function failureOf(error: unknown): Failure {
  return error instanceof TaskFailure ? error.failure : collectorFailure(errorMessage(error))
}

export async function discardFile({ data }: OutputFile): Promise<void> {
  for await (const _ of data) {
    // a collector must read to the end
  }
}
