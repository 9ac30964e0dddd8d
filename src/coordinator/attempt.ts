import type { FileRef } from '../model/files.ts'
import type { Reason } from '../model/reasons.ts'
import { attemptIsOpen, type AttemptState, moveAttempt } from '../model/states.ts'
import { type AttemptId, attemptKey, type Usage } from '../model/task.ts'
import { countsOf } from '../util/counts.ts'

/** One lease of a chunk. Its state says what else is known of it. Times are the coordinator's milliseconds. */
export type Attempt = RunningAttempt | CommittedAttempt | RevealedAttempt | EndedAttempt

/** The worker has the chunk, or is about to. */
export interface RunningAttempt extends Lease {
  state: 'LEASED' | 'RUNNING'
}

/** The worker is bound to a result that it has not shown yet. */
export interface CommittedAttempt extends Lease {
  state: 'COMMITTED'
  commitment: Commitment
  reveal: RevealRequest
}

/** The result is here. VERIFIED: it counts. SETTLED: it is paid. */
export interface RevealedAttempt extends Lease {
  state: 'REVEALED' | 'VERIFIED' | 'SETTLED'
  result: Result
}

/** The attempt came to nothing. What the worker had shown until then is kept. */
export interface EndedAttempt extends Lease {
  state: 'DECLINED' | 'EXPIRED' | 'FAILED' | 'REJECTED' | 'RECALLED' | 'REVOKED'
  readonly reason: Reason
  /** it was no fault of the worker, as when content did not get through: it may have the chunk again from then on */
  retryAtMs?: number
  /** it was revoked after its worker was paid */
  readonly isPaid?: true
}

/** Every attempt has these, whatever became of it. */
interface Lease {
  readonly epoch: number
  readonly worker: string
  /** the host network of a stranger, where it is known and counts */
  network?: string
  /** the numeric class it runs in, where results compare only within one */
  readonly numericClass?: string
  /** its result alone decides: its worker was trusted when it was leased, and was not struck since */
  trusted: boolean
  /** the most its result is paid, and once it is accepted what it is paid; units */
  price: bigint
  /** the time for which it is paid that much, until its pay is known, milliseconds */
  mostMs?: number
  /** its worker was one of the owner's own machines when it was leased: the price is counted, and costs nothing */
  readonly own?: true
  /** its worker shows the result without a commitment */
  readonly showsAtOnce?: true
  /** its worker was drawn by lot when a result had been shown already, or it is a copy of such an attempt */
  isCheck?: true
  /** its worker was not proven when it was leased, in a job that goes by reputation */
  readonly ofNewcomer?: true
  /** its result had to be checked again, as its worker failed another check */
  isDoubted?: true
  /** it was leased when no worker could take its chunk within its credit */
  readonly isExtra?: true
  /** empty where nothing is held: for runs of the coordinator itself and of own machines, which cost nothing */
  readonly holdId: string
  readonly leasedAt: number
  /** leases that its slot had before this one, on average */
  readonly ahead: number
  /** from lease to commit, before κ, milliseconds (market/estimate.ts); reference runs have none */
  readonly expectedMs?: number
  expiresAt: number
  /** how long it waited for a slot; set when it gives the slot up */
  queuedMs?: number
  /** when its run ended, if no commitment tells that */
  endedAt?: number
  /** as the worker reports it */
  usage?: Usage
  /** reference runs have none */
  commitment?: Commitment
  result?: Result
}

/** A worker's promise of one result, made before it could see any other. */
interface Commitment {
  /** hex; empty where the result was shown at once */
  readonly hash: string
  at: number
  /** when the slot it ran in became free, as far as commits tell; 0: before any */
  slotFreeAt?: number
  /** the batch it is audited with, and its place there */
  batch?: { readonly id: string; readonly place: number }
  /** it was drawn to be audited, and by whom */
  auditBy?: 'any' | 'trusted'
}

/** How far the coordinator is with having a committed result shown. */
interface RevealRequest {
  /** when the result was asked for last; undefined before the first time */
  askedAt?: number
  /** when it was asked for first since the worker last showed it; default: `askedAt` */
  since?: number
  /** the result was shown, and its content is on its way */
  isComing?: boolean
  /** times its content could not be had after it was shown */
  lost: number
}

interface Result {
  /** hex, see `resultHash` */
  readonly value: string
  /** value of another result of the chunk that the app's comparator holds it equal to */
  sameAs?: string
  /** left out once they are listed with the chunk */
  files?: readonly FileRef[]
  /** only in the store: they are in `LONG_LISTS` */
  isLong?: true
  /** hex: its worker's signature over what it ran and what came of it */
  readonly attestation: string
}

type AttemptIn<S extends AttemptState> = S extends RunningAttempt['state']
  ? RunningAttempt
  : S extends 'COMMITTED'
    ? CommittedAttempt
    : S extends RevealedAttempt['state']
      ? RevealedAttempt
      : EndedAttempt

interface Attempted {
  readonly attempts: readonly Attempt[]
}

export function attemptsIn<S extends AttemptState>({ attempts }: Attempted, ...states: readonly S[]): AttemptIn<S>[] {
  return attempts.filter((attempt): attempt is AttemptIn<S> => (states as readonly string[]).includes(attempt.state))
}

/** Attempts whose holds are pending. */
export function openAttempts({ attempts }: Attempted): Attempt[] {
  return attempts.filter(({ state }) => attemptIsOpen(state))
}

/** True once its worker has got the price, whether the result still counts or not. */
export function isPaid(attempt: Attempt): boolean {
  return attempt.state === 'SETTLED' || 'isPaid' in attempt
}

/** The host of a worker or an attempt. One whose address does not count is a host by itself. */
export function hostOf(
  of: { readonly network?: string } & ({ readonly peer: string } | Pick<Lease, 'worker'>)
): string {
  return of.network ?? ('peer' in of ? of.peer : of.worker)
}

/** True for an attempt of a stranger on this host. */
export function isOfHost(attempt: Attempt, network: string | undefined): boolean {
  return network !== undefined && attempt.network === network
}

/** Attempts whose results are compared. */
export function revealedAttempts(chunk: Attempted): RevealedAttempt[] {
  return attemptsIn(chunk, 'REVEALED', 'VERIFIED')
}

/** Those of them whose result has this value. */
export function holdersOf(chunk: Attempted, value: string): readonly RevealedAttempt[] {
  return revealedAttempts(chunk).filter(({ result }) => result.value === value)
}

/** Those of them that are no checks. All checks of a chunk were drawn after these values were shown. */
export function firstResults(chunk: Attempted): readonly RevealedAttempt[] {
  return revealedAttempts(chunk).filter(({ isCheck }) => isCheck !== true)
}

/** The checks that a chunk has count as other runs from now on. */
export function forgetChecks(chunk: Attempted): void {
  for (const attempt of openAttempts(chunk)) delete attempt.isCheck
}

/** Attempts whose result was shown, and whose files did not come. */
export function undelivered(chunk: Attempted): EndedAttempt[] {
  return attemptsIn(chunk, 'EXPIRED').filter(
    ({ result, reason }) => result !== undefined && reason.code === 'RESULT_UNAVAILABLE'
  )
}

/** The value a result counts as: its own, or that of the result it is held equal to. */
export function countedValue({ result }: Attempt): string {
  return result?.sameAs ?? result?.value ?? ''
}

export function mostAgreeing(chunk: Attempted): number {
  return Math.max(0, ...countsOf(revealedAttempts(chunk).map(countedValue)).values())
}

export function resultsDiffer(chunk: Attempted): boolean {
  return new Set(revealedAttempts(chunk).map(countedValue)).size > 1
}

/** True while the result of an attempt is taken without a commitment: its worker is trusted still. */
export function mayShowAtOnce({ state, showsAtOnce, trusted }: Attempt): boolean {
  return showsAtOnce === true && trusted && (state === 'LEASED' || state === 'RUNNING')
}

export function commitAttempt(attempt: Attempt, id: AttemptId, commitment: Commitment): CommittedAttempt {
  return become<CommittedAttempt>(attempt, id, { state: 'COMMITTED', commitment, reveal: { lost: 0 } })
}

export function revealAttempt(attempt: Attempt, id: AttemptId, result: Result): RevealedAttempt {
  return become<RevealedAttempt>(attempt, id, { state: 'REVEALED', result })
}

/** Moves an attempt on in place, since others hold it. @throws NS_E_INTERNAL for a move there is not */
export function become<T extends Attempt>(
  attempt: Attempt,
  id: AttemptId,
  change: Partial<T> & { readonly state: T['state'] }
): T {
  moveAttempt(attemptKey(id), attempt.state, change.state)
  if (attempt.state === 'COMMITTED') delete (attempt as Partial<CommittedAttempt>).reveal
  return Object.assign(attempt as Lease, change) as T
}

/** The files of results that are the same: not each of them keeps the list. */
export function agreedFiles(attempts: readonly RevealedAttempt[]): readonly FileRef[] | undefined {
  return attempts.find(({ result }) => result.files !== undefined)?.result.files
}

/** Characters of a path that take as much memory as another file does. */
const CHARS_PER_FILE = 100
const SIZES = new WeakMap<readonly { readonly path: string }[], number>()

/** What a list of files takes as JSON, in files with short paths: strangers choose how long theirs are. */
export function listSize(files: readonly { readonly path: string }[] = []): number {
  const size =
    SIZES.get(files) ??
    files.reduce((sum, { path }) => sum + JSON.stringify(path).length / CHARS_PER_FILE, files.length)
  SIZES.set(files, size)
  return size
}

/** True for a result that the coordinator made itself: that of a trusted worker has a commitment. */
export function isReferenceRun({ trusted, commitment }: RevealedAttempt): boolean {
  return trusted && commitment === undefined
}
