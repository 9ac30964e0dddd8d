import { existsSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import type Docker from 'dockerode'
import { errorMessage } from '../../model/errors.ts'
import type { LogStream } from '../../model/task.ts'
import { abortable, deadline } from '../../util/deadline.ts'
import {
  resultQuotaFailure,
  cancelledFailure,
  type Failure,
  sandboxFailure,
  TaskFailure,
  type ExceededQuota
} from '../failures.ts'
import type { LogCapture } from '../log-capture.ts'
import { userCoreLimitBytes, processFile } from '../processes.ts'
import { DeletedFiles } from '../programs/process-tree.ts'
import type { ProgramEnd } from '../programs/program-outcome.ts'
import { type RunBounds, RunWatch, type Watched } from '../run-watch.ts'
import { nanoCpus } from './container-spec.ts'
import { libpodRequest, engineGone, type EngineInfo, engineIsGone, killProcesses, statusOf } from './engine.ts'
import type { ResultArea } from '../result-area.ts'
import type { SocketLimits } from './socket-limits.ts'
import type { UsageReader } from './usage.ts'
import { runFile } from '../../util/run-file.ts'
import { succeeds } from '../../util/fallible.ts'

interface ContainerBounds extends RunBounds {
  readonly engine: Pick<EngineInfo, 'name' | 'rootless' | 'limitsMemory'>
  readonly area: ResultArea
  readonly usage: UsageReader
  readonly sockets: Pick<SocketLimits, 'around'>
  /** totals across containers */
  readonly used: { cpuMs: number }
  /** awaited after attaching; under Podman, PID 1 already exists then and is waiting to start */
  readonly beforeStart?: ((container: Docker.Container) => Promise<void>) | undefined
  /** installs the firewall once PID 1 runs; the container is killed if this fails */
  readonly fence?: ((pid: number, containerId: string) => Promise<void>) | undefined
  /** CPU limit at creation, which may be long before the container gets a slot */
  readonly madeCores: number
}

/** The program is missing from the image or not executable. The caller may try another. */
export class ProgramMissing extends Error {
  /** task time used so far; undefined if no container started */
  readonly wallMs: number | undefined

  constructor(message: string, wallMs?: number) {
    super(message)
    this.wallMs = wallMs
  }
}

/**
 * Runs a container to completion and captures its output. Kills it on abort or when it exceeds a task limit.
 * @throws ProgramMissing if its program could not start
 */
export async function runContainer(container: Docker.Container, bounds: ContainerBounds): Promise<ProgramEnd> {
  const { engine, limits, signal, logs } = bounds
  let output: Output | undefined
  const running = new RunningContainer(container, bounds)
  let watch: RunWatch | undefined
  try {
    const { ended } = await bounds.sockets.around(container.id, limits.memoryMiB * 1024 * 1024, async () => {
      output = await started(attachOutput(container, logs, () => running.pollOomKills()))
      if (engine.name === 'podman' && engine.rootless) await disableCoreDumps(container)
      await bounds.beforeStart?.(container)
      await started(container.start())
      return output
    })
    watch = new RunWatch(bounds, running)
    bounds.onStart?.(async () => {
      running.pollOomKills()
      await running.readUsage()
      return { ...running.peak, oomKilled: await running.ranOutOfMemory }
    })
    // a short-lived container exits before the first poll
    void running.readUsage()
    const firewallInstalled = running.fence()
    const end = await Promise.race([container.wait() as Promise<{ StatusCode: number }>, watch.lost])
    if (end === undefined) throw new TaskFailure(engineGone())
    const wallMs = watch.ranMs
    watch.end()
    await ended()
    const oomKilled =
      (await running.ranOutOfMemory) || (end.StatusCode !== 0 && (await container.inspect()).State.OOMKilled)
    const missing = missingProgram(end.StatusCode, logs)
    if (missing !== undefined) throw new ProgramMissing(missing, wallMs)
    const { cpuMs, peakBytes } = running.peak
    const firewallFailure = await firewallInstalled
    const stopped = watch.stopped ?? (end.StatusCode === 137 ? firewallFailure : undefined)
    const isFull = peakBytes >= limits.memoryMiB * 1024 * 1024 * 0.98
    return {
      exitCode: end.StatusCode,
      oomKilled: oomKilled || (end.StatusCode === 137 && stopped === undefined && isFull),
      usage: { wallMs, cpuMs, peakMemoryBytes: peakBytes },
      stopped
    }
  } catch (error) {
    if (error instanceof ProgramMissing || error instanceof TaskFailure) throw error
    if (engineIsGone(error)) throw new TaskFailure(signal.aborted ? cancelledFailure() : engineGone())
    if (watch?.stopped !== undefined) throw new TaskFailure(watch.stopped)
    throw error
  } finally {
    watch?.end()
    output?.close()
  }
}

const COMMAND_TIMEOUT_MS = 10_000

/**
 * Disables core dumps, since rootless Podman may silently drop rlimits. The host's crash handler would write an app's
 * whole address space, including gigabytes of untouched pages, and keep it after the task.
 * @param container must be attached, so that PID 1 exists and is waiting to start
 */
async function disableCoreDumps(container: Docker.Container): Promise<void> {
  const { Pid } = (await container.inspect()).State
  // the pid is meaningless here if the engine runs in a VM
  if ((await processFile(Pid, 'mountinfo'))?.includes(container.id) !== true) return
  const args = [`--pid=${Pid}`, `--core=${userCoreLimitBytes()}`]
  await runFile('prlimit', args, { timeout: COMMAND_TIMEOUT_MS }).catch((error: unknown) => {
    throw new TaskFailure(sandboxFailure(`it needs prlimit of the package "util-linux": ${errorMessage(error)}`))
  })
}

const NO_PROGRAM =
  /executable file|no such file or directory|not found in \$PATH|exec format error|permission denied|is a directory|argument list too long/i

/**
 * Turns the error for a missing program into ProgramMissing; others mean that the engine failed. Podman reports it when
 * the output is attached, Docker at the start.
 */
async function started<T>(step: Promise<T>): Promise<T> {
  try {
    return await step
  } catch (error) {
    const text = (error as { json?: { message?: string }; message: string }).json?.message ?? (error as Error).message
    if (statusOf(error) === undefined || !/exec/.test(text) || !NO_PROGRAM.test(text)) throw error
    throw new ProgramMissing(text.replace(/^.*?(exec:|executable file)/s, '$1').trim())
  }
}

function missingProgram(exitCode: number, logs: LogCapture): string | undefined {
  if (![1, 126, 127].includes(exitCode)) return undefined
  const { stdout, stderr } = logs.end()
  return stdout === '' ? INIT_FAILURE.exec(stderr)?.[1] : undefined
}

const PERIOD_US = 100_000

/** Podman rejects or silently ignores Docker's update request. */
async function setCores(container: Docker.Container, engine: EngineInfo['name'], cores: number): Promise<void> {
  if (engine === 'docker') {
    await container.update({ NanoCpus: nanoCpus(cores) })
    return
  }
  const cpu = { quota: Math.round((nanoCpus(cores) / 1e9) * PERIOD_US), period: PERIOD_US }
  await libpodRequest(container, 'POST', `containers/${container.id}/update`, { cpu })
}

/** CPU shares vary slightly with the number of tasks; that does not justify discarding a task's work. */
const CORES_TOLERANCE = 1.25
const EXIT_TIMEOUT_MS = 10_000
/** Kept short, because a live container that failed to pause keeps running meanwhile. */
const PAUSE_EXIT_TIMEOUT_MS = 1000

/** A running container, measured through cgroup and proc files. */
class RunningContainer implements Watched {
  readonly dir: string
  readonly #container: Docker.Container
  readonly #bounds: ContainerBounds
  readonly #deleted: DeletedFiles
  #firstProcess: number | undefined
  /** the limit last requested from the engine */
  #requestedCores: number
  #appliedCores: number
  peak = { cpuMs: 0, peakBytes: 0 }
  /** as observed by `pollOomKills` */
  ranOutOfMemory = Promise.resolve(false)

  constructor(container: Docker.Container, bounds: ContainerBounds) {
    this.#container = container
    this.#bounds = bounds
    this.#requestedCores = this.#appliedCores = bounds.madeCores
    this.dir = bounds.area.path
    this.#deleted = new DeletedFiles(this.dir, bounds.limits.outputBytes)
  }

  get cpuMs(): number {
    return this.peak.cpuMs
  }

  async check(): Promise<Failure | undefined> {
    const full = await this.#exceededQuota().catch(() => undefined)
    return full === undefined ? undefined : resultQuotaFailure(full, this.#bounds.limits)
  }

  async readUsage(): Promise<void> {
    const { usage, used, onCpu } = this.#bounds
    const sample = await usage.read(this.#container.id)
    const cpuMs = Math.max(0, (sample?.cpuMs ?? 0) - this.peak.cpuMs)
    used.cpuMs += cpuMs
    onCpu?.(cpuMs)
    if (sample !== undefined)
      this.peak = {
        cpuMs: Math.max(this.peak.cpuMs, sample.cpuMs),
        peakBytes: Math.max(this.peak.peakBytes, sample.peakBytes)
      }
  }

  /** Podman before 5 does not report OOM kills, so read them from the cgroup while it exists. */
  pollOomKills(): void {
    const checks = [this.ranOutOfMemory, this.#bounds.usage.ranOutOfMemory(this.#container.id)]
    this.ranOutOfMemory = Promise.all(checks).then(found => found.includes(true))
  }

  /** Installs the firewall. On error, kills the container and returns the failure. */
  async fence(): Promise<Failure | undefined> {
    try {
      await this.#bounds.fence?.(await this.#findProcess(), this.#container.id)
      return undefined
    } catch (error) {
      if (await this.#hasEnded()) return undefined
      await this.kill()
      return sandboxFailure(`its firewall could not be installed: ${errorMessage(error)}`)
    }
  }

  /** The engine learns of an exit later than the kernel, and /proc may hide the process from this node. */
  async #hasEnded(): Promise<boolean> {
    // `ns/net` is unsuitable; see `markByNsPids`
    if (existsSync(`/proc/${this.#firstProcess ?? 0}/net/dev`)) return false
    // a process whose main thread alone has exited looks the same
    await killProcesses(this.#container)
    return await this.#endsWithin(EXIT_TIMEOUT_MS)
  }

  async #endsWithin(ms: number): Promise<boolean> {
    return await succeeds(abortable(this.#container.wait(), deadline(ms)))
  }

  /** Applies the current CPU limit. Not every runtime supports that; a task left far above it is cancelled. */
  async limitCores(): Promise<Failure | undefined> {
    this.pollOomKills()
    await this.readUsage()
    const { engine } = this.#bounds
    const cores = this.#bounds.cores()
    if (cores === this.#requestedCores) return undefined
    this.#requestedCores = cores
    try {
      await setCores(this.#container, engine.name, cores)
      this.#appliedCores = cores
      return undefined
    } catch {
      // without cgroups, a replacement container would not be limited either
      return this.#appliedCores <= cores * CORES_TOLERANCE || !engine.limitsMemory ? undefined : cancelledFailure()
    }
  }

  async setPaused(isPaused: boolean): Promise<void> {
    await (isPaused ? this.#container.pause() : this.#container.unpause()).catch(async (error: unknown) => {
      // pausing also fails for a container that has just finished
      if (!(await this.#endsWithin(PAUSE_EXIT_TIMEOUT_MS))) throw error
    })
  }

  /** Errors surface through the pending `wait()`. */
  async terminate(): Promise<void> {
    await this.#container.kill({ signal: 'SIGTERM' })
  }

  async kill(): Promise<void> {
    await Promise.allSettled([killProcesses(this.#container), this.#container.kill({ signal: 'SIGKILL' })])
  }

  async #exceededQuota(): Promise<ExceededQuota | undefined> {
    const full = await this.#bounds.area.fullness()
    // only root can list a container's open files
    if (full !== undefined || process.getuid?.() !== 0) return full
    return (await this.#deleted.exceedQuota(() => this.#findProcess())) ? 'bytes' : undefined
  }

  async #findProcess(): Promise<number> {
    return (this.#firstProcess ??= (await this.#container.inspect()).State.Pid)
  }
}

/** Matches the entire stderr when Docker's or Podman's init fails to exec the program. */
export const INIT_FAILURE = /^(?:\[FATAL tini \(\d+\)\]|ERROR \(catatonit:\d+\): failed to) (exec [^\n]*)\n$/

/** Timeout for draining output after the container exits. */
const DRAIN_TIMEOUT_MS = 5000

interface Output {
  readonly ended: () => Promise<void>
  readonly close: () => void
}

/** Reads a container's output into `logs`. Call it before the container starts, or the first bytes are lost. */
async function attachOutput(container: Docker.Container, logs: LogCapture, onEnd: () => void): Promise<Output> {
  const stream = (await container.attach({ stream: true, stdout: true, stderr: true })) as unknown as Readable
  const demux = new Demux((name, bytes) => logs.add(name, bytes))
  stream.on('data', (bytes: Buffer) => {
    demux.push(bytes)
    logs.throttle(stream)
  })
  stream.once('end', onEnd)
  // An engine that dies breaks the stream. The wait for the container reports that.
  stream.on('error', () => undefined)
  return {
    ended: async () =>
      await finished(stream, { writable: false, signal: deadline(DRAIN_TIMEOUT_MS) }).catch(() => undefined),
    close: () => stream.destroy()
  }
}

const HEADER_BYTES = 8

/**
 * Demultiplexes an engine's attach stream. Each frame has a header with its stream (1 or 2) and length. Iterative and
 * zero-copy, because an app may emit a million one-byte frames.
 */
export class Demux {
  readonly #onPiece: (stream: LogStream, bytes: Uint8Array) => void
  readonly #header = Buffer.alloc(HEADER_BYTES)
  #headerBytes = 0
  #stream: LogStream = 'stdout'
  #missing = 0

  constructor(onPiece: (stream: LogStream, bytes: Uint8Array) => void) {
    this.#onPiece = onPiece
  }

  push(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.byteLength;) {
      if (this.#missing > 0) {
        const piece = bytes.subarray(at, at + this.#missing)
        this.#onPiece(this.#stream, piece)
        this.#missing -= piece.byteLength
        at += piece.byteLength
        continue
      }
      const part = bytes.subarray(at, at + HEADER_BYTES - this.#headerBytes)
      this.#header.set(part, this.#headerBytes)
      this.#headerBytes += part.byteLength
      at += part.byteLength
      if (this.#headerBytes < HEADER_BYTES) return
      this.#headerBytes = 0
      this.#stream = this.#header[0] === 2 ? 'stderr' : 'stdout'
      this.#missing = this.#header.readUInt32BE(4)
    }
  }
}
