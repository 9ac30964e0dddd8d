import { randomUUID } from 'node:crypto'
import { errorMessage } from '../../model/errors.ts'
import type { Executor, LogStream, SandboxDirs, Task, TaskIo, TaskOutcome, UsageProbe } from '../../model/task.ts'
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

/** The chunk has not run: `retry` needs another process, and `unsupported` a cold run. */
type NotRun = 'retry' | 'unsupported'

interface Chunk {
  readonly task: Task
  readonly io: TaskIo
  readonly logs: LogCapture
  readonly clock: RunClock
  /** the app has been sent its request */
  isSent: boolean
  /** why this side stopped the process */
  failure?: Failure
}

/**
 * A sandbox that handles chunks one at a time. To its executor it is a single long task, so isolation, limits and
 * cleanup are those of any task.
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
  #completed = 0
  #cpuMs = 0
  #hasExited = false
  #wake: () => void = () => undefined
  /** the executor must keep the directories until this settles */
  #serving: Promise<unknown> = Promise.resolve()

  /** @param onStart called once the executor has found room for the sandbox and started it */
  constructor(executor: Executor, task: Task, io: TaskIo, onStart: () => void) {
    const isOpen = (): boolean => this.#chunk?.io.gate?.isOpen ?? true
    const session: Task = {
      ...task,
      id: `${task.id}-${this.#token.slice(0, 8)}`,
      input: { ...task.input, files: [] },
      extraInputs: { ...task.extraInputs, [WARM_DIR_VARIABLE]: [] },
      env: { ...setupVariables(task.env), [WARM_TOKEN_VARIABLE]: this.#token },
      limits: { ...task.limits, wallMs: MAX_LIFETIME_MS, logBytes: Infinity },
      attach: async dirs => await this.#attach(dirs)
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
          if (this.#chunk?.isSent === true && this.#markers === 0) await this.#chunk.io.collect(file)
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

  /** After anything but a success the process is gone. */
  async run(task: Task, io: TaskIo): Promise<TaskOutcome | NotRun> {
    const fail = (failure: Failure): void => {
      chunk.failure ??= failure
      this.stop()
    }
    const clock = new RunClock(() => fail(timeoutFailure(task.limits)))
    const chunk: Chunk = { task, io, clock, logs: new LogCapture(task.limits.logBytes, io.onLog), isSent: false }
    const cancel = (): void => fail(cancelledFailure())
    const followGate = (): void => {
      if (io.gate?.isOpen === false) clock.pause()
      else clock.resume()
      for (const listener of this.#gateListeners) listener()
    }
    this.#chunk = chunk
    for (const stream of ['stdout', 'stderr'] as const)
      chunk.logs.add(stream, Buffer.from(this.#backlog?.end()[stream] ?? ''))
    this.#backlog = undefined
    const leaveGate = io.gate?.onChange(followGate)
    followGate()
    io.signal.addEventListener('abort', cancel)
    if (io.signal.aborted) cancel()
    try {
      const serving = this.#serve(chunk).catch((error: unknown) => {
        fail(error instanceof TaskFailure ? error.failure : collectorFailure(errorMessage(error)))
        return undefined
      })
      this.#serving = serving
      const served = await serving
      clock.stop()
      if (typeof served === 'object') return served
      if (served !== undefined) this.stop()
      const end = await this.ended
      return served ?? this.#outcomeOfExit(chunk, end)
    } finally {
      leaveGate?.()
      io.signal.removeEventListener('abort', cancel)
      this.#chunk = undefined
    }
  }

  /** Resolves with undefined when the process exits first. */
  async #serve(chunk: Chunk): Promise<TaskOutcome | NotRun | undefined> {
    const { task, io, clock, logs } = chunk
    const exchange = this.#exchange
    if (exchange === undefined) return undefined
    if (this.#completed === 0) {
      if (!(await this.#untilReady(chunk))) return undefined
      this.setupMs = clock.ranMs
    }
    // files written outside a chunk would be missing from one result, or end up in the wrong one
    if (exchange.hasOutput()) return 'unsupported'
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
    const outputBytes = await exchange.collect(task.limits, io)
    this.#completed++
    const cpuMs = this.#cpuSinceLastChunk(sample?.cpuMs ?? 0)
    const usage = { wallMs: clock.ranMs, cpuMs, peakMemoryBytes: sample?.peakBytes ?? 0, outputBytes }
    return { ok: true, usage, logs: logs.end() }
  }

  /** Waits for the ready marker, for at most the task's timeout. */
  async #untilReady(chunk: Chunk): Promise<boolean> {
    chunk.clock.restart(chunk.task.limits.wallMs)
    let timer: NodeJS.Timeout | undefined
    await new Promise<void>(resolve => {
      this.#wake = () => {
        if (this.#hasExited || this.#markers >= 2) resolve()
        else if (this.#markers === 1) timer ??= setTimeout(resolve, SECOND_MARKER_MS)
      }
      this.#wake()
    })
    clearTimeout(timer)
    chunk.clock.stop()
    return this.#markers > 0 && chunk.failure === undefined
  }

  #outcomeOfExit({ failure, isSent, clock, logs: capture }: Chunk, end: TaskOutcome): TaskOutcome | NotRun {
    const logs = capture.end()
    const usage = { ...end.usage, wallMs: clock.ranMs, cpuMs: this.#cpuSinceLastChunk(end.usage.cpuMs) }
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

  async #attach(dirs: SandboxDirs): Promise<() => Promise<void>> {
    this.#exchange = await ChunkExchange.open(dirs)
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
    this.#wake()
  }
}
