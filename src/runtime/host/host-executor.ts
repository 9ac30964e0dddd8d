import { mkdir, readdir } from 'node:fs/promises'
import { availableParallelism, hostname } from 'node:os'
import { join } from 'node:path'
import { Limiter } from '../../util/limits/limiter.ts'
import { errorMessage } from '../../model/errors.ts'
import { type MachineTools, missingTools } from '../../model/machine-tools.ts'
import type { Executor, HostTask, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cacheDirectory, directoryEnv } from '../../util/paths.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { HOST_TAG } from '../../fs/scratch-directory.ts'
import { appFailure, cancelledFailure, type Failure, nodeFailure, sandboxFailure, withoutRun } from '../failures.ts'
import { LogCapture } from '../log-capture.ts'
import { isAlive, processMark } from '../processes.ts'
import { type ResultArea, ResultAreas } from '../result-area.ts'
import { diesWithParent, type RunnerIsolation, type SandboxedOptions } from '../sandbox/isolation.ts'
import { inMemory, selfTest } from '../self-test.ts'
import { RunningTasks } from '../running-tasks.ts'
import { AppDirCache, createTaskDirs, type TaskDirs } from '../task-dirs.ts'
import { entryCommandsOf, noteFallback } from '../entry-commands.ts'
import { APP_DIR } from '../task-layout.ts'
import { ControlGroups } from '../programs/control-groups.ts'
import { hostCommand, type HostRun, writeSyntheticEtc } from './host-sandbox.ts'
import { type FoundProgram, MachinePrograms } from './machine-programs.ts'
import { type ProgramEnd, programOutcome } from '../programs/program-outcome.ts'
import { missingProgram, runProgram } from '../programs/program-run.ts'
import { GpuPool } from '../gpus/pool.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import type { ProgramCommand } from '../programs/launch.ts'
import { LaunchShells } from '../programs/launch-shells.ts'

/** Processes and threads of one task. */
const MAX_PROCESSES = 1024

export interface HostExecutorOptions extends SandboxedOptions {
  readonly isolation: RunnerIsolation
  /** cores for all tasks; default: those of the machine */
  readonly cores?: number
  /** parent of task directories, ideally on the same disk as the inputs; default: the cache */
  readonly scratchDir?: string
  /** the node's data directory, hidden from apps */
  readonly dataDir?: string
  readonly gpus?: GpuPool
}

/**
 * Runs `host` blocks: the owner's apps, using locally installed programs. They see a read-only system and a private
 * directory, but none of the owner's files.
 */
export async function createHostExecutor(options: HostExecutorOptions): Promise<Executor> {
  const mark = processMark() ?? `${process.pid}-0`
  const root = options.scratchDir ?? join(cacheDirectory(), 'host')
  const dir = join(root, `${mark}.${++opened}.${HOST_TAG}`)
  await mkdir(root, { recursive: true, mode: 0o700 })
  // kills a crashed node's apps, which must happen before their directories are removed
  const groups = await ControlGroups.open()
  for (const name of await readdir(root)) {
    const [owner = '', , machine] = name.split('.')
    if (machine !== HOST_TAG || isAlive(owner)) continue
    // apps control this content, so a failure must not block startup
    await removeTree(join(root, name)).catch((error: unknown) =>
      options.log?.(`stale files in ${root} could not be removed: ${errorMessage(error)}`)
    )
  }
  for (const name of ['inputs', 'results', 'tmp']) await mkdir(join(dir, name), { recursive: true, mode: 0o700 })
  await writeSyntheticEtc(join(dir, 'settings'))
  return new MachineExecutor(options, dir, groups)
}

/** Counter for unique directory names within this process. */
let opened = 0

/** Copies its input. */
const SELF_TEST_PROGRAM = 'cat "$TASK_DIR/data.bin" > "$TASK_RESULTS_DIR/copy"\n'

const NO_REQUIREMENTS: HostTask = { programs: [], pythonModules: [], network: 'none' }

class MachineExecutor implements Executor {
  readonly platform = 'host'
  readonly isolation: RunnerIsolation
  readonly #options: HostExecutorOptions
  readonly #dir: string
  readonly #loss: () => string | undefined
  readonly #groups: ControlGroups | undefined
  readonly #slots: Limiter
  readonly #gpus: GpuPool
  readonly #tasks = new RunningTasks()
  readonly #programs = new MachinePrograms()
  readonly #apps: AppDirCache
  readonly #results: ResultAreas
  readonly #tmp: ResultAreas
  readonly #shells: LaunchShells

  constructor(options: HostExecutorOptions, dir: string, groups: ControlGroups | undefined) {
    this.#options = options
    this.isolation = options.isolation
    this.#dir = dir
    this.#loss = new RootedDir(dir).ownerChangeCheck()
    this.#groups = groups
    this.#gpus = options.gpus ?? new GpuPool()
    this.#slots = new Limiter(options.slots)
    this.#apps = new AppDirCache(join(dir, 'apps'))
    this.#shells = new LaunchShells(join(dir, 'shells'))
    const owner = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }
    const survivors = { mayChange: this.isolation !== 'namespaces' }
    this.#results = new ResultAreas(join(dir, 'results'), owner, survivors)
    this.#tmp = new ResultAreas(join(dir, 'tmp'), owner, survivors)
  }

  async tools(): Promise<MachineTools> {
    return await this.#programs.tools()
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await selfTest(this, signal, inMemory('copy.sh', Buffer.from(SELF_TEST_PROGRAM)))
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    return await this.#tasks.run(io, async io => {
      const release = await this.#slots.acquire({ signal: io.signal })
      if (release === undefined) return withoutRun(cancelledFailure())
      try {
        return await this.#run(task, io)
      } catch (error) {
        return withoutRun(io.signal.aborted ? cancelledFailure() : sandboxFailure(errorMessage(error)))
      } finally {
        release()
      }
    })
  }

  async close(): Promise<void> {
    await this.#tasks.close()
    await this.#shells.close()
    if (this.#loss() === undefined) await removeTree(this.#dir)
  }

  async #run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const host = task.host ?? NO_REQUIREMENTS
    const missing = await this.#missing(host)
    if (missing !== undefined) return withoutRun(missing)
    const loss = this.#loss()
    if (loss !== undefined) return withoutRun(sandboxFailure(loss))
    const services = { inputs: join(this.#dir, 'inputs'), apps: this.#apps, areas: this.#results }
    const dirs = await createTaskDirs(task, { ...services, copies: this.isolation !== 'namespaces' }, io.signal)
    try {
      const start = await this.#resolveEntrypoint(task.entrypoint, entryCommandsOf(task, dirs), io)
      if ('failureClass' in start) return withoutRun(start)
      const others = await Promise.all(host.programs.map(async name => await this.#programs.find(name)))
      const programs = [start.program, ...others.filter(found => found !== undefined)]
      const tmp = await this.#tmp.acquire({ bytes: task.limits.outputBytes, files: task.limits.outputFiles })
      try {
        return await this.#gpus.withDevices(
          host.gpus,
          io,
          async gpus => await this.#runIn(dirs, tmp, { task, io, host, gpus, programs, args: start.args })
        )
      } finally {
        await this.#tmp.release(tmp)
      }
    } finally {
      await dirs.remove()
    }
  }

  /** Checks the task's required programs and modules. Discovery is slow, so it is skipped if there are none. */
  async #missing(host: HostTask): Promise<Failure | undefined> {
    if (host.programs.length + host.pythonModules.length === 0) return undefined
    const why = missingTools(host, await this.#programs.tools(), hostname())
    return why === undefined ? undefined : nodeFailure('PROGRAM_MISSING', why.text)
  }

  async #resolveEntrypoint(
    entrypoint: string,
    commands: readonly (readonly string[])[],
    io: TaskIo
  ): Promise<Failure | { program: FoundProgram; args: readonly string[] }> {
    for (const command of commands) {
      const [name = '', ...args] = command
      if (name === `${APP_DIR}/${entrypoint}`) return { program: { path: name, needs: [], env: {} }, args }
      noteFallback(commands, command, io)
      // the sandbox shows only programs on PATH, so a path is left to the next command, which has its name
      const program = name.includes('/') ? undefined : await this.#programs.find(name)
      if (program !== undefined) return { program, args }
    }
    const [name = ''] = commands.find(([first]) => first?.includes('/') === false) ?? []
    const why = missingTools({ programs: [name], pythonModules: [] }, await this.#programs.tools(), hostname())
    return nodeFailure('PROGRAM_MISSING', why?.text ?? `this machine has no ${name} to run ${entrypoint}`)
  }

  async #runIn(dirs: TaskDirs, tmp: ResultArea, { task, io, ...run }: HostRunInput): Promise<TaskOutcome> {
    const { limits } = task
    const { isolation, slots, cores = availableParallelism(), niceness, dataDir } = this.#options
    const logs = new LogCapture(limits.logBytes, io.onLog)
    const command = async (): Promise<ProgramCommand> =>
      await hostCommand(
        {
          ...run,
          dirs,
          tmp: tmp.path,
          settings: join(this.#dir, 'settings'),
          hidden: [...Object.values(directoryEnv()), ...(dataDir === undefined ? [] : [dataDir])],
          memoryMiB: limits.memoryMiB,
          prefix: isolation === 'process' ? await diesWithParent() : []
        },
        isolation
      )
    const end = await runProgram(command, {
      limits,
      processes: MAX_PROCESSES,
      areas: [dirs.area, tmp],
      logs,
      signal: io.signal,
      groups: this.#groups,
      cores: () => Math.min(Math.max(run.host.cores ?? 0, cores / slots), cores, io.cores?.() ?? cores),
      cpus: task.cpus,
      niceness: niceness?.() ?? 0,
      shells: this.#shells,
      owner: `${io.tenant} ${task.bundleKey}`,
      onStart: io.onStart,
      isTrusted: task.isTrusted,
      gate: io.gate
    })
    return (
      notStarted(end, logs, task.entrypoint) ??
      (await programOutcome(end, { task, io, logs, area: dirs.area, scratchDir: this.#dir }))
    )
  }
}

type HostRunInput = Pick<HostRun, 'host' | 'gpus' | 'programs' | 'args'> & { readonly task: Task; readonly io: TaskIo }

/** The outcome if the entry point is not executable or its interpreter is missing. */
function notStarted({ exitCode, usage }: ProgramEnd, logs: LogCapture, entrypoint: string): TaskOutcome | undefined {
  const kept = logs.end()
  const why = exitCode === 0 ? undefined : missingProgram(kept.stderr)
  if (why === undefined) return undefined
  const failure = appFailure('ENTRYPOINT_INVALID', `${entrypoint} could not be started: ${why}`, exitCode)
  return { ok: false, ...failure, usage, logs: kept }
}
