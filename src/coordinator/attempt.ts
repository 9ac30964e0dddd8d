import type { FileRef } from '../model/files.ts'
import type { LostTime } from '../model/lost-time.ts'
import type { Reason } from '../model/reasons.ts'
import { attemptIsOpen, type AttemptState, moveAttempt } from '../model/states.ts'
import { type AttemptId, attemptKey, type Usage } from '../model/task.ts'
import { countsOf } from '../util/counts.ts'

/** One lease of a chunk, discriminated by state. Times are milliseconds on the coordinator's clock. */
export type Attempt = RunningAttempt | CommittedAttempt | RevealedAttempt | EndedAttempt

/** The worker has the chunk, or is about to. */
export interface RunningAttempt extends Lease {
  state: 'LEASED' | 'RUNNING'
}

/** The worker has committed to a result but not yet revealed it. */
export interface CommittedAttempt extends Lease {
  state: 'COMMITTED'
  commitment: Commitment
  reveal: RevealRequest
}

/** The result is revealed. VERIFIED means accepted, SETTLED means paid. */
export interface RevealedAttempt extends Lease {
  state: 'REVEALED' | 'VERIFIED' | 'SETTLED'
  result: Result
}

/** An unsuccessful attempt. Keeps any commitment and result it had. */
export interface EndedAttempt extends Lease {
  state: 'DECLINED' | 'EXPIRED' | 'FAILED' | 'REJECTED' | 'RECALLED' | 'REVOKED'
  readonly reason: Reason
  /** when the worker may lease the chunk again; set if it was not at fault, as after a failed transfer */
  retryAtMs?: number
  /** it was revoked after its worker was paid */
  readonly isPaid?: true
  /** set while it can still be adopted; see scheduling/adoption.ts */
  lapse?: { readonly at: number; readonly loss?: Loss }
}

/** One attempt's part of a job's lost time. */
export type Loss = Pick<LostTime, 'machine' | 'cause' | 'ms'>

/** Fields common to all states. */
interface Lease {
  readonly epoch: number
  readonly worker: string
  /** an untrusted worker's host network, if known and relevant */
  network?: string
  /** set if results are comparable only within a numeric class */
  numericClass?: string
  /** the class of its machine, if results can depend on that; a guest's `numericClass` is the one that it joined */
  readonly machineClass?: string
  /** its container may have seen another number of CPUs than other runs */
  readonly isUnpinned?: true
  /** the chunk's `app` when it was leased; default 0 */
  readonly app?: number
  /** the settings that it was leased under, see `JobSpec.revisions`; default 0 */
  readonly revision?: number
  /** leased under the `trusted` policy, with no strike since; read it through `attemptPolicy` */
  trusted: boolean
  /** the amount on hold, and the actual payment after acceptance; units */
  price: bigint
  /** the run time that `price` covers; unset once the payment is known */
  mostMs?: number
  /** the maximum payment and its run time, if the hold can grow; see coordinator/billing/holds.ts */
  ceiling?: bigint
  ceilingMs?: number
  /** leased to an own worker: the price is recorded but not charged */
  readonly own?: true
  /** the worker reveals without a commitment */
  readonly showsAtOnce?: true
  /** its worker was drawn at random after a reveal, or it is a speculative copy of such an attempt */
  isCheck?: true
  /** leased to an unproven worker, in a job that uses reputation */
  readonly ofNewcomer?: true
  /** its result needed reverification because the worker failed another check */
  isDoubted?: true
  /** leased when no worker could take the chunk within its credit limit */
  readonly isExtra?: true
  /** it was allowed to share a process with other chunks; see verification/warm-runs.ts */
  readonly mayBeWarm?: true
  /** a reference run after the same chunks as the attempt with this epoch */
  readonly replays?: number
  /** empty for reference runs and own workers, which are free */
  readonly holdId: string
  readonly leasedAt: number
  /** mean number of leases queued ahead of it per slot */
  readonly ahead: number
  /** from lease to commit, before κ, milliseconds (market/estimate.ts); reference runs have none */
  readonly expectedMs?: number
  /** its worker is absent from then on; see scheduling/absence.ts */
  expiresAt: number
  /** total of its worker's past absences, for which its deadlines stopped */
  awayMs?: number
  /** when its worker last reported it as paused; cleared when it continues */
  pausedAt?: number
  adoptions?: number
  /** run time of earlier attempts, in the checkpoint that it started from */
  resumedMs?: number
  /** its own run time up to the last checkpoint that the coordinator has */
  savedMs?: number
  /** run time that it has lost by going back to a checkpoint */
  lostMs?: number
  /** the run time that was assumed when the coordinator restarted */
  unobservedMs?: number
  /** time spent waiting for a slot; set when the slot is released */
  queuedMs?: number
  /** end of the run, if there is no commitment to date it */
  endedAt?: number
  /** self-reported by the worker */
  usage?: Usage
  /** reference runs have none */
  commitment?: Commitment
  result?: Result
}

/** Binds a worker to its result before it can see any other. */
interface Commitment {
  /** hex; empty if the commit phase was skipped */
  readonly hash: string
  at: number
  /** when its slot became free, inferred from commits; 0 before the first */
  slotFreeAt?: number
  /** its audit batch and position in it */
  batch?: { readonly id: string; readonly place: number }
  /** set if drawn for an audit: who may run it */
  auditBy?: 'any' | 'trusted'
}

/** Progress of the reveal of a committed result. */
interface RevealRequest {
  /** time of the latest request, if any */
  askedAt?: number
  /** time of the first request since the last reveal; default: `askedAt` */
  since?: number
  /** revealed, with the content still in transit */
  isComing?: boolean
  /** failed content transfers after a reveal */
  lost: number
}

interface Result {
  /** hex, see `resultHash` */
  readonly value: string
  /** another result's value that the comparator considers equivalent */
  sameAs?: string
  /** dropped once the list is stored with the chunk */
  files?: readonly FileRef[]
  /** stored form only: the file list is in `LONG_LISTS` */
  isLong?: true
  /** hex: the worker's signature over the task and its result */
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

/** Whether the worker was paid, even if the result was revoked later. */
export function isPaid(attempt: Attempt): boolean {
  return attempt.state === 'SETTLED' || 'isPaid' in attempt
}

/** While the checks of a longer run are made, a volunteer's machine may well go offline. */
export const LONG_RUN_MS = 30_000

export function isLongRun({ leasedAt, commitment }: Attempt): boolean {
  return commitment !== undefined && commitment.at - leasedAt >= LONG_RUN_MS
}

/** The host of a worker or attempt. Without a host network, each peer is its own host. */
export function hostOf(
  of: { readonly network?: string } & ({ readonly peer: string } | Pick<Lease, 'worker'>)
): string {
  return of.network ?? ('peer' in of ? of.peer : of.worker)
}

/** Whether the attempt belongs to an untrusted worker on this host. */
export function isOfHost(attempt: Attempt, network: string | undefined): boolean {
  return network !== undefined && attempt.network === network
}

/** Attempts whose results are compared. */
export function revealedAttempts(chunk: Attempted): RevealedAttempt[] {
  return attemptsIn(chunk, 'REVEALED', 'VERIFIED')
}

export function holdersOf(chunk: Attempted, value: string): readonly RevealedAttempt[] {
  return revealedAttempts(chunk).filter(({ result }) => result.value === value)
}

/** Revealed attempts other than checks. All of a chunk's checks were drawn after these reveals. */
export function firstResults(chunk: Attempted): readonly RevealedAttempt[] {
  return revealedAttempts(chunk).filter(({ isCheck }) => isCheck !== true)
}

/** Whether this is a newcomer's run that the batched one has checked. It neither supports nor delays that batch. */
export function precedes(attempt: Attempt, batched: Attempt): boolean {
  return attempt.ofNewcomer === true && attempt.epoch < batched.epoch && batched.commitment?.batch !== undefined
}

export function demoteChecks(chunk: Attempted): void {
  for (const attempt of chunk.attempts) if (attemptIsOpen(attempt.state) || 'lapse' in attempt) delete attempt.isCheck
}

/** Call at each reveal: an absent worker could copy that result, or return only if its accomplices need it. */
export function closeAdoption({ attempts }: Attempted): void {
  for (const attempt of attempts) if ('lapse' in attempt) delete attempt.lapse
}

/** Attempts that were revealed but whose files never arrived. */
export function undelivered(chunk: Attempted): EndedAttempt[] {
  return attemptsIn(chunk, 'EXPIRED').filter(
    ({ result, reason }) => result !== undefined && reason.code === 'RESULT_UNAVAILABLE'
  )
}

/** The value that a result votes for: its own, or that of an equivalent result. */
export function countedValue({ result }: Attempt): string {
  return result?.sameAs ?? result?.value ?? ''
}

export function largestAgreement(chunk: Attempted): number {
  return Math.max(0, ...countsOf(revealedAttempts(chunk).map(countedValue)).values())
}

export function resultsDiffer(chunk: Attempted): boolean {
  return new Set(revealedAttempts(chunk).map(countedValue)).size > 1
}

export function commitAttempt(attempt: Attempt, id: AttemptId, commitment: Commitment): CommittedAttempt {
  return transitionAttempt<CommittedAttempt>(attempt, id, { state: 'COMMITTED', commitment, reveal: { lost: 0 } })
}

export function revealAttempt(attempt: Attempt, id: AttemptId, result: Result): RevealedAttempt {
  return transitionAttempt<RevealedAttempt>(attempt, id, { state: 'REVEALED', result })
}

/**
 * Transitions an attempt in place, since it is shared by reference.
 * @throws NS_E_INTERNAL on an illegal transition
 */
export function transitionAttempt<T extends Attempt>(
  attempt: Attempt,
  id: AttemptId,
  change: Partial<T> & { readonly state: T['state'] }
): T {
  moveAttempt(attemptKey(id), attempt.state, change.state)
  // not `delete`, which turns the attempt into a hash table that is slow to read, copy and serialize
  if (attempt.state === 'COMMITTED') (attempt as Partial<CommittedAttempt>).reveal = undefined
  return Object.assign(attempt as Lease, change) as T
}

/** The file list of identical results, of which only some retain it. */
export function agreedFiles(attempts: readonly RevealedAttempt[]): readonly FileRef[] | undefined {
  return attempts.find(({ result }) => result.files !== undefined)?.result.files
}

/** Path characters that use as much memory as one more list entry. */
const CHARS_PER_FILE = 100
const SIZES = new WeakMap<readonly { readonly path: string }[], number>()

/** Size of a file list in short-path entries. Path length counts because untrusted workers control it. */
export function listSize(files: readonly { readonly path: string }[] = []): number {
  return SIZES.getOrInsertComputed(files, () =>
    files.reduce((sum, { path }) => sum + JSON.stringify(path).length / CHARS_PER_FILE, files.length)
  )
}

/** Whether the coordinator produced the result. A trusted worker's result has a commitment. */
export function isReferenceRun({ trusted, commitment }: RevealedAttempt): boolean {
  return trusted && commitment === undefined
}
