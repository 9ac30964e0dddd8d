import { type ChildProcess, spawn, type StdioOptions } from 'node:child_process'
import { constants } from 'node:os'
import type { Readable } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { MIB } from '../../model/units.ts'
import { addOrphanCpuTime, useCgroupCpuTime } from '../hardware/usage.ts'
import type { LogStream, Variables } from '../../model/task.ts'
import { resultQuotaFailure, cancelledFailure, type Failure, memoryFailure, sandboxFailure } from '../failures.ts'
import { endAllProcesses } from '../first-process.ts'
import type { LogCapture } from '../log-capture.ts'
import { APP_SHELL_PRELUDE, MEMLOCK_KIB, markInGroup, reniceProcess } from '../processes.ts'
import { fileSizeRlimit, type ResultArea } from '../result-area.ts'
import { type RunBounds, RunWatch, type Watched } from '../run-watch.ts'
import { killSandbox, withDescriptors } from '../sandbox/bubblewrap.ts'
import { feed } from '../sandbox/isolation.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import type { ControlGroup, ControlGroups, GroupUsage } from './control-groups.ts'
import { DeletedFiles, ProcessTree } from './process-tree.ts'
import type { ProgramEnd } from './program-outcome.ts'
import { CAN_PIN_PROGRAMS, pinnedTo, withCpus } from './cpu-affinity.ts'

export interface ProgramCommand {
  readonly file: string
  readonly args: readonly string[]
  /** complete environment of the outer command */
  readonly env: Readonly<Record<string, string>>
  readonly cwd?: string
  /** true for bubblewrap, which reports status on fd 3 and reads `filter` and `inside` from fds 4 and 5 */
  readonly inNamespaces: boolean
  /** environment inside the sandbox; not passed as arguments, which all local users can read */
  readonly inside?: Variables
  readonly filter?: Uint8Array | undefined
}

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
}

/** Joins the cgroups, sets rlimits and execs the command. Costs about 1 ms. */
const ENTER = `
while [ "$1" != -- ]; do echo 0 > "$1" || exit 125; shift; done; shift
ulimit -n 4096 2>/dev/null; ulimit -l ${MEMLOCK_KIB} 2>/dev/null; ulimit -f "$1"; shift
exec "$@"`

/**
 * Relays output through two FIFOs and `cat`. Node's stdio pipes are sockets in the host's network namespace: they leak
 * its addresses and can carry descriptors whose close blocks the reader for as long as the app likes. The relays
 * survive an app's `kill 0`.
 *
 * The FIFOs are world-writable because a root node's container user must open them as `/dev/stderr`. Their directory
 * keeps everyone else out.
 */
const RELAY = `
tools=$PATH:/usr/bin:/bin
PATH=$tools mkfifo -m 622 "$1" "$2" || exit 125
relay() { trap '' HUP TERM; PATH=$tools exec cat 3>&- 4>&- 5>&-; }
relay < "$1" &
relay < "$2" >&2 &
exec > "$1" 2> "$2"; shift 2`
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
  const { limits, logs, niceness } = bounds
  const blocks = Math.ceil(fileSizeRlimit(limits) / 512)
  const inside = setenvArgs(command.inside ?? {})
  const pipes = command.inNamespaces ? ['stdout', 'stderr'].map(name => `${bounds.areas[0].path}.${name}`) : []
  // the prelude also covers the relay, which an app's signal can crash
  const script = APP_SHELL_PRELUDE + (command.inNamespaces ? RELAY : '') + ENTER
  const stdio: StdioOptions = ['ignore', 'pipe', 'pipe', 'pipe']
  if (command.inNamespaces) stdio.push('pipe', 'pipe')
  const scriptArgs = [...pipes, ...(group?.joins ?? []), '--', String(blocks), command.file, ...command.args]
  const shell = ['/bin/sh', '-c', script, 'sh', ...scriptArgs]
  const [file = '', ...args] = command.inNamespaces ? withDescriptors(stdio.length, shell) : shell
  const child = spawn(file, args, {
    stdio,
    env: { ...command.env },
    cwd: command.cwd ?? '/',
    // without a PID namespace, or before it exists, only the process group ties the processes together
    detached: true
  })
  const program = new RunningProgram(child.pid, group, bounds)
  const ended = endOf(child, logs, first => (program.initMark ??= first))
  const [, , , , filterPipe, insidePipe] = child.stdio as readonly unknown[]
  feed(filterPipe, command.filter)
  feed(insidePipe, inside)
  reniceProcess(child.pid, niceness)
  const watch = new RunWatch(bounds, program)
  bounds.onStart?.(async () => await program.used())
  const uncount = program.reportsCpu && child.pid !== undefined ? useCgroupCpuTime(child.pid, program) : undefined
  // leftover processes would keep the output open
  child.once('exit', () => {
    if (!command.inNamespaces) return killSandbox(child.pid)
    void program.killNamespace()
    // let the relay drain first
    const drained = Promise.race([ended, delay(DRAIN_TIMEOUT_MS, undefined, { ref: false })])
    void drained.then(() => killSandbox(child.pid))
  })
  try {
    const { code, signal, status, failure } = await ended
    if (failure !== undefined) throw failure
    const wallMs = watch.ranMs
    // keep the watch active meanwhile: a program it has just paused could otherwise never exit
    await program.killNamespace()
    watch.end()
    const { cpuMs, peakBytes, oomKilled } = await program.used()
    // bubblewrap does not reap the sandbox's PID 1
    if (command.inNamespaces) addOrphanCpuTime(cpuMs)
    // bubblewrap reports no exit code if the app's signal to its process group killed it too
    const isConfigured = !command.inNamespaces || status.includes('"exit-code"')
    // Node reports exit code 0 for an unnamed signal
    const isSignalled = code === null || (code === 0 && !isConfigured)
    const exitCode = isSignalled ? 128 + (signal === null ? 0 : constants.signals[signal]) : code
    const isMissing = missingProgram(logs.end().stderr) !== undefined
    const hasRun = isConfigured || isMissing || (isSignalled && status.includes('"child-pid"'))
    if (!hasRun && watch.stopped === undefined && !oomKilled)
      throw new Error(logs.end().stderr.trim().slice(-500) || `the sandbox ended with code ${exitCode}`)
    const usage = { wallMs, cpuMs, peakMemoryBytes: peakBytes }
    return { exitCode, oomKilled, usage, stopped: watch.stopped }
  } finally {
    watch.end()
    uncount?.()
    for (const pipe of pipes) await removeFile(pipe)
  }
}

/** Encodes an environment for bubblewrap's `--args`. */
function setenvArgs(env: Variables): Buffer {
  const args = Object.entries(env).flatMap(([name, value]) => ['--setenv', name, value])
  const text = args.map(arg => `${arg}\0`).join('')
  // A NUL byte would inject arguments, such as a host mount. Check the encoded text, because a value from untrusted
  // JSON may be an array despite its type.
  if (text.split('\0').length !== args.length + 1) throw new Error('a variable of its environment has a null byte')
  return Buffer.from(text)
}

interface ChildEnd {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** bubblewrap's JSON status output */
  readonly status: string
  readonly failure?: Error
}

/** @param onFirst receives the mark of the sandbox's PID 1 once bubblewrap reports it */
async function endOf(child: ChildProcess, logs: LogCapture, onFirst: (mark?: string) => void): Promise<ChildEnd> {
  // without free descriptors there are no pipes; `error` follows
  const [, stdout, stderr, statusPipe] = (child.stdio as ChildProcess['stdio'] | undefined) ?? []
  let status = ''
  const read = (name: LogStream, stream: Readable | null | undefined): void => {
    stream?.on('data', (bytes: Buffer) => {
      logs.add(name, bytes)
      logs.throttle(stream)
    })
  }
  read('stdout', stdout)
  read('stderr', stderr)
  ;(statusPipe as Readable | undefined)?.setEncoding('utf8').on('data', (text: string) => {
    status = (status + text).slice(-4096)
    onFirst(markInGroup(Number(/"child-pid": (\d+)/.exec(status)?.[1]), child.pid))
  })
  return await new Promise(resolve => {
    child.once('error', failure => {
      if (child.pid === undefined) resolve({ code: null, signal: null, status, failure })
    })
    child.once('close', (code, signal) => resolve({ code, signal, status }))
  })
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

  constructor(root: number | undefined, group: ControlGroup | undefined, bounds: ProgramBounds) {
    this.#bounds = bounds
    this.#group = group
    this.#root = root
    this.dir = bounds.areas[0].path
    this.#tree = new ProcessTree(root ?? 0, { isTrusted: bounds.isTrusted === true })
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
    const now = await this.#tree.measure()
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

  async limitCores(): Promise<undefined> {
    const cores = this.#bounds.cores()
    if (cores !== this.#cores) await this.#group?.setCores(cores)
    this.#cores = cores
    if (this.#group !== undefined && this.reportsCpu) await this.#readUsage(this.#group)
  }

  async setPaused(isPaused: boolean): Promise<void> {
    if (this.#group !== undefined) return await this.#group.freeze(isPaused)
    this.#pausedAtMs = undefined
    if (!isPaused) return this.#tree.resume()
    await this.#tree.stop()
    this.#pausedAtMs = (await this.#tree.measure()).cpuMs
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
    if (this.initMark === undefined) return await this.#tree.signal('SIGTERM', { includesRoot: true })
    await new ProcessTree(Number.parseInt(this.initMark)).signal('SIGTERM', { includesRoot: false })
  }

  kill(): void {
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
