// Decides whether one change of one run conflicts. `SharedPaths` gathers the facts.
import type { FileAccess } from '../../../model/command.ts'

/**
 * - `stale`: the command has read a version that another command has replaced.
 * - `edited`: the same, but something outside the job has replaced it.
 * - `filled`: it has acted on the file being missing or empty, which it no longer is.
 * - `unknown`: it may have read the file, and a run with its reads traced will tell.
 */
export type Conflict = 'stale' | 'edited' | 'filled' | 'unknown'

interface Run {
  /** a rerun would repeat its requests */
  readonly hasConnected: boolean
}

/** A command has changed a file without reading it. */
export interface BlindWrite extends Run {
  readonly use: 'appended' | 'overwritten'
  /** its change is only what follows a first part, and the file no longer has that length */
  readonly lacksBase: boolean
  /** set if it found the file missing or empty, and the file has content now */
  readonly emptiness: FileAccess['emptiness']
  /** its first line repeats that of the file. `table`: a program has opened the file itself, by a table's extension */
  readonly repeatedLine: 'table' | 'text' | undefined
}

/** A command has changed a file that it has read, or may have. */
export interface Update extends Run {
  readonly use: 'read' | 'unknown'
  /** the file is still the version that it found */
  readonly isCurrent: boolean
  /** whether it saw the last change that another command made to the file; undefined if there is none */
  readonly lastChange: 'seen' | 'missed' | undefined
  /** the earlier version would be kept if the command had only overwritten it */
  readonly keepsVersions: boolean
  /** something outside the job may have changed the file while the command ran */
  readonly wasEdited: boolean
}

/** `repeated-line` is no conflict, but the user is told. */
export function decide(facts: BlindWrite | Update): Conflict | 'repeated-line' | undefined {
  switch (facts.use) {
    case 'overwritten':
      if (facts.lacksBase) return 'stale'
      return facts.emptiness === 'checked' ? 'filled' : undefined
    case 'appended':
      if (facts.emptiness === undefined) return undefined
      if (facts.repeatedLine === undefined)
        return facts.emptiness === 'checked' && !facts.hasConnected ? 'filled' : undefined
      // The entries of a log may begin alike too, and a log is no reason to repeat a request.
      return facts.emptiness === 'checked' || !facts.hasConnected || facts.repeatedLine === 'table'
        ? 'filled'
        : 'repeated-line'
    default:
      if (facts.isCurrent) return undefined
      if (facts.lastChange !== undefined && facts.use === 'unknown' && facts.keepsVersions && !facts.hasConnected)
        return 'unknown'
      if (facts.lastChange === 'missed') return 'stale'
      return facts.wasEdited ? 'edited' : undefined
  }
}
