import { PARAMS_VALIDATOR_PROGRAM } from '../../data/blocks/params.ts'
import { blockEnvironment, type EnvironmentInput } from '../../data/blocks/task-inputs.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { checkPart, PROGRAM_ENTRY, programBundle, programOfEngine } from '../../data/engines/optional-dependencies.ts'
import { ENGINE_PROCESS, type ProcessLimits } from '../../data/engines/process/engine-process.ts'
import { FAILURE_MARK } from '../../data/engines/programs/program.ts'
import { forwardWarnings, type Warn } from '../../data/engines/warnings.ts'
import type { Block, ProgramEngine } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobSpec } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import { missingTools } from '../../model/machine-tools.ts'
import type { Executor, Limits, Task, TaskIo, Usage } from '../../model/task.ts'
import { cachedProgramSource } from '../../util/program-files.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { runBlock, runQueuedForUser } from './run-block.ts'
import { acquireUserPermit } from './user-permits.ts'
import { taskTimeoutRemedy } from '../remedies.ts'
import { COMPARATOR } from '../../data/compare/run-comparator.ts'
import { isObject, tryParseJson } from '../../util/json.ts'
import { pick } from '../../util/pick.ts'

/** Preloads all programs that a job may need, so that an upgrade can replace their files. */
export function preloadPrograms(): void {
  const ofEngines = builtinEngines.list().flatMap(engine => ('program' in engine ? [programOfEngine(engine)] : []))
  for (const name of [PARAMS_VALIDATOR_PROGRAM, ENGINE_PROCESS, programOfEngine(COMPARATOR), ...ofEngines])
    cachedProgramSource(name)
}

/** A step of a job that runs in a sandbox of the coordinator: a block, or a built-in engine that is a program. */
export interface EngineRun extends Pick<Task, 'input' | 'extraFiles' | 'extraInputs'>, Pick<TaskIo, 'collect'> {
  readonly engine: Block | ProgramEngine
  readonly jobId: string
  readonly user: string
  readonly spec: JobSpec
  /** for an assembler */
  readonly chunkCount?: number
  readonly signal: AbortSignal
  /** whether engine output goes to the job log */
  readonly keepsLog: boolean
  readonly warn?: Warn
}

/** `chunk` is the step's pseudo chunk index in the log. */
const STEPS = {
  partitioner: { name: 'partition', output: 'CHUNKS_DIR', chunk: -1 },
  assembler: { name: 'assemble', output: 'OUTPUT_DIR', chunk: -2 }
} as const

/** The platform on which a step runs and may queue; empty if it needs no sandbox. */
export function platformOfEngine(step: 'partition' | 'assemble', { partitioner, assembler, source }: JobSpec): string {
  const choice = step === 'partition' ? partitioner : assembler
  if ('block' in choice) return choice.block.manifest.platform
  const { builtin } = choice
  const engine = step === 'partition' ? builtinEngines.partitioner(builtin, source) : builtinEngines.assembler(builtin)
  return engine !== undefined && 'program' in engine ? 'host' : ''
}

/** @throws NS_E_ENGINE_FAILED */
export async function runEngine(
  io: CoordinatorIo,
  kind: keyof typeof STEPS,
  { engine, jobId, spec, chunkCount, keepsLog, ...run }: EngineRun
): Promise<void> {
  const { name, output, chunk } = STEPS[kind]
  const onLog: TaskIo['onLog'] = (stream, text) => io.logs.add({ jobId, chunk, epoch: 0 }, kind, stream, text)
  const common = {
    ...run,
    id: `${jobId}-${name}`,
    env: { kind, params: spec.params[kind], jobId, taskId: `t-${jobId.slice(2)}-${name}`, chunkCount },
    limits: engineLimits(spec.config.taskTimeout),
    ...(keepsLog ? { onLog } : {})
  }
  if ('program' in engine) {
    await runEngineProgram(io, { ...common, engine })
    return
  }
  const outcome = await runBlock(io, { ...common, block: engine, output, images: spec.images })
  forwardWarnings(outcome.logs.stderr, run.warn)
  if (outcome.ok) return
  run.signal.throwIfAborted()
  throw new NightshiftError('NS_E_ENGINE_FAILED', `the ${kind} ${engine.manifest.name} failed: ${outcome.message}`, {
    remedy: outcome.code === 'TIMEOUT' ? taskTimeoutRemedy({ id: jobId, spec }) : `nightshift job logs ${jobId}`
  })
}

/** An engine processes the whole job, so its limits exceed an app's per-chunk limits. */
const ENGINE_MEMORY_MIB = 2048
const ENGINE_OUTPUT_BYTES = 16 * 1024 ** 3
const ENGINE_OUTPUT_FILES = 1_000_000

export function engineLimits(taskTimeoutSeconds: number): Limits {
  return {
    wallMs: taskTimeoutSeconds * 1000,
    memoryMiB: ENGINE_MEMORY_MIB,
    outputBytes: ENGINE_OUTPUT_BYTES,
    outputFiles: ENGINE_OUTPUT_FILES,
    logBytes: LIMITS.attemptLogBytes
  }
}

interface ProgramRun
  extends
    Pick<Task, 'id' | 'input' | 'extraFiles' | 'extraInputs' | 'limits'>,
    Pick<TaskIo, 'signal' | 'collect' | 'onLog'> {
  /** selects the per-user queue; see `runQueuedForUser` */
  readonly user?: string
  readonly engine: ProgramEngine
  readonly env: EnvironmentInput
  readonly warn?: Warn
}

/**
 * Checks that this coordinator can run an engine, before a job with it starts.
 * @throws NS_E_PLATFORM with the command that installs what is missing
 */
export async function checkProgram(io: Pick<CoordinatorIo, 'executors'>, engine: ProgramEngine): Promise<void> {
  const executor = sandboxFor(io, engine)
  const needs = { programs: engine.program.programs, pythonModules: [] }
  const tools = needs.programs.length === 0 ? undefined : await executor.tools?.()
  const missing = tools === undefined ? undefined : missingTools(needs, tools, 'of the coordinator')
  if (missing !== undefined) {
    const [why = '', ...install] = missing.text.split(': ')
    throw new NightshiftError('NS_E_PLATFORM', `the engine ${engine.name} cannot run: the ${why}`, {
      remedy: `install it there: ${install.join(': ')}`
    })
  }
  await checkPart(engine)
}

function sandboxFor({ executors }: Pick<CoordinatorIo, 'executors'>, { name }: ProgramEngine): Executor {
  const executor = executors.get('host')
  if (executor !== undefined) return executor
  throw new NightshiftError(
    'NS_E_PLATFORM',
    `the engine ${name} reads its files in a sandbox, and this coordinator has none for programs of the machine`,
    { remedy: 'install bubblewrap where the coordinator runs, and restart it; see "nightshift doctor"' }
  )
}

/**
 * Runs a program engine in a coordinator sandbox.
 * @throws NS_E_ENGINE_FAILED with the file, position and remedy that the program reported
 */
export async function runEngineProgram(io: Pick<CoordinatorIo, 'executors'>, run: ProgramRun): Promise<Usage> {
  const { engine, signal } = run
  const bundle = await programBundle(engine)
  const outcome = await runQueuedForUser(
    sandboxFor(io, engine),
    run.user ?? '',
    {
      ...pick(run, ['id', 'input', 'extraFiles', 'extraInputs', 'limits']),
      kind: engine.kind,
      platform: 'host',
      entrypoint: PROGRAM_ENTRY,
      bundle: bundle.files,
      bundleKey: bundle.key,
      output: engine.kind === 'partitioner' ? 'CHUNKS_DIR' : 'OUTPUT_DIR',
      env: { ...blockEnvironment(run.env), ENGINE: engine.name },
      host: { programs: engine.program.programs, pythonModules: [], network: 'none' }
    },
    pick(run, ['signal', 'collect', 'onLog'])
  )
  forwardWarnings(outcome.logs.stderr, run.warn)
  if (outcome.ok) return outcome.usage
  signal.throwIfAborted()
  const reported = failureIn(outcome.logs.stderr)
  throw new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `the ${engine.kind} ${engine.name} failed: ${reported?.message ?? outcome.message}`,
    reported?.remedy === undefined ? {} : { remedy: reported.remedy }
  )
}

/** The last failure that the program reported. Untrusted, as its input may have compromised it. */
function failureIn(stderr: string): { readonly message: string; readonly remedy?: string } | undefined {
  const line = stderr.split('\n').findLast(text => text.startsWith(FAILURE_MARK))
  if (line === undefined) return undefined
  const report = tryParseJson(line.slice(FAILURE_MARK.length))
  const { message, remedy } = isObject(report) ? report : {}
  if (typeof message !== 'string') return undefined
  return { message: message.slice(0, 2000), ...(typeof remedy === 'string' ? { remedy: remedy.slice(0, 500) } : {}) }
}

const PROCESS_MEMORY_MIB = 2048
const PROCESS_IDLE_TIMEOUT_MS = 120_000

/** Resource limits of a built-in engine that needs no sandbox. */
export function processLimits(io: CoordinatorIo, user: string): ProcessLimits {
  return {
    memoryMiB: Math.min(PROCESS_MEMORY_MIB, io.memoryMiB),
    scratch: io.reserve,
    silentMs: PROCESS_IDLE_TIMEOUT_MS,
    enter: async signal => await acquireUserPermit(io, `process ${user}`, LIMITS.engineProcesses, signal)
  }
}
