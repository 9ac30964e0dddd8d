import { type ChildProcess, spawn, type StdioOptions } from 'node:child_process'
import { constants } from 'node:os'
import type { Readable } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { addOrphans, countAsTold } from '../hardware/usage.ts'
import type { Limits, LogStream, RunGate, TaskIo, Variables } from '../../model/task.ts'
import { areaFull, cancelledFailure, type Failure, memoryFailure, sandboxFailure } from '../failures.ts'
import { endAllProcesses } from '../first-process.ts'
import type { LogCapture } from '../log-capture.ts'
import { GIVE_WAY, LOCKED_KIB, markInGroup, stepBack } from '../processes.ts'
import { largestFile, type ResultArea } from '../result-area.ts'
import { RunWatch, type Watched } from '../run-watch.ts'
import { endSandbox, withDescriptors } from '../sandbox/bubblewrap.ts'
import { feed } from '../sandbox/isolation.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import type { ControlGroup, ControlGroups, GroupUsage } from './control-groups.ts'
import { DeletedFiles, ProcessTree } from './process-tree.ts'
import type { ProgramEnd } from './program-outcome.ts'

const MIB = 1024 * 1024

export interface ProgramCommand {
  readonly file: string
  readonly args: readonly string[]
  /** the whole environment of the command itself */
  readonly env: Readonly<Record<string, string>>
  readonly cwd?: string
  /**
   * whether bubblewrap is the command: then it says on descriptor 3 how the program ended, and reads `filter` and
   * `inside` on the two that follow
   */
  readonly inNamespaces: boolean
  /** the environment of the program in the namespaces; no argument, because all users of a machine can read those */
  readonly inside?: Variables
  /** of system calls */
  readonly filter?: Uint8Array | undefined
}

interface ProgramBounds {
  readonly limits: Limits
  /** processes and threads */
  readonly processes: number
  /** folders that the program may write, on one disk */
  readonly areas: readonly [ResultArea, ...ResultArea[]]
  readonly logs: LogCapture
  readonly signal: AbortSignal
  readonly gate: RunGate | undefined
  /** see `RunWatch` */
  readonly spentMs?: number
  /** where none can be made, memory and processes are watched from outside */
  readonly groups: ControlGroups | undefined
  /** most that it may use at the moment */
  readonly cores: () => number
  /** told only where it has a control group */
  readonly onCpu?: TaskIo['onCpu']
  readonly onStart?: TaskIo['onStart']
  readonly isWarm?: boolean
  /** scheduling priority, 0 to 19 */
  readonly niceness: number
}

/**
 * Joins control groups, sets what the kernel limits for each process, and becomes the command. It costs a millisecond.
 */
const ENTER = `
while [ "$1" != -- ]; do echo 0 > "$1" || exit 125; shift; done; shift
ulimit -n 4096 2>/dev/null; ulimit -l ${LOCKED_KIB} 2>/dev/null; ulimit -f "$1"; shift
exec "$@"`

/**
 * Puts two pipes and `cat` between a sandbox and the node. What Node gives a process for its output are sockets of this
 * machine's network. They tell its addresses, and carry open files: their reader closes those, for as long as the app
 * likes. They outlast the `kill 0` of an app, which reaches its whole process group.
 *
 * Under root a container has another user, who has to open them as `/dev/stderr`. Their folder keeps all others out.
 */
const RELAY = `
tools=$PATH:/usr/bin:/bin
PATH=$tools mkfifo -m 622 "$1" "$2" || exit 125
relay() { trap '' HUP TERM; PATH=$tools exec cat 3>&- 4>&- 5>&-; }
relay < "$1" &
relay < "$2" >&2 &
exec > "$1" 2> "$2"; shift 2`
/** Longest wait for the rest of the output after bubblewrap has ended, milliseconds. */
const LAST_OUTPUT_MS = 5000

/**
 * Runs a program to its end, reads its output, and holds it to its limits. All its processes are gone afterwards.
 * @param command gets the control group that the program will be in, if there is one
 * @throws when the sandbox could not be made; the program has not run then
 */
export async function runProgram(
  command: (group: ControlGroup | undefined) => Promise<ProgramCommand>,
  bounds: ProgramBounds
): Promise<ProgramEnd> {
  const { groups, limits, processes, cores, niceness } = bounds
  const memoryBytes = limits.memoryMiB * MIB
  const group = await groups?.make({ memoryBytes, cores: cores(), processes, niceness })
  try {
    return await runIn(group, await command(group), bounds)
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
  const blocks = Math.ceil(largestFile(limits) / 512)
  const inside = settingArgs(command.inside ?? {})
  const pipes = command.inNamespaces ? ['stdout', 'stderr'].map(name => `${bounds.areas[0].path}.${name}`) : []
  // before the relay, which a signal of the app can crash too
  const script = GIVE_WAY + (command.inNamespaces ? RELAY : '') + ENTER
  const stdio: StdioOptions = ['ignore', 'pipe', 'pipe', 'pipe']
  if (command.inNamespaces) stdio.push('pipe', 'pipe')
  const words = [...pipes, ...(group?.joins ?? []), '--', String(blocks), command.file, ...command.args]
  const shell = ['/bin/sh', '-c', script, 'sh', ...words]
  const [file = '', ...args] = command.inNamespaces ? withDescriptors(stdio.length, shell) : shell
  const child = spawn(file, args, {
    stdio,
    env: { ...command.env },
    cwd: command.cwd ?? '/',
    // only the process group holds a program's processes together where there are no namespaces, or not yet
    detached: true
  })
  const program = new RunningProgram(child.pid, group, bounds)
  const ended = endOf(child, logs, first => (program.first ??= first))
  const [, , , , filterPipe, insidePipe] = child.stdio as readonly unknown[]
  feed(filterPipe, command.filter)
  feed(insidePipe, inside)
  stepBack(child.pid, niceness)
  const watch = new RunWatch(bounds, program)
  bounds.onStart?.(async () => await program.used())
  const uncount = program.tellsCpu && child.pid !== undefined ? countAsTold(child.pid, program) : undefined
  // what it left running would keep its output open
  child.once('exit', () => {
    if (!command.inNamespaces) return endSandbox(child.pid)
    void program.endInside()
    // its last words are still on their way
    const drained = Promise.race([ended, delay(LAST_OUTPUT_MS, undefined, { ref: false })])
    void drained.then(() => endSandbox(child.pid))
  })
  try {
    const { code, signal, status, failure } = await ended
    if (failure !== undefined) throw failure
    const wallMs = watch.ranMs
    // The watch goes on meanwhile, as a program that it has just paused would never end.
    await program.endInside()
    watch.end()
    const { cpuMs, peakBytes, oomKilled } = await program.used()
    // bubblewrap does not wait for the first process inside
    if (command.inNamespaces) addOrphans(cpuMs)
    // bubblewrap tells no exit code where a signal of the app to its group has ended it too
    const isTold = !command.inNamespaces || status.includes('"exit-code"')
    // for a signal without a name, Node tells the code 0
    const isSignalled = code === null || (code === 0 && !isTold)
    const exitCode = isSignalled ? 128 + (signal === null ? 0 : constants.signals[signal]) : code
    const isMissing = missingProgram(logs.kept.stderr) !== undefined
    const hasRun = isTold || isMissing || (isSignalled && status.includes('"child-pid"'))
    if (!hasRun && watch.stopped === undefined && !oomKilled)
      throw new Error(logs.kept.stderr.trim().slice(-500) || `the sandbox ended with code ${exitCode}`)
    const usage = { wallMs, cpuMs, peakMemoryBytes: peakBytes }
    return { exitCode, oomKilled, usage, stopped: watch.stopped }
  } finally {
    watch.end()
    uncount?.()
    for (const pipe of pipes) await removeFile(pipe)
  }
}

/** Arguments that set an environment, as bubblewrap reads them. */
function settingArgs(env: Variables): Buffer {
  const args = Object.entries(env).flatMap(([name, value]) => ['--setenv', name, value])
  const text = args.map(arg => `${arg}\0`).join('')
  // What follows a null byte would be an argument of its own, such as a folder of this machine to show. They are
  // counted in what is sent: a value from the JSON of others may be a list, whatever its type says.
  if (text.split('\0').length !== args.length + 1) throw new Error('a variable of its environment has a null byte')
  return Buffer.from(text)
}

interface ChildEnd {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** what bubblewrap said of the program */
  readonly status: string
  readonly failure?: Error
}

/** @param onFirst gets the mark of the first process in its namespaces, once bubblewrap has named that */
async function endOf(child: ChildProcess, logs: LogCapture, onFirst: (mark?: string) => void): Promise<ChildEnd> {
  // without free descriptors there are no pipes; `error` follows
  const [, stdout, stderr, statusPipe] = (child.stdio as ChildProcess['stdio'] | undefined) ?? []
  let status = ''
  const read = (name: LogStream, stream: Readable | null | undefined): void => {
    stream?.on('data', (bytes: Buffer) => {
      logs.add(name, bytes)
      logs.slowDown(stream)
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

/** Processor time in a pause, milliseconds. With more, the processes of an app have woken each other up. */
const MOST_RESTING_MS = 100

/** A control group counts threads as processes. Without one, programs see all cores, and start threads for each. */
const THREADS_PER_PROCESS = 4

/** Walking /proc and the directories at every check costs about 10 % of a CPU. Warm apps are the owner's own. */
const WARM_CHECK_MS = 500

/** A program that is measured by its control group, or from outside where it has none. */
class RunningProgram implements Watched {
  readonly folder: string
  readonly #bounds: ProgramBounds
  readonly #group: ControlGroup | undefined
  /** the process that was started; the others come from it */
  readonly #root: number | undefined
  readonly #tree: ProcessTree
  readonly #deleted: DeletedFiles
  #peak: GroupUsage = { cpuMs: 0, peakBytes: 0 }
  /** processor time when it was paused from outside; unset while it runs */
  #pausedAtMs: number | undefined
  /** unset at first: less may be lent by now than when its group was made */
  #cores: number | undefined
  #checkedAt = -Infinity
  #ending: Promise<void> | undefined
  /** mark of the first process in its namespaces */
  first: string | undefined
  cpuMs = 0

  constructor(root: number | undefined, group: ControlGroup | undefined, bounds: ProgramBounds) {
    this.#bounds = bounds
    this.#group = group
    this.#root = root
    this.folder = bounds.areas[0].path
    this.#tree = new ProcessTree(root ?? 0, { isTrusted: bounds.isWarm === true })
    this.#deleted = new DeletedFiles(this.folder, bounds.limits.outputBytes)
  }

  /** whether `cpuMs` is kept up to date */
  get tellsCpu(): boolean {
    return this.#group !== undefined && this.#bounds.onCpu !== undefined
  }

  async check(): Promise<Failure | undefined> {
    const { areas, limits, processes, isWarm } = this.#bounds
    if (isWarm === true && performance.now() - this.#checkedAt < WARM_CHECK_MS) return undefined
    this.#checkedAt = performance.now()
    for (const area of areas) {
      const full = await area.fullness()
      if (full !== undefined) return areaFull(full, limits)
    }
    if (await this.#deleted.areTooMany(() => Promise.resolve(this.#root ?? 0))) return areaFull('bytes', limits)
    if (this.#group !== undefined) return undefined
    const now = await this.#tree.measure()
    if (await this.#isAwake(now)) return cancelledFailure()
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
    if (this.#group !== undefined && this.tellsCpu) await this.#readUsage(this.#group)
  }

  async setPaused(isPaused: boolean): Promise<void> {
    if (this.#group !== undefined) return await this.#group.freeze(isPaused)
    this.#pausedAtMs = undefined
    if (!isPaused) return this.#tree.resume()
    await this.#tree.stop()
    this.#pausedAtMs = (await this.#tree.measure()).cpuMs
  }

  /** Whether the app goes on in a pause. Stopped processes go on when one of their own tells them to. */
  async #isAwake({ cpuMs }: GroupUsage): Promise<boolean> {
    const pausedAtMs = this.#pausedAtMs
    if (pausedAtMs === undefined) return false
    const isAwake = cpuMs - pausedAtMs > MOST_RESTING_MS || (await this.#tree.hasNew())
    // the pause may have ended meanwhile
    return isAwake && this.#pausedAtMs === pausedAtMs
  }

  kill(): void {
    endSandbox(this.#root)
    void this.endInside()
  }

  /**
   * Resolves once nothing runs in its namespaces, however long that takes. What is left could swap a folder of its
   * results for a link, and have files of this machine collected or removed.
   */
  async endInside(): Promise<void> {
    if (this.first !== undefined) await (this.#ending ??= endAllProcesses(this.first))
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
