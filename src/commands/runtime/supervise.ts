import { isScratchFullSince } from '../../fs/scratch-limit.ts'
import { type CommandFailure, type CommandResources, INTERRUPT_GRACE_MS } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type { LogStream, RunGate } from '../../model/task.ts'
import type { Launcher, ObserverListener } from './launcher.ts'
import { measureMemoryMiB, type MemoryClaim, type MemoryPool } from './memory.ts'

const POLL_MS = 100
/** `ps` is expensive. */
const POLLS_PER_MEMORY_CHECK = process.platform === 'linux' ? 2 : 20
const POLLS_PER_IDLE_MEMORY_CHECK = 20
/** From SIGTERM to SIGKILL. */
const TERMINATION_GRACE_MS = 400
const LONG_BACKGROUND_MS = 10_000
const SCRATCH_FULL: CommandFailure = {
  code: 'DISK_FULL',
  message: "the worker's scratch space is used up",
  remedy: 'raise its --disk, or workers.scratch in the Helm chart'
}

/** As the reason of an abort, it gives the command SIGINT and a moment to handle it before it is killed. */
export class Interrupted extends Error {}

export interface Supervision {
  readonly signal: AbortSignal
  readonly gate: RunGate
  readonly timeoutMs: () => number
  /** the time of earlier runs, which counts towards the timeout and the result */
  readonly spentMs?: number
  /** called if background processes go on for long after the command has exited. Without it they are killed */
  readonly onLongBackground?: () => void
  readonly memory: MemoryClaim
  readonly pool: MemoryPool
  readonly onOutput: (stream: LogStream, bytes: Buffer) => void
  readonly observer?: ObserverListener | undefined
  readonly onFrames?: (bytes: Buffer) => void
  /** a persistent process without a request, whose memory is sampled less often */
  readonly isIdle?: () => boolean
}

export interface Exit {
  readonly exitCode: number
  readonly signal?: number
  readonly failure?: CommandFailure
  readonly startedAt: number
  readonly wallMs: number
  readonly resources: CommandResources
}

export interface SupervisedCommand {
  readonly cwd: string
  readonly stdin: string
  readonly env: readonly string[]
  readonly argv: readonly string[]
}

/** Runs one command and enforces its limits. Time does not count while the gate is closed. */
export async function supervise(
  launcher: Launcher,
  { cwd, stdin, env, argv }: SupervisedCommand,
  limits: Supervision
): Promise<Exit> {
  const { signal, gate, timeoutMs, onLongBackground, memory, pool } = limits
  signal.throwIfAborted()
  const startedAt = Date.now()
  let peakMiB = 0
  let failure: CommandFailure | undefined
  let countedMs = limits.spentMs ?? 0
  let countedAt = performance.now()
  let isRunning = true
  let hasEnded = false
  let killAtMs = Infinity
  let backgroundTimer: NodeJS.Timeout | undefined
  let polls = 0
  const elapsedMs = (): number => countedMs + (isRunning ? performance.now() - countedAt : 0)
  const kill = (): void => launcher.send(['signal', 'KILL'])
  let interruptTimer: NodeJS.Timeout | undefined
  const onAbort = (): void => {
    if (!(signal.reason instanceof Interrupted) || !isRunning) return kill()
    launcher.send(['signal', 'INT'])
    interruptTimer = setTimeout(kill, INTERRUPT_GRACE_MS)
  }
  const followGate = (): void => {
    if (gate.isOpen === isRunning) return
    countedMs = elapsedMs()
    countedAt = performance.now()
    isRunning = gate.isOpen
    launcher.send(['signal', isRunning ? 'CONT' : 'STOP'])
  }
  const checkMemory = async (pids: readonly number[]): Promise<void> => {
    const usedMiB = await measureMemoryMiB(pids, memory.reservedMiB)
    if (hasEnded || failure !== undefined) return
    memory.usedMiB = usedMiB
    peakMiB = Math.max(peakMiB, usedMiB)
    if (!pool.mustKill(memory)) return
    // release the claim now, or other commands would be killed for the same shortage
    pool.claims.delete(memory)
    failure = memoryFailure(memory)
    kill()
  }
  const poll = setInterval(() => {
    if (!isRunning) return
    if (elapsedMs() >= killAtMs) {
      killAtMs = Infinity
      kill()
    } else if (failure === undefined && elapsedMs() >= timeoutMs()) {
      failure = { code: 'TIMEOUT', message: `timed out after ${timeoutMs() / 1000} s`, remedy: 'raise --timeout' }
      killAtMs = elapsedMs() + TERMINATION_GRACE_MS
      launcher.send(['signal', 'TERM'])
    } else if (failure === undefined && isScratchFullSince(startedAt)) {
      failure = SCRATCH_FULL
      kill()
    } else if (polls++ % (limits.isIdle?.() === true ? POLLS_PER_IDLE_MEMORY_CHECK : POLLS_PER_MEMORY_CHECK) === 0)
      launcher.send(['pids'])
  }, POLL_MS)
  const response = launcher.ask(['run', cwd, stdin, env.length, ...env, ...argv], {
    onOutput: (stream, bytes) => {
      try {
        if (failure?.code !== 'DISK_FULL') limits.onOutput(stream, bytes)
      } catch (error) {
        failure = machineFailure(error)
        kill()
      }
    },
    observer: limits.observer,
    onFrames: limits.onFrames,
    onPids: pids => void checkMemory(pids),
    onBackground: () => {
      if (onLongBackground === undefined) killAtMs = 0
      else backgroundTimer = setTimeout(onLongBackground, LONG_BACKGROUND_MS)
    }
  })
  const unsubscribe = gate.onChange(followGate)
  followGate()
  signal.addEventListener('abort', onAbort)
  pool.claims.add(memory)
  try {
    const [status = 0, cpuMs = 0] = (await response).split(' ').map(Number)
    signal.throwIfAborted()
    const endedBy = status & 0x7f
    const exit = endedBy === 0 ? { exitCode: status >> 8 } : { exitCode: 128 + endedBy, signal: endedBy }
    const failed = failure === undefined ? {} : { failure, exitCode: exit.exitCode || 1 }
    const resources = {
      cpuMs,
      peakMemoryBytes: Math.round(peakMiB * 1024 ** 2),
      ...(memory.isLimit ? { memoryLimitMiB: memory.reservedMiB } : {}),
      ...(timeoutMs() === Infinity ? {} : { timeoutMs: timeoutMs() })
    }
    return { startedAt, ...exit, ...failed, wallMs: elapsedMs(), resources }
  } finally {
    hasEnded = true
    clearInterval(poll)
    clearTimeout(interruptTimer)
    clearTimeout(backgroundTimer)
    unsubscribe()
    signal.removeEventListener('abort', onAbort)
    pool.claims.delete(memory)
  }
}

function memoryFailure({ reservedMiB, isLimit }: MemoryClaim): CommandFailure {
  return {
    code: 'MEMORY_EXCEEDED',
    message: `used more than ${Math.round(reservedMiB)} MiB of memory`,
    remedy: isLimit
      ? 'raise --memory, or leave it out'
      : 'that is all this machine offers: split the input, or add a larger machine'
  }
}

export function machineFailure(error: unknown): CommandFailure {
  const message = errorMessage(error)
  return /ENOSPC|EDQUOT|No space left/.test(message)
    ? { code: 'DISK_FULL', message, remedy: "free space on the disk of Nightshift's data directory, or use --in-place" }
    : { code: 'SANDBOX_CRASHED', message, remedy: 'run it again with --resume-failed, or use --in-place' }
}
