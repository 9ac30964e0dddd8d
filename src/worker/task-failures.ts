import { asNightshiftError, type ErrorCode } from '../model/errors.ts'
import { fileListProblem } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import type { FailedOutcome, TaskSpec, Usage } from '../model/task.ts'
import type { AdmissionPermit } from './owner/admission.ts'
import type { TaskResult } from './state.ts'
import { NoRoom } from './large-files.ts'

export function failedResult({ failureClass, code, message, exitCode, logs }: FailedOutcome, usage: Usage) {
  return {
    ok: false as const,
    failureClass,
    code,
    // partly app-controlled, and an oversized message would not be sent
    message: message.slice(0, LIMITS.reasonChars),
    exitCode: exitCode ?? 0,
    stderrTail: logs.stderr.slice(-LIMITS.reasonChars),
    usage
  }
}

const TRANSPORT_FAILURES: Partial<Record<ErrorCode, 'INPUT_UNAVAILABLE' | 'SPEC_INVALID'>> = {
  NS_E_BLOB_MISSING: 'INPUT_UNAVAILABLE',
  NS_E_BLOB_CORRUPT: 'INPUT_UNAVAILABLE',
  // the lease has ended meanwhile
  NS_E_UNAUTHORIZED: 'INPUT_UNAVAILABLE',
  NS_E_UNREACHABLE: 'INPUT_UNAVAILABLE',
  NS_E_PROTOCOL: 'SPEC_INVALID'
}
const ZERO_USAGE = { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 }

/** A failure before or after the app ran. An invalid spec or broken connection is not classed as this node's fault. */
export function failureOutsideSandbox(error: unknown, isCancelled: boolean): TaskResult {
  const { code, message } = asNightshiftError(error)
  const transportCode = isCancelled ? 'CANCELLED' : TRANSPORT_FAILURES[code]
  return {
    ok: false,
    failureClass: transportCode === undefined ? 'node' : 'transport',
    code: transportCode ?? 'SANDBOX_UNAVAILABLE',
    message: message.slice(0, LIMITS.reasonChars),
    exitCode: 0,
    stderrTail: '',
    usage: ZERO_USAGE,
    ...(error instanceof NoRoom && { givenBack: error.reason })
  }
}

/** The result of a task evicted by the owner or by preemption; undefined otherwise. */
export function evictionResult({ givesUp, why }: Pick<AdmissionPermit, 'givesUp' | 'why'>): TaskResult | undefined {
  const because = why()
  return because === undefined
    ? undefined
    : ({ ...failureOutsideSandbox(givesUp.reason, true), givenBack: because } as TaskResult)
}

/** Turns an invalid file list into an app failure before the worker commits to it. */
export function checkFiles(result: TaskResult, spec: TaskSpec): TaskResult {
  const problem = result.ok ? fileListProblem(result.files, spec.limits) : undefined
  if (problem === undefined) return result
  return {
    ok: false,
    failureClass: 'app',
    code: 'OUTPUT_INVALID',
    message: `its result ${problem}`,
    exitCode: 0,
    stderrTail: '',
    usage: result.usage
  }
}
