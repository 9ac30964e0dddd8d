import type { Attempt } from '../attempt.ts'

/** What follows for one attempt from the verification policy that it was leased under. */
interface AttemptPolicy {
  /** its result decides the chunk without votes; only a reference run overrides it */
  readonly isAuthoritative: boolean
  /** how an adaptive job samples it: in its worker's batch, or singly after the reveal */
  readonly audit: 'batch' | 'single'
  /** a failure that it reports is evidence about the app, rather than possible sabotage */
  readonly hasCredibleFailures: boolean
  /** its files can time out, and they and its failures count against its host's quotas */
  readonly enforcesQuotas: boolean
}

const TRUSTED: AttemptPolicy = {
  isAuthoritative: true,
  audit: 'single',
  hasCredibleFailures: true,
  enforcesQuotas: false
}
const UNTRUSTED: AttemptPolicy = {
  isAuthoritative: false,
  audit: 'batch',
  hasCredibleFailures: false,
  enforcesQuotas: true
}

export function attemptPolicy({ trusted }: Attempt): AttemptPolicy {
  return trusted ? TRUSTED : UNTRUSTED
}

export function isAuthoritative(attempt: Attempt): boolean {
  return attemptPolicy(attempt).isAuthoritative
}

/** Whether the attempt needs neither commitment nor signature. A strike ends that. */
export function skipsCommitment({ showsAtOnce, trusted }: Attempt): boolean {
  return showsAtOnce === true && trusted
}

export function mayRevealDirectly(attempt: Attempt): boolean {
  return skipsCommitment(attempt) && (attempt.state === 'LEASED' || attempt.state === 'RUNNING')
}
