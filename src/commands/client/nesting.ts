import { mkdirSync, accessSync, constants } from 'node:fs'
import { NightshiftError } from '../../model/errors.ts'
import { mapRecords } from '../../util/paths.ts'

/** Set for the commands of a job, so that a `map` among them knows that it is nested. */
export const NESTING_VARIABLE = 'NIGHTSHIFT_MAP_JOB'

/**
 * Whether this process is a command of another `map`. It must not use that job's cluster then, where it would wait for
 * the slots that it and its siblings hold.
 * @throws NS_E_USAGE in the sandbox, which hides the data directory
 */
export function checkNesting(): boolean {
  if (process.env[NESTING_VARIABLE] === undefined) return false
  try {
    mkdirSync(mapRecords(), { recursive: true, mode: 0o700 })
    accessSync(mapRecords(), constants.W_OK)
    return true
  } catch (cause) {
    throw new NightshiftError('NS_E_USAGE', 'map cannot run inside the sandbox of another map', {
      remedy: "give one map both lists, as in 'COMMAND {1} {2}' ::: a b ::: x y; or add --in-place to the outer map",
      cause
    })
  }
}
