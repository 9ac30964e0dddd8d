import { errorMessage } from '../../model/errors.ts'
import type { Limits, Task, TaskIo, TaskLogs, TaskOutcome, Usage } from '../../model/task.ts'
import { freeBytes } from '../../fs/disk-reserve.ts'
import { MIB } from '../../model/units.ts'
import {
  appFailure,
  resultQuotaFailure,
  cancelledFailure,
  collectorFailure,
  diskFull,
  type Failure,
  lastLine
} from '../failures.ts'
import type { LogCapture } from '../log-capture.ts'
import { withImageHint } from '../image-hint.ts'
import { withNetworkHint } from '../network-hint.ts'
import { collectResults, type ResultArea } from '../result-area.ts'
import { collectSmallResults, SYNC_CALLS, takeSmallResults } from '../small-results.ts'

/** How a program ended. Its results are not checked yet. */
export interface ProgramEnd {
  readonly exitCode: number
  readonly oomKilled: boolean
  readonly usage: Usage
  /** why the node killed it, if it did */
  readonly stopped: Failure | undefined
}

interface OutcomeContext {
  readonly task: Task
  readonly io: TaskIo
  readonly logs: LogCapture
  readonly area: ResultArea
  /** on the same disk as the area */
  readonly scratchDir: string
}

export async function programOutcome(end: ProgramEnd, context: OutcomeContext): Promise<TaskOutcome> {
  const { limits } = context.task
  const { collect, signal } = context.io
  const logs = context.logs.end()
  const fail = (failure: Failure): TaskOutcome => ({
    ok: false,
    ...withImageHint(withNetworkHint(failure, context.task, logs), context.task, logs),
    usage: end.usage,
    logs
  })
  // skip the scan, which an app can stretch to minutes while holding its slot
  if (end.stopped !== undefined) return fail(end.stopped)
  const { area } = context
  const isTaken = end.exitCode === 0 && area.endsWithTask
  // the scan reports a directory that cannot be read
  const small = isTaken ? await takeSmallResults(area.path, limits, SYNC_CALLS).catch(() => undefined) : undefined
  const full = await area.fullness(small !== undefined)
  const diskFreeMiB = Math.floor((await freeBytes(context.scratchDir)) / MIB)
  const fullFailure = full === undefined ? undefined : { ...resultQuotaFailure(full, limits), exitCode: end.exitCode }
  const failure = fullFailure ?? endFailure(end, diskFreeMiB, limits, logs)
  if (failure !== undefined) return fail(failure)
  try {
    const collected =
      small === undefined
        ? await collectResults(area.path, limits, collect, signal)
        : await collectSmallResults(small, collect)
    if ('failure' in collected) return fail(collected.failure)
    return { ok: true, usage: { ...end.usage, outputBytes: collected.bytes }, logs }
  } catch (error) {
    if (signal.aborted) return fail(cancelledFailure())
    return fail(
      (error as NodeJS.ErrnoException).code === 'ENOSPC' ? diskFull(0) : collectorFailure(errorMessage(error))
    )
  }
}

/** With less free disk than this, a failed write is the machine's fault. */
const DISK_LOW_MIB = 16

/** 128 + the signal number. */
const SIGKILL = 137
const SIGXFSZ = 153

/** Undefined when the task succeeded. */
function endFailure(
  { exitCode, oomKilled }: ProgramEnd,
  diskFreeMiB: number,
  limits: Limits,
  logs: TaskLogs
): Failure | undefined {
  // even with exit code 0, which a shell returns if the OOM kill hit the middle of a pipeline
  if (oomKilled)
    return appFailure(
      'MEMORY_EXCEEDED',
      `used more than ${limits.memoryMiB} MiB of memory and was killed by the kernel`,
      exitCode
    )
  if (exitCode === 0) return undefined
  if (diskFreeMiB < DISK_LOW_MIB) return diskFull(diskFreeMiB)
  if (exitCode === SIGXFSZ)
    return appFailure('OUTPUT_EXCEEDED', 'wrote a single file larger than its whole output limit', exitCode)
  return exitFailure(exitCode, logs)
}

export function exitFailure(exitCode: number, logs: TaskLogs): Failure {
  const last = lastLine(logs.stderr)
  const how = exitCode === SIGKILL ? 'was killed (exit code 137)' : `exited with code ${exitCode}`
  return appFailure('EXIT_NONZERO', `${how}${last === '' ? '' : `: ${last}`}`, exitCode)
}
