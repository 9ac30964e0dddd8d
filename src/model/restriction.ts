import type { Reason } from './reasons.ts'

/** Why a coordinator gives a worker none of some work: a ban, or an exclusion that is no penalty. */
export interface Restriction {
  readonly reason: Reason
  /** such as "all jobs" or "the app embed" */
  readonly scope: string
  /** milliseconds since the epoch; absent if it ends with a job */
  readonly until?: number
}

export const ALL_JOBS = 'all jobs'
export const MAX_RESTRICTIONS = 32

export function describeRestriction({ reason, scope, until }: Restriction): string {
  const end = until === undefined ? '' : ` until ${new Date(until).toISOString().slice(0, 16).replace('T', ' ')} UTC`
  return `${reason.code === 'BANNED' ? 'banned' : 'excluded'} from ${scope}${end}: ${reason.text}`
}

/** Why a coordinator does not let this worker in, if it has said so. */
export function refusalOf({
  restrictions = []
}: {
  readonly restrictions?: readonly Restriction[]
}): Reason | undefined {
  return restrictions.find(({ reason }) => reason.code === 'NOT_INVITED')?.reason
}
