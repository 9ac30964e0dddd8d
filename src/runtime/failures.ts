import { LIMITS } from '../model/limits.ts'
import type { FailedOutcome, FailureClass, FailureCode, Limits, CacheOverflow } from '../model/task.ts'

/** Why a task failed, before usage and logs are known. */
export interface Failure {
  readonly failureClass: FailureClass
  readonly code: FailureCode
  readonly message: string
  readonly exitCode?: number
}

export function timeoutFailure(limits: Limits): Failure {
  return appFailure('TIMEOUT', `ran longer than ${seconds(limits.wallMs)}`)
}

export function memoryFailure(limits: Limits, detail = ''): Failure {
  return appFailure(
    'MEMORY_EXCEEDED',
    `used more than ${limits.memoryMiB} MiB of memory${detail === '' ? '' : `: ${detail}`}`
  )
}

export function outputBytesFailure(limits: Limits): Failure {
  return appFailure('OUTPUT_EXCEEDED', `wrote more than ${size(limits.outputBytes)} of results`)
}

export function outputFilesFailure(limits: Limits): Failure {
  return appFailure('OUTPUT_EXCEEDED', `wrote more than ${limits.outputFiles} result files`)
}

/**
 * Fails results whose paths could exhaust memory; a coordinator would reject them anyway.
 * @param chars total length of all paths
 */
export function outputNamesFailure(chars: number, { outputFiles }: Limits): Failure | undefined {
  // engines write more files than apps may
  const maxChars = LIMITS.resultPathChars * Math.max(1, outputFiles / LIMITS.resultFiles)
  return chars > maxChars
    ? outputInvalidFailure(`has more than ${maxChars} characters in the paths of its results`)
    : undefined
}

export function outputInvalidFailure(message: string): Failure {
  return appFailure('OUTPUT_INVALID', message)
}

export function cancelledFailure(): Failure {
  return transportFailure('CANCELLED', 'cancelled before it ended')
}

export function inputFailure(message: string): Failure {
  return nodeFailure('INPUT_UNAVAILABLE', `an input could not be read on this node: ${message}`)
}

export function sandboxFailure(message: string): Failure {
  return nodeFailure('SANDBOX_UNAVAILABLE', `no sandbox could be started on this node: ${message}`)
}

export function collectorFailure(message: string): Failure {
  return nodeFailure('SANDBOX_UNAVAILABLE', `the results could not be stored on this node: ${message}`)
}

export function nodeFailure(code: FailureCode, message: string): Failure {
  return { failureClass: 'node', code, message }
}

export function transportFailure(code: FailureCode, message: string): Failure {
  return { failureClass: 'transport', code, message }
}

/** A failure that the app would have on any machine. */
export function appFailure(code: FailureCode, message: string, exitCode?: number): Failure {
  return { failureClass: 'app', code, message, ...(exitCode === undefined ? {} : { exitCode }) }
}

/** Ends a task early, with the failure to report. */
export class TaskFailure extends Error {
  readonly failure: Failure

  constructor(failure: Failure) {
    super(failure.message)
    this.failure = failure
  }
}

export function entrypointMissing(entrypoint: string, image: string, why: string): Failure {
  return appFailure('ENTRYPOINT_INVALID', `${entrypoint} could not be started in ${image}: ${why.slice(0, 300)}`)
}

export function withoutRun(failure: Failure): FailedOutcome {
  return {
    ok: false,
    ...failure,
    usage: { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 },
    logs: { stdout: '', stderr: '', truncated: false }
  }
}

export function resultQuotaFailure(what: ExceededQuota, limits: Limits): Failure {
  if (what === 'disk') return diskFull(Math.floor(LIMITS.diskReserveBytes / 1024 ** 2))
  if (what === 'cache' || what === 'cache-evicted') {
    const message =
      `USER_CACHE_DIR was emptied: caches may take ${size(limits.cacheBytes ?? 0)} on this machine, and must be ` +
      'readable. A worker gives them a quarter of its disk limit: "nightshift config set diskGib N"'
    return what === 'cache' ? appFailure('OUTPUT_EXCEEDED', message) : transportFailure('DISK_FULL', message)
  }
  if (what === 'checkpoint')
    return appFailure(
      'OUTPUT_EXCEEDED',
      'wrote more into CHECKPOINT_DIR than this machine has room for, or made it unreadable'
    )
  if (what === 'volume')
    return appFailure(
      'OUTPUT_EXCEEDED',
      "wrote more than half of its memory limit into the image's volumes and home, or made them unreadable"
    )
  if (what === 'hidden') return outputInvalidFailure('wrote into directories that are unreadable or nested too deeply')
  return what === 'bytes' ? outputBytesFailure(limits) : outputFilesFailure(limits)
}

export function diskFull(freeMiB: number): Failure {
  return nodeFailure('DISK_FULL', `the disk of this machine is full: no more than ${freeMiB} MiB are left`)
}

const MAX_LINE_CHARS = 300

/** A progress bar ends its lines with a carriage return. */
export function lastLine(text: string): string {
  return (
    text
      .trimEnd()
      .split(/[\r\n]/)
      .at(-1)
      ?.trim()
      .slice(0, MAX_LINE_CHARS) ?? ''
  )
}

function seconds(ms: number): string {
  return ms < 1000 ? `${ms} ms` : `${Number((ms / 1000).toFixed(1))} s`
}

function size(bytes: number): string {
  if (bytes < 1024) return `${bytes} bytes`
  const kib = bytes / 1024
  return kib < 1024 ? `${Number(kib.toFixed(1))} KiB` : `${Number((kib / 1024).toFixed(1))} MiB`
}

/** The exceeded quota. `disk`: the node's disk is low. `hidden`: the app prevents the area from being measured. */
export type ExceededQuota = 'bytes' | 'files' | 'disk' | 'hidden' | 'checkpoint' | 'volume' | CacheOverflow
