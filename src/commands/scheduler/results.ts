import { type CommandFailure, type CommandResult, type ContentRef, MISSING_FILE } from '../../model/command.ts'
import { errorLine } from '../../util/error-line.ts'

export const LOST_IN_PLACE: CommandFailure = {
  code: 'WORKER_LOST',
  message: 'the machine was lost, and the command may have run in part or in full',
  remedy: 'check its files, then use --resume-failed'
}

export const NOT_REPEATED: CommandFailure = {
  code: 'NOT_REPEATED',
  message: 'it was cut short after it had connected to something, and only --retries allows a further run',
  remedy: 'check what it has done there, then use --resume-failed'
}

/** The result of a run that needed another machine or view after it had connected to something. */
export function notMoved(result: CommandResult): CommandResult {
  const { message = 'it missed a file or program', advice = 'stop the worker there' } = result.failure ?? {}
  const failure: CommandFailure = {
    code: 'NOT_REPEATED',
    message: `${message}; it had connected to something, so it was not started again`,
    remedy: `check what it has done there, ${advice}, and run it again with --resume-failed`
  }
  return { ...result, exitCode: result.exitCode || 1, failure }
}

/** Empty for a blob. */
export function inlineText(content: ContentRef): string {
  return 'data' in content ? Buffer.from(content.data, 'base64').toString() : ''
}

/**
 * Whether it missed a file or program that another machine may have. The exit code does not tell:
 * `cat missing | wc -l` succeeds.
 */
export function missedSomething({ stderr, exitCode, usedView, missesFile }: CommandResult): boolean {
  return usedView !== true && (exitCode === 127 || missesFile === true || MISSING_FILE.test(inlineText(stderr)))
}

/** Explains a missing file or program on a machine that has only the snapshot. */
export function withRemoteHint(result: CommandResult): CommandResult {
  if (!missedSomething(result)) return result
  const hint =
    `a file or program was not found on ${result.machine}, which uses its own programs and gets no dotfiles, ` +
    'ignored files or inputs of other commands; send files with --basefile'
  return { ...result, notes: [...(result.notes ?? []), hint] }
}

export function describeFailure({ failure, error, exitCode, ownExitCode, stderr, stderrEnd }: CommandResult): string {
  const line = errorLine(
    stderrEnd === undefined ? inlineText(stderr) : Buffer.from(stderrEnd.data, 'base64').toString()
  )
  return failure?.message ?? error ?? `exit code ${ownExitCode ?? exitCode}${line === '' ? '' : `: ${line}`}`
}

/** Whether it has done more than append, which other commands see only after the job, and create empty lock files. */
export function hasVisibleChanges({ changes, fileAccesses }: CommandResult): boolean {
  return changes.some((change, i) => {
    const access = fileAccesses?.[i] ?? undefined
    const isLockFile = access === undefined && change.kind === 'file' && change.content.size === 0
    return access?.use !== 'appended' && !isLockFile
  })
}

export function contentsOf({ stdout, stderr, replies, changes, earlier }: CommandResult): ContentRef[] {
  return [
    ...(earlier === undefined ? [] : contentsOf(earlier)),
    stdout,
    stderr,
    ...(replies === undefined ? [] : [replies]),
    ...changes.flatMap(change => ('content' in change ? change.content : []))
  ]
}

/** The result of a command that did not run, or whose outcome is unknown. */
export function resultOfFailure(seq: number, machine: string, failure: CommandFailure, now: number): CommandResult {
  const empty = { size: 0, data: '' }
  return {
    seq,
    machine,
    failure,
    exitCode: 1,
    slot: 1,
    attempts: 1,
    startedAt: now,
    wallMs: 0,
    stdout: empty,
    stderr: empty,
    changes: []
  }
}

export function transferFailure(why: string): CommandFailure {
  return {
    code: 'INPUT_UNAVAILABLE',
    message: `its files could not be sent: ${why}`,
    remedy: 'check that they exist and are readable'
  }
}

/** Whether a request went wrong in a way that the machine it ran on could explain. */
export function isSuspectReply(result: CommandResult): boolean {
  return result.exitCode !== 0 || result.error !== undefined || missedSomething(result)
}

/** @param why completes "a call ..." */
export function needsCallerFailure(why: string): CommandFailure {
  return {
    code: 'NEEDS_CALLER',
    message: `a call ${why}`,
    remedy: 'pass data as arguments and return values, or start a worker on this machine with "nightshift up"'
  }
}
