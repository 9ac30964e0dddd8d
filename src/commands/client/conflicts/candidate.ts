import type { Stats } from 'node:fs'
import { ABSENT } from '../../../fs/entries.ts'
import type { BackendResult } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { FilledCommand } from '../types.ts'
import type { PathFinding } from './path-use.ts'

/** Identifies a version of a file, more strictly than a stamp. */
export type CandidateVersion = string

export function versionOf(info: Stats | undefined): CandidateVersion {
  return info === undefined ? ABSENT : `${info.ino}:${info.size}:${info.mtimeMs}:${info.ctimeMs}`
}

/** A path as it was when a rerun was submitted. */
export interface Sighting {
  readonly version: CandidateVersion
  /** the command that had changed it last */
  readonly last: number | undefined
}

/** A command from its first result until one of its results is committed. */
export interface Candidate<C extends FilledCommand = FilledCommand> {
  readonly task: PlannedTask<C>
  /** the latest one that is not a trial's. While a rerun is due, it has no changes */
  result: BackendResult
  /** of its first run */
  readonly submittedAt: number
  /** its content is in the journal's spool, and no longer at the coordinator */
  isSpooled: boolean
  /** its runs so far, with trials */
  attempts: number
  /** every file that one of its results has changed */
  readonly paths: Set<string>
  /** only after a rerun */
  seen?: ReadonlyMap<string, Sighting>
  /** reruns that failed because something outside the job changed a file again */
  overtaken: number
  /** the paths of its running trial */
  tried?: readonly string[] | undefined
  /** during its second trial, on missing files: what the first one found for them */
  findings?: ReadonlyMap<string, PathFinding> | undefined
}

/** A file that a command of this run has changed, and what is known about how commands use it. */
export interface SharedPath {
  /** before the first change */
  readonly original: CandidateVersion
  /** the command that changed it first; unknown if that was in an earlier run */
  readonly first?: { readonly task: PlannedTask; readonly rank: number }
  /** the command that changed it last */
  last: number
  /** all that commands have written to it are empty files, as for a lock */
  isEmpty: boolean
  /** the kinds of command whose use a trial has shown */
  checked?: Set<string>
  /** commands read it only to see whether it is empty, and otherwise append */
  hasHeader?: boolean
  /** a rerun has conflicted again, so further ones go one at a time */
  isHot?: boolean
  /** the command whose turn it is */
  owner?: number | undefined
  isOnTrial?: boolean
}
