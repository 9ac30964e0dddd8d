import { once } from 'node:events'
import { constants } from 'node:os'
import { MIB } from '../../model/units.ts'
import { addOrphanCpuTime, useCgroupCpuTime } from '../hardware/usage.ts'
import { resultQuotaFailure, cancelledFailure, type Failure, memoryFailure, sandboxFailure } from '../failures.ts'
import { endAllProcesses } from '../first-process.ts'
import type { LogCapture } from '../log-capture.ts'
import { markInGroup } from '../processes.ts'
import { fileSizeRlimit, type ResultArea } from '../result-area.ts'
import { type RunBounds, RunWatch, type Watched } from '../run-watch.ts'
import { killSandbox } from '../sandbox/bubblewrap.ts'
import { type Launched, launchProcess, type ProgramCommand } from './launch.ts'
import type { LaunchShells } from './launch-shells.ts'
import type { ControlGroup, ControlGroups, GroupUsage } from './control-groups.ts'
import { DeletedFiles, ProcessTree } from './process-tree.ts'
import type { ProgramEnd } from './program-outcome.ts'
import { CAN_PIN_PROGRAMS, pinnedTo, withCpus } from './cpu-affinity.ts'

interface ProgramBounds extends RunBounds {
  /** processes and threads */
  readonly processes: number
  /** writable directories, all on one disk */
  readonly areas: readonly [ResultArea, ...ResultArea[]]
  /** without cgroups, memory and process counts are polled */
  readonly groups: ControlGroups | undefined
  /** see `Task` */
  readonly cpus?: number | undefined
  /** see `Task` */
  readonly isTrusted?: boolean | undefined
  /** scheduling priority, 0 to 19 */
  readonly niceness: number
  readonly shells: LaunchShells
  /** identifies its app and its user */
  readonly owner: string
}

/** Timeout for draining output after bubblewrap exits. */
const DRAIN_TIMEOUT_MS = 5000

/**
 * Runs a program under its limits and captures its output. None of its processes survives.
 * @param command receives the program's cgroup, if any
 * @throws if the sandbox could not be created, in which case the program has not run
 */
export async function runProgram(
  command: (group: ControlGroup | undefined, cpus: string | undefined) => Promise<ProgramCommand>,
  bounds: ProgramBounds
): Promise<ProgramEnd> {
  const { groups, limits, processes, cores, niceness } = bounds
  const memoryBytes = limits.memoryMiB * MIB
  const group = await groups?.make({ memoryBytes, cores: cores(), processes, niceness })
  try {
    return await withCpus(bounds.cpus, async cpus => {
      const plain = await command(group, CAN_PIN_PROGRAMS ? cpus : undefined)
      const [file = '', ...args] = pinnedTo(cpus, [plain.file, ...plain.args])
      return await runIn(group, { ...plain, file, args }, bounds)
    })
  } finally {
    await group?.remove()
  }
}

async function runIn(
  group: ControlGroup | undefined,
  command: ProgramCommand,
  bounds: ProgramBounds
): Promise<ProgramEnd> {
  const { limits, logs, niceness, shells, owner } = bounds
  const launch = { ...command, joins: group?.joins ?? [], maxFileBytes: fileSizeRlimit(limits), niceness }
  const launched = command.inNamespaces ? await shells.launch(launch, owner) : launchProcess(launch)
  const { pid, earlierCpuMs } = launched
  const program = new RunningProgram(launched, group, bounds)
  const output = readOutput(launched, logs, first => (program.initMark ??= first))
  const watch = new RunWatch(bounds, program)
  bounds.onStart?.(async () => await program.used())
  const counted = {
    get cpuMs(): number {
      return earlierCpuMs + program.cpuMs
    }
  }
  const uncount = program.reportsCpu && pid !== undefined ? useCgroupCpuTime(pid, counted) : undefined
  let isClean = false
  let drainTimer: NodeJS.Timeout | undefined
  try {
    const { code, signal } = await launched.exited
    // Leftover processes would keep the output open. So would the PID 1 of a bubblewrap that died during its set-up.
    void program.killNamespace()
    drainTimer = setTimeout(() => program.kill(), command.inNamespaces ? DRAIN_TIMEOUT_MS : 0)
    const status = await output
    const wallMs = watch.ranMs
    // keep the watch active meanwhile: a program it has just paused could otherwise never exit
    await program.killNamespace()
    watch.end()
    const { cpuMs, peakBytes, oomKilled } = await program.used()
    // bubblewrap does not reap the sandbox's PID 1
    if (command.inNamespaces) addOrphanCpuTime(cpuMs)
    // bubblewrap reports no exit code if the app's signal to its process group killed it too
    const isConfigured = !command.inNamespaces || status.includes('"exit-code"')
    // Node reports exit code 0 for an unnamed signal, and a shell adds 128
    const isSignalled = code === null || (!isConfigured && (code === 0 || code > 128))
    const exitCode = code === null || (isSignalled && code === 0) ? 128 + signalNumber(signal) : code
    const isMissing = missingProgram(logs.end().stderr) !== undefined
    const hasRun = isConfigured || isMissing || (isSignalled && status.includes('"child-pid"'))
    if (!hasRun && watch.stopped === undefined && !oomKilled)
      throw new Error(logs.end().stderr.trim().slice(-500) || `the sandbox ended with code ${exitCode}`)
    isClean = command.inNamespaces && isConfigured && !program.wasSignalled
    const usage = { wallMs, cpuMs, peakMemoryBytes: peakBytes }
    return { exitCode, oomKilled, usage, stopped: watch.stopped }
  } finally {
    clearTimeout(drainTimer)
    watch.end()
    uncount?.()
    if (!isClean) killSandbox(pid)
    launched.release(isClean)
  }
}

function signalNumber(signal: NodeJS.Signals | null): number {
  return signal === null ? 0 : constants.signals[signal]
}

/**
 * Captures a program's output until it ends, and returns bubblewrap's JSON status.
 * @param onFirst receives the mark of the sandbox's PID 1 once bubblewrap reports it
 */
async function readOutput(launched: Launched, logs: LogCapture, onFirst: (mark?: string) => void): Promise<string> {
  for (const name of ['stdout', 'stderr'] as const) {
    const stream = launched[name]
    stream?.on('data', (bytes: Buffer) => {
      logs.add(name, bytes)
      logs.throttle(stream)
    })
  }
  let status = ''
  launched.status?.setEncoding('utf8').on('data', (text: string) => {
    status = (status + text).slice(-4096)
    onFirst(markInGroup(Number(/"child-pid": (\d+)/.exec(status)?.[1]), launched.pid))
  })
  const streams = [launched.stdout, launched.stderr, launched.status]
  await Promise.allSettled(streams.map(async stream => stream && (await once(stream, 'close'))))
  return status
}

/** More CPU time than this during a pause means that the app's processes resumed each other. */
const MAX_PAUSED_CPU_MS = 100

/** cgroups count threads as processes. Without a cgroup, programs see all cores and start more threads. */
const THREADS_PER_PROCESS = 4

/** Walking /proc and the directories at every check costs several percent of a CPU. */
const TRUSTED_CHECK_MS = 500

/** A running program, measured by its cgroup or else by polling its process tree. */
class RunningProgram implements Watched {
  readonly dir: string
  readonly #bounds: ProgramBounds
  readonly #group: ControlGroup | undefined
  /** the spawned process */
  readonly #root: number | undefined
  readonly #tree: ProcessTree
  #measured: ProcessTree | undefined
  readonly #deleted: DeletedFiles
  #peak: GroupUsage = { cpuMs: 0, peakBytes: 0 }
  /** CPU time when it was paused by SIGSTOP; unset while running */
  #pausedAtMs: number | undefined
  /** initially unset, because the limit may have dropped since the cgroup was created */
  #cores: number | undefined
  #checkedAt = -Infinity
  #stopping: Promise<void> | undefined
  /** mark of the sandbox's PID 1 */
  initMark: string | undefined
  cpuMs = 0
  /** the spawned process may have been sent a signal */
  wasSignalled = false

  constructor({ pid: root, status }: Launched, group: ControlGroup | undefined, bounds: ProgramBounds) {
    this.#bounds = bounds
    this.#group = group
    this.#root = root
    this.dir = bounds.areas[0].path
    this.#tree = new ProcessTree(root ?? 0, { isTrusted: bounds.isTrusted === true })
    if (status === undefined) this.#measured = this.#tree
    this.#deleted = new DeletedFiles(this.dir, bounds.limits.outputBytes)
  }

  /** whether `cpuMs` is kept up to date */
  get reportsCpu(): boolean {
    return this.#group !== undefined && this.#bounds.onCpu !== undefined
  }

  async check(): Promise<Failure | undefined> {
    const { areas, limits, processes, isTrusted } = this.#bounds
    if (isTrusted === true && performance.now() - this.#checkedAt < TRUSTED_CHECK_MS) return undefined
    this.#checkedAt = performance.now()
    for (const area of areas) {
      const full = await area.fullness()
      if (full !== undefined) return resultQuotaFailure(full, limits)
    }
    if (await this.#deleted.exceedQuota(() => Promise.resolve(this.#root ?? 0)))
      return resultQuotaFailure('bytes', limits)
    if (this.#group !== undefined) return undefined
    const now = await this.#measure()
    if (await this.#evadesPause(now)) return cancelledFailure()
    this.#bounds.onCpu?.(Math.max(0, now.cpuMs - this.#peak.cpuMs))
    this.#peak = {
      cpuMs: Math.max(this.#peak.cpuMs, now.cpuMs),
      peakBytes: Math.max(this.#peak.peakBytes, now.peakBytes)
    }
    if (now.peakBytes > limits.memoryMiB * MIB) return memoryFailure(limits)
    if (now.processes > processes) return sandboxFailure(`the app started more than ${processes} processes`)
    const threads = THREADS_PER_PROCESS * processes
    return now.threads > threads ? sandboxFailure(`the app started more than ${threads} threads`) : undefined
  }

  /** In namespaces, the shell and the outer bubblewrap are not the app's, and the shell may have served other tasks. */
  async #measure(): ReturnType<ProcessTree['measure']> {
    if (this.initMark !== undefined)
      this.#measured ??= new ProcessTree(Number.parseInt(this.initMark), { isTrusted: this.#bounds.isTrusted === true })
    return (await this.#measured?.measure()) ?? { cpuMs: 0, peakBytes: 0, processes: 0, threads: 0 }
  }

  async limitCores(): Promise<undefined> {
    const cores = this.#bounds.cores()
    if (cores !== this.#cores) await this.#group?.setCores(cores)
    this.#cores = cores
    if (this.#group !== undefined && this.reportsCpu) await this.#readUsage(this.#group)
  }

  async setPaused(isPaused: boolean): Promise<void> {
    if (this.#group !== undefined) return await this.#group.freeze(isPaused)
    this.wasSignalled = true
    this.#pausedAtMs = undefined
    if (!isPaused) return this.#tree.resume()
    await this.#tree.stop()
    this.#pausedAtMs = (await this.#measure()).cpuMs
  }

  /** Whether the app is evading a pause by sending SIGCONT to its own processes. */
  async #evadesPause({ cpuMs }: GroupUsage): Promise<boolean> {
    const pausedAtMs = this.#pausedAtMs
    if (pausedAtMs === undefined) return false
    const isAwake = cpuMs - pausedAtMs > MAX_PAUSED_CPU_MS || (await this.#tree.hasNew())
    // the pause may have ended meanwhile
    return isAwake && this.#pausedAtMs === pausedAtMs
  }

  /** Spares bubblewrap, whose exit would kill the app at once. */
  async terminate(): Promise<void> {
    this.wasSignalled = true
    if (this.initMark === undefined) return await this.#tree.signal('SIGTERM', { includesRoot: true })
    await new ProcessTree(Number.parseInt(this.initMark)).signal('SIGTERM', { includesRoot: false })
  }

  kill(): void {
    this.wasSignalled = true
    killSandbox(this.#root)
    void this.killNamespace()
  }

  /**
   * Kills everything in the namespace and waits without a timeout. A survivor could swap a result directory for a
   * symlink (TOCTOU) and have host files collected or deleted.
   */
  async killNamespace(): Promise<void> {
    if (this.initMark !== undefined) await (this.#stopping ??= endAllProcesses(this.initMark))
  }

  /** What the program has used so far. */
  async used(): Promise<GroupUsage & { readonly oomKilled: boolean }> {
    if (this.#group === undefined) return { ...this.#peak, oomKilled: false }
    return { ...(await this.#readUsage(this.#group)), oomKilled: await this.#group.ranOutOfMemory() }
  }

  async #readUsage(group: ControlGroup): Promise<GroupUsage> {
    const usage = await group.usage()
    const cpuMs = Math.max(0, usage.cpuMs - this.cpuMs)
    this.cpuMs += cpuMs
    this.#bounds.onCpu?.(cpuMs)
    return usage
  }
}

/** What bubblewrap prints when the program to run is missing or cannot run; undefined for other output. */
export function missingProgram(stderr: string): string | undefined {
  return /^bwrap: execvp (.*)$/m.exec(stderr)?.[1]
}
