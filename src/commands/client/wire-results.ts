// Translates the results that a coordinator sends into what a session commits.
import { join } from 'node:path'
import { stampAt, tryStat } from '../../fs/entries.ts'
import { readRange } from '../../fs/operations.ts'
import type * as Wire from '../../model/command.ts'
import { shownExitCode } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import type { EarlierTry } from './earlier-tries.ts'
import type { Effect, StoredCommandOutcome } from './journal.ts'
import type { BackendResult } from './session.ts'
import type { PlannedTask } from './tasks.ts'
import type { Change, CommitContext, Content } from './changes.ts'

const TIMED_OUT = 124

/** Without its output. */
export function endingOf(result: Wire.CommandResult): StoredCommandOutcome {
  const { failure } = result
  return {
    exitCode: failure?.code === 'TIMEOUT' ? TIMED_OUT : result.exitCode,
    ownExitCode: result.ownExitCode,
    problem: failure === undefined ? undefined : `${failure.message}; ${failure.remedy}`,
    tries: result.attempts,
    startedAt: result.startedAt,
    runMs: result.wallMs,
    machine: result.machine,
    slot: result.slot,
    isUntrusted: false
  }
}

/** Spools the output. The content of the changes stays at the coordinator, until the result is acknowledged. */
export async function receiveResult(
  { journal }: CommitContext,
  result: Wire.CommandResult,
  blobDir: string
): Promise<BackendResult> {
  const stdout = result.stdout.size === 0 ? undefined : await journal.spool(contentOf(result.stdout, blobDir))
  const stderr = result.stderr.size === 0 ? undefined : await journal.spool(contentOf(result.stderr, blobDir))
  return {
    ending: { ...endingOf(result), stdout, stderr },
    origin: 'own',
    changes: result.changes.map(change => changeOf(change, blobDir)),
    hasActedOutside: result.outsideRuns !== undefined
  }
}

export function earlierTryOf(result: Wire.CommandResult, blobDir: string): EarlierTry {
  return {
    number: result.attempts,
    exitCode: shownExitCode(endingOf(result)),
    stdout: contentOf(result.stdout, blobDir).read(),
    stderr: contentOf(result.stderr, blobDir).read(),
    files: result.changes.flatMap(change =>
      'content' in change ? { path: change.path, read: contentOf(change.content, blobDir).read } : []
    )
  }
}

/** Tells the user what went differently than in a shell. */
export function addNotices({ notices }: CommitContext, result: Wire.CommandResult): void {
  const { notes = [], discarded = [] } = result
  for (const note of notes) notices.line(note)
  for (const path of discarded) notices.file('cutShort', path)
}

/** In place there is no change set: a change to what the command names counts as its own. */
export function observedEffects({ list, creators }: CommitContext, task: PlannedTask): readonly Effect[] {
  return task.named.flatMap((named): readonly Effect[] => {
    const { path, type, stamp, isAppendedTo, isTruncated } = named
    if (type === 'directory')
      return list.reads({ ...task, named: [named] }).map(([inside]) => ({ path: inside, kind: 'replaced' }))
    if (stampAt(path) === stamp) return []
    const isOutput = type === 'missing' || isTruncated || creators.get(path) === task.key
    return [{ path, kind: isAppendedTo ? 'appended' : isOutput ? 'created' : 'replaced' }]
  })
}

function changeOf(change: Wire.PathChange, blobDir: string): Change {
  if (!('mtimeMs' in change)) return change
  const modifiedMs = change.mtimeMs
  return 'content' in change
    ? { ...change, modifiedMs, content: contentOf(change.content, blobDir) }
    : { ...change, modifiedMs }
}

function contentOf(content: Wire.ContentRef, blobDir: string): Content {
  const { size } = content
  if ('data' in content) return { size, read: () => [Buffer.from(content.data, 'base64')] }
  const file = join(blobDir, content.blob)
  const isWhole = size > LIMITS.commandInlineBytes && tryStat(file)?.size === size
  return { size, read: () => readRange({ file, start: content.offset, size }), movable: isWhole ? file : undefined }
}
