import { errorMessage } from '../../model/errors.ts'
import { comparePaths, pathProblem } from '../../model/paths.ts'
import type { Limits, LogStream, Task, TaskIo, TaskLogs, TaskOutcome } from '../../model/task.ts'
import {
  appFailure,
  cancelledFailure,
  collectorFailure,
  type Failure,
  inputFailure,
  lastLine,
  memoryFailure,
  nodeFailure,
  outputBytesFailure,
  outputFilesFailure,
  outputInvalidFailure,
  outputNamesFailure,
  timeoutFailure
} from '../failures.ts'
import { LogCapture } from '../log-capture.ts'
import { RunClock } from '../run-clock.ts'
import {
  type DoneReport,
  FORWARDED_LOG_BYTES,
  FRAME,
  FRAME_MAX,
  INLINE_FILE,
  LOG_FRAME_BYTES,
  logFrameCost
} from '../runner/messages.ts'
import { ResultStream } from './result-stream.ts'
import { FrameError, parseDone, parseFile, type TaskMessage } from './runner-frames.ts'
import type { Runner, RunnerExit } from './runner-process.ts'
import { withNetworkHint } from '../network-hint.ts'
import { ByteQueue } from '../../util/byte-queue.ts'

/** Sampling interval for a runner's memory and CPU time. */
const WATCH_MS = 100

/**
 * One task on one runner: enforces limits, validates frames and produces the outcome. If a failure leaves the runner's
 * state uncertain, it is killed and `outcome` waits for its exit.
 */
export class TaskSession {
  readonly task: Task
  readonly #io: TaskIo
  readonly #runner: Runner
  readonly #maxBytes: number
  readonly #logs: LogCapture
  readonly #results: ResultStream
  /** the pieces of a checkpoint that is arriving */
  #checkpoint: ByteQueue | undefined
  #resolve: (outcome: TaskOutcome) => void = () => undefined
  readonly #onAbort = (): void => this.fail(cancelledFailure())
  readonly #clock = new RunClock(() => this.fail(timeoutFailure(this.task.limits)))
  readonly outcome = new Promise<TaskOutcome>(resolve => (this.#resolve = resolve))
  #isStarted = false
  readonly #printed = { stdout: 0, stderr: 0 }
  #killedCpuMs = 0
  #peakBytes = 0
  #unsubscribeGate: () => void = () => undefined
  #watch: NodeJS.Timeout | undefined
  #failure: Failure | undefined
  #report: DoneReport | undefined
  #files = 0
  #bytes = 0
  #pathChars = 0
  #lastPath: string | undefined
  #ended = false

  /** @param overheadBytes resident memory of the runner that is not the task's */
  constructor(task: Task, io: TaskIo, runner: Runner, overheadBytes: number) {
    this.task = task
    this.#io = io
    this.#runner = runner
    this.#maxBytes = task.limits.memoryMiB * 1024 * 1024 + overheadBytes
    this.#logs = new LogCapture(task.limits.logBytes, io.onLog)
    this.#results = new ResultStream(io.collect, isPaused => {
      if (isPaused) runner.pause()
      else runner.resume()
      this.#followPauses()
    })
    io.signal.addEventListener('abort', this.#onAbort, { once: true })
  }

  get isDone(): boolean {
    return this.#report !== undefined || this.#failure !== undefined
  }

  get ranMs(): number {
    return this.#clock.ranMs
  }

  get hasResults(): boolean {
    return this.#files > 0
  }

  /** Sends the task and calls `onSent` once it is fully written. An unreadable input fails the task. */
  send(message: TaskMessage, onSent: () => void): void {
    const sent = this.#runner.send(message)
    if (sent === undefined) onSent()
    else sent.then(onSent, (error: unknown) => this.fail(inputFailure(errorMessage(error))))
  }

  /** Starts the task's timer, which runs until its last frame. Call when the runner begins the task. */
  start(): void {
    if (this.#ended || this.#isStarted) return
    this.#isStarted = true
    this.#clock.restart(this.task.limits.wallMs)
    this.#io.gate?.attach?.({
      ranMs: () => this.ranMs,
      // the runner has already made its copies while the app stood still
      whileFrozen: async work => await work(),
      terminate: () => this.fail(cancelledFailure())
    })
    this.watch()
  }

  /** Applies this task's gate and memory limit to the runner. Implied by `start`. */
  watch(): void {
    if (this.#ended || this.#watch !== undefined) return
    this.#runner.limitMemory(this.#maxBytes)
    this.#watch = setInterval(() => {
      this.#reportCpu()
      this.#checkMemory()
    }, WATCH_MS)
    this.#unsubscribeGate = this.#io.gate?.onChange(() => this.#followPauses()) ?? this.#unsubscribeGate
    if (this.#io.gate?.isOpen === false) this.#followPauses()
  }

  /** Returns true for the last frame of the task. */
  onFrame(kind: number, payload: Buffer): boolean {
    try {
      if (kind === FRAME.stdout) this.#addLog('stdout', payload)
      else if (kind === FRAME.stderr) this.#addLog('stderr', payload)
      else if (kind === FRAME.file) this.#openFile(payload)
      else if (kind === FRAME.data) this.#addData(payload)
      else if (kind === FRAME.checkpoint) this.#addCheckpoint(payload)
      else if (kind === FRAME.checkpointRefused) this.#checkpointMemory().onState(undefined)
      else if (kind === FRAME.done) this.#done(parseDone(payload))
      else throw new FrameError(`a frame of kind ${kind} in the middle of a task`)
      return kind === FRAME.done
    } catch (error) {
      this.fail(nodeFailure('SANDBOX_CRASHED', `the sandbox sent ${errorMessage(error)}`))
      return true
    }
  }

  /** Fails the task and kills its runner; `outcome` resolves after the exit. */
  fail(failure: Failure): void {
    if (this.#failure !== undefined || this.#ended) return
    this.#failure = failure
    this.#killedCpuMs = this.#runner.cpuMs() ?? 0
    this.#stopClocks()
    this.#reportCpu()
    this.#results.fail(new Error(failure.message))
    this.#runner.kill()
  }

  /** Detaches a task that moves to another runner. `outcome` never resolves. */
  abandon(): void {
    this.#ended = true
    this.#stopClocks()
    this.#io.signal.removeEventListener('abort', this.#onAbort)
  }

  onExit(exit: RunnerExit): void {
    if (this.#report === undefined) this.#failure ??= crashFailure(exit, this.task.limits)
    void this.#end()
  }

  /** To be called after the last frame when the runner stays alive. */
  finish(): Promise<TaskOutcome> {
    void this.#end()
    return this.outcome
  }

  async #end(): Promise<void> {
    if (this.#ended) return
    this.#ended = true
    const wallMs = this.#clock.ranMs
    this.#stopClocks()
    if (this.#failure !== undefined) this.#results.fail(new Error(this.#failure.message))
    if (!this.#results.isIdle) {
      const error = await this.#results.finished()
      if (error !== undefined)
        this.#failure ??= this.#io.signal.aborted ? cancelledFailure() : collectorFailure(errorMessage(error))
    }
    this.#io.signal.removeEventListener('abort', this.#onAbort)
    const usage = {
      wallMs,
      cpuMs: this.#report?.cpuMs ?? Math.min(wallMs, this.#killedCpuMs),
      peakMemoryBytes: Math.max(this.#report?.peakBytes ?? 0, this.#peakBytes)
    }
    const logs = this.#logs.end()
    this.#resolve(
      this.#failure === undefined ? { ok: true, usage, logs } : { ok: false, ...this.#failure, usage, logs }
    )
  }

  #done(report: DoneReport): void {
    this.#stopClocks()
    this.#reportCpu()
    // thaw now, before the next task can freeze the runner
    this.#runner.thaw()
    this.#report = report
    if (this.#results.missing > 0) throw new FrameError('a final report in the middle of a file')
    const logs = this.#logs.end()
    const failure = reportFailure(report, this.task.limits, this.task.entrypoint, logs)
    this.#failure ??= failure && withNetworkHint(failure, this.task, logs)
  }

  #openFile(payload: Buffer): void {
    const { path, size, inline } = parseFile(payload)
    const { limits } = this.task
    if (this.#results.missing > 0 || inline.byteLength !== (size <= INLINE_FILE ? size : 0))
      throw new FrameError('result files out of step')
    const problem = pathProblem(path)
    if (problem !== undefined)
      return this.fail(outputInvalidFailure(`the name of the result ${JSON.stringify(path.slice(0, 200))} ${problem}`))
    if (this.#lastPath !== undefined && comparePaths(this.#lastPath, path) >= 0)
      throw new FrameError('result files out of order')
    this.#lastPath = path
    this.#files++
    this.#bytes += size
    this.#pathChars += path.length
    const failure = outputNamesFailure(this.#pathChars, limits)
    if (failure !== undefined) return this.fail(failure)
    if (this.#files > limits.outputFiles) return this.fail(outputFilesFailure(limits))
    if (this.#bytes > limits.outputBytes) return this.fail(outputBytesFailure(limits))
    this.#results.open(path, size)
    // copy, or a one-byte slice would retain the whole read buffer
    this.#results.push(new Uint8Array(inline))
  }

  #addData(payload: Buffer): void {
    if (payload.byteLength === 0 || payload.byteLength !== Math.min(FRAME_MAX, this.#results.missing))
      throw new FrameError('a result data frame of unexpected size')
    this.#results.push(payload)
  }

  #addCheckpoint(payload: Buffer): void {
    const { maxBytes, onState } = this.#checkpointMemory()
    const pieces = (this.#checkpoint ??= new ByteQueue())
    pieces.append(new Uint8Array(payload))
    if (pieces.length > maxBytes) throw new FrameError('a checkpoint above its limit')
    if (payload.byteLength === 0) onState(pieces.takeAll())
  }

  #checkpointMemory(): NonNullable<Task['checkpointMemory']> {
    if (this.task.checkpointMemory === undefined) throw new FrameError('a checkpoint of an app that has none')
    return this.task.checkpointMemory
  }

  /** More than a runner's `LogWriter` sends is a flood that would monopolize the node. */
  #addLog(stream: LogStream, payload: Buffer): void {
    this.#printed[stream] += logFrameCost(payload)
    const maxBytes = FORWARDED_LOG_BYTES + 2 * LOG_FRAME_BYTES + this.task.limits.logBytes
    if (payload.byteLength === 0 || this.#printed[stream] > maxBytes)
      throw new FrameError('more output than the log limit')
    this.#logs.add(stream, payload)
  }

  /**
   * Freezes the runner and its timer while the gate is closed or results are under backpressure, since a compromised
   * runner can send results while still computing. If it cannot be frozen for the gate, the task is cancelled: the
   * owner has priority.
   */
  #followPauses(): void {
    if (this.isDone || this.#ended) return
    const isOpen = this.#io.gate?.isOpen !== false
    if (isOpen && !this.#results.isPaused) {
      this.#runner.thaw()
      this.#clock.resume()
    } else if (this.#runner.freeze() || isOpen) this.#clock.pause()
    else this.fail(cancelledFailure())
  }

  #reportCpu(): void {
    this.#io.onCpu?.(this.#runner.newCpuMs())
  }

  #checkMemory(): void {
    const resident = this.#runner.residentBytes()
    if (resident === undefined) return
    this.#peakBytes = Math.max(this.#peakBytes, resident)
    if (resident > this.#maxBytes) this.fail(memoryFailure(this.task.limits))
  }

  #stopClocks(): void {
    this.#clock.stop()
    this.#unsubscribeGate()
    clearInterval(this.#watch)
  }
}

/** Undefined when the app succeeded. */
function reportFailure(report: DoneReport, limits: Limits, entrypoint: string, logs: TaskLogs): Failure | undefined {
  const detail = report.message ?? ''
  switch (report.stop) {
    case 'memory':
      return memoryFailure(limits, detail)
    case 'output-bytes':
      return outputBytesFailure(limits)
    case 'output-files':
      return outputFilesFailure(limits)
    case 'output-invalid':
      return outputInvalidFailure(detail)
    case 'entrypoint':
      return appFailure('ENTRYPOINT_INVALID', `the entrypoint ${entrypoint} ${detail}`)
    case 'trap':
      return appFailure('EXIT_NONZERO', `was stopped by an error it could not handle: ${detail}`, report.exit)
    case undefined:
      break
  }
  if (report.exit === 0) return undefined
  const last = lastLine(logs.stderr)
  return appFailure('EXIT_NONZERO', `exited with code ${report.exit}${last === '' ? '' : `: ${last}`}`, report.exit)
}

function crashFailure(exit: RunnerExit, limits: Limits): Failure {
  if (/out of memory|allocation failed/i.test(exit.stderr)) return memoryFailure(limits)
  const how = exit.signal !== null ? `by ${exit.signal}` : `with code ${exit.code}`
  const last = lastLine(exit.stderr)
  return nodeFailure(
    'SANDBOX_CRASHED',
    `the sandbox process ended ${how} before the app did${last === '' ? '' : `: ${last}`}`
  )
}
