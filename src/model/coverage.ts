import type { AcceptedDifference } from './comparison.ts'
import { describeAccepted } from './difference-text.ts'
import { counted } from './labels.ts'

/** How many of a job's accepted chunks were checked, and where the others came from. */
export interface Coverage {
  /** several runs agreed, or the app's checker accepted the result */
  readonly compared: number
  /** one run, on a trusted machine */
  readonly trusted: number
  /** one run on a proven worker, whose other results were sampled */
  readonly proven: number
  /** one run on an untrusted worker, without a sample */
  readonly unverified: number
  /** with 95 % confidence, no more of the last two kinds are wrong, unless workers that were compared colluded */
  readonly maxWrong: number
}

export type CoverageKind = Exclude<keyof Coverage, 'maxWrong'>

/** One line, such as "4 of 20 chunks compared; 16 unchecked from proven workers, of which up to 9 may be wrong". */
export function describeCoverage({ compared, trusted, proven, unverified, maxWrong }: Coverage, done: number): string {
  const earlier = done - compared - trusted - proven - unverified
  const parts = [`${compared} of ${done} chunks compared`]
  if (trusted > 0) parts.push(`${trusted} unchecked from trusted machines`)
  if (unverified > 0) parts.push(`${unverified} unchecked from untrusted workers, any of which may be wrong`)
  if (proven > 0)
    parts.push(
      `${proven} unchecked from proven workers, of which up to ${maxWrong - unverified} may be wrong ` +
        '(at 95 %, unless workers collude)'
    )
  if (earlier > 0) parts.push(`${earlier} accepted earlier`)
  return parts.join('; ')
}

function describePlausible({ compared }: Coverage, done: number): string {
  const rest = compared < done ? ', the others unchecked' : ''
  return `${compared} of ${done} chunks found plausible${rest}; none is proved right`
}

/** What a planned job typically costs with one way of checking. */
export interface CheckingCost {
  /** percent, for sampling; absent if every untrusted result is checked */
  readonly confidence?: number | undefined
  /** the job asks for this one */
  readonly isChosen: boolean
  /** runs per chunk */
  readonly executions: number
  /** of the whole job, ByteChips */
  readonly price: string
}

/** @param amount formats a price with its unit */
export function describeCheckingCost(cost: CheckingCost, amount: (price: string) => string): string {
  const { confidence, isChosen, executions, price } = cost
  const way =
    confidence === undefined
      ? 'every untrusted result checked'
      : `only a sample checked, with --confidence ${confidence}`
  return `${way}${isChosen ? ' (this job)' : ''}: ${executions} runs per chunk, about ${amount(price)}`
}

/** How much of a job other people's machines have computed. */
export interface VolunteerShare {
  /** the chunks that needed no run on the coordinator or an own worker, of those that the job computed */
  readonly chunks: number
  readonly of: number
  /** all runs on volunteers */
  readonly runs: number
  /** why that is little, if it is */
  readonly why?: string
}

function describeVolunteers({ chunks, of, runs, why }: VolunteerShare): string {
  return `computed ${chunks} of ${of} chunks for you, in ${counted(runs, 'run')}${why === undefined ? '' : `; ${why}`}`
}

interface Checks {
  readonly volunteers?: VolunteerShare
  readonly coverage?: Coverage
  readonly plausibleOnly?: true
  readonly largestAccepted?: AcceptedDifference
  readonly unverifiedParts?: readonly string[]
}

/** What a job checked and what it let pass, as labelled lines. */
export function checkRows(
  { coverage, plausibleOnly, largestAccepted, unverifiedParts, volunteers }: Checks,
  done: number
): readonly (readonly [label: string, text: string])[] {
  const describe = plausibleOnly === true ? describePlausible : describeCoverage
  const rows = [
    ['checked', coverage && describe(coverage, done)],
    ['tolerated', largestAccepted && `the largest difference was in ${describeAccepted(largestAccepted)}`],
    ['unverified', unverifiedParts?.join('; ')],
    ['volunteers', volunteers && describeVolunteers(volunteers)]
  ] as const
  return rows.flatMap(([label, text]) => (text === undefined ? [] : [[label, text] as const]))
}
