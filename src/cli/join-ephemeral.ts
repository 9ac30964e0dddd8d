import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { watchScratchLimit } from '../fs/scratch-limit.ts'
import { NightshiftError } from '../model/errors.ts'
import { machineName } from '../model/machine.ts'
import type { JoinCode } from '../network/join-code.ts'
import { openEphemeralDirectory, shareGpuLocks } from '../node/ephemeral/data-dir.ts'
import { type EphemeralExit, runEphemeralWorker } from '../node/ephemeral/ephemeral-worker.ts'
import { exitSoon, hardenProcess, superviseProcess } from '../node/process-lifecycle.ts'
import { slurmResources } from '../runtime/hardware/slurm-allocation.ts'
import { sandboxProblem } from '../runtime/sandbox/isolation.ts'
import { nodeLog } from './node/node-command.ts'
import { type CommandOptions, EXIT, printResult, say } from './output.ts'
import type { SandboxFlags } from './sandbox-consent.ts'

const DEFAULT_COORDINATOR_TIMEOUT_MS = 300_000
/** Slurm and Kubernetes send SIGKILL 30 s after SIGTERM by default. */
const MAX_STOP_MS = 24_000

const EXIT_TEXTS: Readonly<Record<EphemeralExit, string>> = {
  signal: 'stopped by a signal',
  idle: 'stopped after the idle timeout',
  lifetime: 'stopped at the end of its lifetime'
}

/** Durations are in milliseconds. */
export interface EphemeralFlags extends CommandOptions, SandboxFlags {
  readonly name?: string
  readonly idleTimeout?: number
  readonly lifetime?: number
  readonly coordinatorTimeout?: number
  readonly cores?: number
  /** GiB */
  readonly memory?: number
  /** bytes that TMPDIR may hold */
  readonly disk?: number
}

/** Turns this process into an ephemeral worker. */
export async function joinEphemeral(code: JoinCode, flags: EphemeralFlags): Promise<number> {
  hardenProcess()
  const isUnsandboxed = await lacksSandbox(flags)
  const slurm = slurmResources(process.env)
  Object.assign(process.env, slurm.gpuEnv)
  const directory = await openEphemeralDirectory()
  const ownCache = join(directory.path, 'cache')
  // the home directory may be read-only, or shared by hundreds of workers
  process.env['NIGHTSHIFT_CACHE'] ||= ownCache
  const leaveGpuLocks = await shareGpuLocks(ownCache)
  const stop = new AbortController()
  if (flags.disk !== undefined) void watchScratchLimit(dirname(directory.path), flags.disk, stop.signal)
  const { stopped, hurry } = superviseProcess(say)
  void stopped.then(() => {
    stop.abort()
    setTimeout(() => process.exit(EXIT.error), MAX_STOP_MS).unref()
  })
  try {
    const exit = await runEphemeralWorker({
      code,
      dataDir: join(directory.path, 'data'),
      name: machineName(flags.name ?? hostname()),
      cores: Math.min(flags.cores ?? Infinity, slurm.cores),
      memoryMiB: Math.min((flags.memory ?? Infinity) * 1024, slurm.memoryMiB),
      endsAt: Math.min(performance.timeOrigin + (flags.lifetime ?? Infinity), slurm.endsAt),
      idleTimeoutMs: flags.idleTimeout ?? Infinity,
      coordinatorTimeoutMs: flags.coordinatorTimeout ?? DEFAULT_COORDINATOR_TIMEOUT_MS,
      isUnsandboxed,
      signalReachesTasks: process.env['SLURM_JOB_ID'] !== undefined,
      log: nodeLog({ logLevel: 'info' }, 'worker'),
      stop: stop.signal,
      hurry
    })
    printResult(flags.output, { stopped: exit }, EXIT_TEXTS[exit])
    return EXIT.done
  } finally {
    await directory.close()
    await leaveGpuLocks()
    exitSoon()
  }
}

/** @throws NS_E_ISOLATION unless the flag allows it; nobody is there to be asked */
async function lacksSandbox({ allowProcessIsolation }: SandboxFlags): Promise<boolean> {
  const problem = await sandboxProblem()
  if (problem === undefined || allowProcessIsolation === true) return problem !== undefined
  throw new NightshiftError('NS_E_ISOLATION', `this machine cannot sandbox apps: ${problem.cause}`, {
    remedy: `add --allow-process-isolation to run your own jobs without a sandbox; or ${problem.remedy}`
  })
}
