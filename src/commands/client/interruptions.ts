// What a client does when the coordinator has lost its record of which commands had started.
import { DEFAULT_TRIES } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Notices } from './notices.ts'
import type { CommandRunOptions } from './types.ts'

export function interruptedInPlace(cause: unknown): NightshiftError {
  return new NightshiftError('NS_E_JOB_STATE', 'the coordinator restarted while commands ran in place', {
    remedy: 'run the same line with --resume; it names the commands that may have been cut short',
    cause
  })
}

/** @throws NS_E_ABORTED if no request may be repeated */
export function reportUnknownEffects({ tries = DEFAULT_TRIES }: CommandRunOptions, notices: Notices): void {
  const problem = 'the job was interrupted, and it is not known which unfinished commands had sent requests'
  if (tries > 1) return notices.line(`${problem}; they ran again`)
  throw new NightshiftError('NS_E_ABORTED', problem, {
    remedy: 'check that, then run the same line with --resume; after "nightshift up", jobs keep such a record'
  })
}
