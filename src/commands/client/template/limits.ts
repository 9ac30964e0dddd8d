import { NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'

/** Lines, rows, blocks or combinations in one call. */
export const MAX_INPUTS = LIMITS.mapInputs
/** A file of values is held in memory. */
export const MAX_LIST_BYTES = LIMITS.mapListBytes
/** Linux's limit for one argument, and so for a shell line. */
export const MAX_ARGUMENT_BYTES = LIMITS.argumentBytes
/** `-X` and `-m` fill a command up to about this length. */
export const MAX_PACKED_BYTES = 64_000

export function tooManyInputs(cause: string): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', `${cause}; the limit is ${MAX_INPUTS}`, {
    remedy: 'split the input over several calls, or pass it to the commands in large blocks with --pipe --block 10M'
  })
}

export function tooLong(what: string, limit: number): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', `${what} is longer than ${limit} bytes`, {
    remedy: 'pass large data as a file name, or on standard input with --pipe'
  })
}
