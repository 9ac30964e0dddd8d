import type { RateLimiter } from '../util/limits/rate.ts'
import type { BidOutcome, Round } from '../market/auction.ts'
import type { Verdict } from '../model/block.ts'
import type { AbortAfter, JobError, JobSpec } from '../model/job.ts'
import type { JobChecks, LeftOutChunks } from '../model/job-view.ts'
import type { HistoryEntry } from '../model/job-history.ts'
import type { LostTime } from '../model/lost-time.ts'
import type { RequirementsView } from '../model/machine.ts'
import type { ChunkRef } from '../model/pending-hash.ts'
import type { Reason } from '../model/reasons.ts'
import type { ObstacleCounts } from '../model/reuse.ts'
import type { BlobRef } from '../model/services.ts'
import { type ChunkState, jobEnded, type JobState } from '../model/states.ts'
import type { AttemptId, ProvenanceHashes } from '../model/task.ts'
import type { Draw } from '../verification/audit-draw.ts'
import type { Median } from '../util/median.ts'
import type { Policy } from '../verification/worker-reputation.ts'
import { type Attempt, isPaid } from './attempt.ts'
import type { Award, Awards } from './awards.ts'
import type { RunningHolds } from './running-holds.ts'
import type { DirectView } from '../model/direct.ts'
import type { CoverageKind } from '../model/coverage.ts'
import type { AcceptedDifference, CompareRule, Difference, Dispute } from '../model/comparison.ts'
import type { Samples } from '../verification/sample-bound.ts'
import type { BoundedMap } from '../util/bounded-map.ts'

export interface Chunk {
  readonly index: number
  readonly input: ChunkRef
  /** index into the job's app history, see `JobSpec.earlier`; default 0 */
  app?: number
  state: ChunkState
  /** number of the last attempt */
  epoch: number
  /** kept in memory until the chunk is decided */
  attempts: readonly Attempt[]
  /** the furthest checkpoint that an own worker has handed over; see checkpoints.ts */
  checkpoint?: {
    readonly content: BlobRef
    /** of all attempts that led to it */
    readonly ranMs: number
    readonly worker: string
    readonly numericClass?: string
  }

  // accepted result
  /** its hash, see `resultHash` */
  value?: string
  /** probability that it is wrong, parts per million */
  risk?: number
  /** when its files were stored; from then on its workers are owed payment */
  storedAt?: number
  /** its position in the job's feed */
  event?: number
  /** it was taken from another job */
  readonly reused?: ResultOrigin

  // verification
  /** results required before they are compared */
  quorum: number
  /** its results have differed at some point */
  disputed: boolean
  /** its single result is audited: by another proven worker, or by a reference run */
  audit?: 'any' | 'trusted'
  /** its further runs get a process of their own */
  runsCold?: true
  /** the worker that checks its own warm result with such a run, because no other machine can */
  coldRunBy?: string
  /** its warm results agreed, and it runs cold only as a sample */
  isColdCheck?: true
  /** verifiers drawn since the first reveal, in order; see verification/collusion/ */
  drawn?: readonly string[]
  /** fewer than half the hosts were available at one of these draws */
  wasDrawnAmongFew?: true
  /** the highest share of hosts excluded from its draws, where relevant */
  leftOutShare?: number
  /** result checker verdicts, keyed by one value or an ordered pair */
  verdicts?: Readonly<Record<string, Verdict>>
  /** what the built-in comparator found, under the same keys */
  differences?: Readonly<Record<string, string>>
  /** the size of the largest difference that the rules accepted, under the same keys */
  tolerated?: Readonly<Record<string, number>>
  /** one of those is larger than what honest machines have shown */
  hasNewTolerance?: true
  /** its stored result counts in the job's `volunteerChunks` */
  isByVolunteers?: true
  /** how its stored result counts in the job's `coverage` */
  coverage?: CoverageKind

  // failures
  /** workers barred from this chunk */
  excluded: readonly string[]
  /** hosts that failed or declined it */
  unable?: readonly { readonly host: string; readonly wasCheck: boolean }[]
  /** hosts with any unsuccessful run, including those that may retry */
  missed?: Chunk['unable']
  /** a trusted worker failed where a proven host has a result; that host is penalized unless others confirm it */
  failedAtTrusted?: true
  /** runs that ended with their machine; see scheduling/lost-machines.ts */
  lostOn?: readonly { readonly host: string; readonly epoch: number }[]
  /** workers on which the app itself failed */
  appFailures: readonly string[]
  /** operators whose nodes failed; the worker if it declares no operator */
  nodeFailures: readonly string[]
  /** end of the backoff after a failure */
  retryAtMs?: number
  error?: JobError
}

/** Where a result was computed, and the runs that gave it. A chain of reuses still names the first job. */
export interface ResultOrigin {
  readonly job: string
  readonly chunk: number
  readonly by: readonly OriginalRun[]
}

export interface OriginalRun extends Pick<Attempt, 'worker' | 'network' | 'epoch' | 'leasedAt' | 'trusted' | 'own'> {
  readonly specHash: string
  /** differs from the chunk's if a comparator found the two alike */
  readonly value: string
  readonly attestation: string
}

/**
 * How long a chunk has waited for its next result. Not a run's age, which colluding workers could reset by passing the
 * chunk around.
 */
export interface ResultWait {
  readonly numericClass: string | undefined
  /** peak result count in this class, since a worker can withdraw and resubmit a result */
  readonly results: number
  /** failed or expired runs at that time */
  readonly lostBefore: number
  readonly ms: number
  readonly seenAt: number
}

/** Shared to save memory: a job may have a million chunks. */
const NONE: readonly never[] = []

export function newChunk(index: number, input: ChunkRef, quorum: number): Chunk {
  return {
    index,
    input,
    state: 'PENDING',
    epoch: 0,
    attempts: NONE,
    quorum,
    excluded: NONE,
    appFailures: NONE,
    nodeFailures: NONE,
    disputed: false
  }
}

/**
 * The in-memory form of a stored chunk. Decided and abandoned chunks drop their history, because untrusted workers can
 * attach kilobytes of text to each failure at no cost.
 */
export function compactChunk({ record }: Job, chunk: Chunk): Chunk {
  const { index, input, epoch, quorum, app, state } = chunk
  const isAbandoned = state === 'FAILED' || (state === 'PENDING' && jobEnded(record.state))
  if (state !== 'DECIDED' && !isAbandoned) return chunk
  // a retry carries paid attempts over
  const attempts = isAbandoned && chunk.attempts.some(isPaid) ? chunk.attempts.filter(isPaid) : NONE
  return { ...newChunk(index, input, quorum), state, epoch, attempts, ...(app === undefined ? {} : { app }) }
}

/** Whether the result is stored but unpaid. A late result may still contradict it. */
export function isStored(chunk: Chunk | undefined): chunk is Chunk & { readonly storedAt: number } {
  return chunk?.state === 'VERIFIED' && chunk.storedAt !== undefined
}

/** The chunks with these numbers, such as `job.active`. */
export function chunksAt({ chunks }: Pick<Job, 'chunks'>, indexes: Iterable<number>): readonly Chunk[] {
  return [...indexes].map(index => chunks[index]).filter(chunk => chunk !== undefined)
}

export interface AttemptContext<A extends Attempt = Attempt> {
  readonly job: Job
  readonly chunk: Chunk
  readonly attempt: A
}

export function idOf({ job, chunk, attempt }: AttemptContext): AttemptId {
  return { jobId: job.record.id, chunk: chunk.index, epoch: attempt.epoch }
}

/** One worker's results that are audited together. The sample is drawn when the batch closes. */
export interface Batch {
  readonly id: string
  readonly worker: string
  readonly draw: Draw
  /** epoch by chunk */
  readonly members: Map<number, number>
  /** none of its results needs an audit */
  isExempt: boolean
  /** audits that agreed */
  passed: number
  /** since when it has waited for other batches' audits after passing its own */
  heldSince?: number
  /** its position among its host's batches, see `waitsInLine`; not persisted */
  readonly line?: { readonly host: string; readonly place: number; overtakenBy: number; passedAt?: number }
  /** a result has changed since the last review */
  dirty: boolean
}

/** The persistent part of a job. Chunks are stored separately. Times are milliseconds. */
export interface JobRecord {
  readonly id: string
  /** who submitted it, and whose account pays */
  readonly user: string
  /** changes with an update or a retry, and when the input is fetched */
  spec: JobSpec
  readonly createdAt: number
  /** submission, end of its wait, or last retry; the job timeout starts here */
  startedAt: number
  endedAt?: number
  /** when its user first had all of its output */
  fetchedAt?: number
  /** submitted to a release that kept all jobs, so an upgrade must not remove it */
  readonly neverExpires?: true
  /** its predecessors have not all completed yet; see predecessors.ts */
  isWaiting?: true
  /** since when it begins no chunk; its timeout stands still meanwhile */
  pausedAt?: number
  /** it was aborted or told to finish, and stops its work by this time at the latest; see job-stop.ts */
  stopping?: { readonly after: AbortAfter; readonly until: number; readonly finish?: 'asked' | 'found' }
  history?: readonly HistoryEntry[]
  /** it was aborted or lacks chunks, and still has all that a retry needs. A failed job always has */
  canRetry?: true
  /** draws the audits, and is secret until a receipt discloses it */
  readonly seed: string
  state: JobState
  stateSince: number
  /** time spent in previous states */
  times: Partial<Record<JobState, number>>
  /** why it is stalled or waiting */
  reason?: Reason
  error?: JobError
  partitionerWarnings?: readonly string[]
  assemblerWarnings?: readonly string[]
  /** its data stays in its buckets; see io/buckets/ */
  direct?: DirectView
  /** why it is direct although that was not asked for, or the reverse */
  dataPathNotice?: string
  /** absent in some stored jobs; see job-rules.ts */
  hasEarlierRules?: boolean
  inputWarnings?: readonly string[]
  /** what else its destination holds: as found at its start, and then at its delivery */
  destinationWarnings?: readonly string[]

  // money, in units
  /** set aside for the job */
  budget: bigint
  /** for one chunk */
  maxPrice: bigint
  /** posted to workers for its results */
  spent: bigint
  /** the part for own workers, which is recorded but not charged */
  ownWork: bigint
  /** paid for rejected results, in addition to `spent`; see billing/back-pay.ts */
  backPay?: bigint
  /** own work not yet posted to the ledger, by worker */
  ownUncounted: Record<string, bigint>

  // chunks; job-counts.ts changes the counts
  chunkCount: number
  /** the length of its feed; absent in a job that an earlier release has ended */
  events?: number
  open?: OpenState
  /** the first chunk whose result has a file that matches `until` */
  found?: number
  leftOut?: LeftOutChunks
  /** the default chunk size given to the partitioner, derived from the slots at the time */
  usualBytes?: number
  readonly failed: number
  /** chunks with a stored result, paid or not */
  readonly verified: number
  /** verified and paid */
  readonly decided: number
  /** those of them that were taken from another job, and why the others were not */
  readonly reused?: number
  notReused?: ObstacleCounts

  /** recent measured run times */
  readonly runMs: number[]
  /** run time that had to be repeated; see lost-time.ts */
  lost?: readonly Omit<LostTime, 'reason'>[]
  /** the first chunk whose checkpoint could not be saved, and the first whose checkpoint was unusable */
  unsavedChunk?: number
  restartedChunk?: number

  // verification
  readonly executions: number
  readonly referenceRuns: number
  /** runs on other people's machines, and the stored results that needed no other run */
  readonly volunteerRuns?: number
  readonly volunteerChunks?: number
  /** runs that ended with their machine */
  lostRuns?: number
  disputes: number
  /** strikes given for its results */
  strikes: number
  /** chunk starts by unproven workers, see `mayBegin` */
  strangers: number
  readonly checks: { -readonly [key in keyof JobChecks]: JobChecks[key] }
  /** sum of the verified chunks' error probabilities, parts per million */
  readonly risk: number
  /** two reference runs of this chunk differed. `isReplaced`: a retry changed the app, and kept results of that one */
  nondeterministic?: { readonly chunk: number; readonly isReplaced?: true }
  /** the latest routine comparison of a warm result with a cold run: the app's hash, and the results until then */
  coldCheck?: { readonly app: string; readonly chunk: number; readonly verified: number }
  /** this chunk showed that warm results depend on earlier chunks, so the job runs cold */
  leftoverState?: { readonly chunk: number; readonly isProved: boolean }
  /** two reference runs differed only in metadata, so the job got a tolerance of 0 */
  ignoresMetadata?: true
  /** the latest results that differed */
  differences?: readonly Dispute[]
  /** the differences since the rules last changed, from which advice.ts proposes a rule */
  differenceKinds?: readonly DifferenceKind[]
  /** the differences that the rules accepted */
  toleratedKinds?: readonly DifferenceKind[]
  /** the globs of `check` that no result has matched; absent before the first result */
  unmatchedChecks?: readonly string[]
  /** the rules made the differing files of this many chunks equal */
  blindRule?: { readonly glob: string; readonly example: readonly number[]; readonly chunks: number }
  largestAccepted?: AcceptedDifference | undefined
  unverifiedParts?: readonly string[]
  /** own machines that a reference run has contradicted; their results count as distrusted until the rules change */
  contradicted?: readonly string[]
  /** notices about the latest workers that it struck */
  struck?: readonly { readonly worker: string; readonly text: string }[]
  /** workers that were dismissed when their results were reused */
  reusedFromDismissed?: readonly string[]
  /** notices about the latest workers that it excluded; see verification/restrictions.ts */
  excluded?: readonly { readonly worker: string; readonly terms: string; readonly text: string }[]
  readonly coverage?: Readonly<Record<CoverageKind, number>>
  /** the batches that were accepted by a sample */
  samples?: readonly Samples[]
  /** penalized workers and hosts whose paid results await reverification */
  doubted?: readonly string[]
  /** workers may know its audit draws: it continued in a ledger that was lost, or a receipt has disclosed its seed */
  areLotsKnown?: true
  /** the coordinator has set its `memoryMiB`, which may therefore grow further */
  hasGrownMemory?: true
  /** peak number of participating untrusted hosts */
  mostHosts?: number
  /** it has excluded more hosts than the collusion bound */
  leftManyOut?: true

  // outcome
  /** number of output files; the list is stored separately */
  outputs: number
  /** what the results of its chunks count against the quota, from assembly until they are released */
  keptBytes?: number
  /** the job has ended and its receipt is pending */
  receiptDue?: boolean
  receipt?: BlobRef
}

/** See open-jobs.ts. */
export interface OpenState {
  isClosed?: true
  /** the events of its feed before this position are consumed */
  cursor: number
  /** those before this position are released */
  firstEvent: number
  /** how many chunks are released, and the highest of their numbers */
  released: number
  lastReleased: number
  /** of the inputs and results of all accepted chunks, and of the released ones */
  bytes: number
  releasedBytes: number
}

export function isJobRunning({ record }: Pick<Job, 'record'>): boolean {
  return record.state === 'RUNNING' || record.state === 'STALLED'
}

/** Whether further chunks may come. */
export function takesChunks({ open }: JobRecord): boolean {
  return open !== undefined && open.isClosed !== true
}

/** Whether the job's other chunks are still worth running after one has failed. */
export function survivesFailure(record: JobRecord): boolean {
  const { allowPartial, until } = record.spec.config
  return allowPartial || until !== undefined || takesChunks(record)
}

/** One way in which results differ, such as one column of the files with one extension. */
export interface DifferenceKind {
  readonly glob: string
  readonly name: string
  /** largest first */
  readonly sightings: readonly Sighting[]
  /** two runs of the coordinator have differed like this */
  readonly isRepeat?: true
  readonly missing?: Difference['missing']
  /** if no rule accepts it: the files of one such run */
  readonly files?: readonly string[]
}

export interface Sighting {
  /** the untrusted hosts of which each alone could have caused it */
  readonly suspects: readonly string[]
  readonly size: number
  /** what would accept it, if anything */
  readonly rule?: CompareRule
}

export interface WorkerTally {
  results: number
  /** of the results that were compared */
  agreed: number
  differed: number
  /** failures of the app */
  failed: number
  /** hosts that have a result for a chunk on which it failed */
  contradictedBy?: Set<string>
  /** why the app failed on a chunk that others can run */
  failsAlone?: Reason
  /** one of its warm results was rejected */
  runsCold?: true
  /** that result was certainly wrong */
  blamesState?: true
  /** its results that count for their chunks */
  accepted: number
}

/** What a host has been paid for warm results that nothing has proved honest. */
export interface WarmClaimant {
  readonly workers: Set<string>
  paid: number
}

/** A worker's expired leases in one job since its last result. */
export interface Expiries {
  readonly inARow: number
  readonly lastAt: number
  /** end of the backoff */
  readonly until: number
}

/**
 * A job in memory has three lifetimes. `record` is stored. The chunks, their indexes and the estimates last while the
 * job is loaded, so a retry starts from them. `live` is discarded whenever the job ends.
 */
export interface Job {
  readonly record: JobRecord
  live: LiveState
  /** partitioning runs since startup */
  partitions: number
  /** task spec, once partitioned */
  task?: { readonly ref: BlobRef }
  /** cached description of what its tasks run, by app */
  ran?: ProvenanceHashes[]
  /** when the job stopped making progress */
  idleSince?: number

  // chunks, and their indexes by status, which job-counts.ts changes
  chunks: Chunk[]
  readonly firstFailed?: Pick<Chunk, 'index' | 'error'>
  /** chunks from here on were never leased */
  readonly freshFrom: number
  /** reused chunks after `freshFrom`, which it skips */
  readonly reusedAhead: ReadonlySet<number>
  /** need one more attempt, oldest first */
  readonly needsAttempt: ReadonlySet<number>
  /** have an open attempt */
  readonly active: ReadonlySet<number>
  /** have a stored result that is not paid yet, oldest first */
  readonly unpaid: ReadonlySet<number>
  /** unpaid, with a commitment that may still be revealed */
  readonly late: ReadonlySet<number>
  /** total price of the unpaid chunks, excluding own workers, units */
  owed: bigint
  readonly runningHolds: RunningHolds
  /** a run was recalled for lack of funds, and none have been added since */
  ranOutOfFunds?: true
  /** the sums that do not fit in `record.ownUncounted` */
  readonly ownOverflow: Map<string, bigint>

  // market
  needs: RequirementsView
  roundNumber: number
  /** chunk duration announced in the last round */
  announcedMs: number
  nextRoundAt: number
  /** when the last round was opened */
  askedAt: number
  readonly durations: Median
  /** durations of earlier jobs of its app */
  earlier?: { readonly jobs: number; readonly durations: Median }
  /** recent completion times, for the throughput */
  readonly recentDone: number[]

  // verification
  readonly policy: Policy
  /** the class in which verified results earn reputation */
  appClass: string
  /** by chunk: its longest run that the end of a worker's lifetime cut off */
  cutOffMs?: Map<number, number>
  /** time of the last addition to `live.avoidedClasses`, fruitless resets, and verified chunks at that time */
  readonly avoidance: { since: number; failedRounds: number; verified: number }
  /** when the job last waited for missing hosts */
  missedAt?: number
  /** recent peak of participating or awaited untrusted hosts, and its time */
  recentHosts?: { readonly hosts: number; readonly at: number }
  /** paid chunks that depend on a worker or host and may need reverification, oldest first */
  readonly paidChunks: Map<string, number[]>
  /** paid chunks of `record.doubted` that await review */
  readonly doubtedChunks: Set<number>
  /** why the result checker last failed to run */
  resultCheckFailure?: Reason
}

/** What a job knows about its workers and its checks in progress. It ends with the job. */
export interface LiveState {
  /** workers whose tasks wait for the job's image or assets */
  downloaders?: Set<string>
  /** when each of them last reported more bytes */
  fetchedAt?: BoundedMap<string, number>
  /** by host */
  warmClaimants?: Map<string, WarmClaimant>
  /** the app class whose assets each worker has said that it holds */
  assetHolders?: BoundedMap<string, string>
  // market
  round?: Round
  /** see scheduling/late-bids.ts */
  readonly invitations: Map<string, BidInvitation>
  readonly awards: Awards
  /** single-run awards of workers at their credit limit */
  readonly extraAwards: Map<string, Award>
  readonly expiries: Map<string, Expiries>
  /** by worker and by host, respectively; see scheduling/lease-quota.ts */
  readonly earnedLeases: Map<string, number>
  readonly unearnedLeases: RateLimiter
  /** remaining log quota by host; see task-logs.ts */
  readonly logQuota: Map<string, number>
  /** latest reasons for excluding each worker */
  readonly explanations: Map<string, readonly Reason[]>
  readonly outcomes: Map<string, BidOutcome>
  /** latest duration, by host */
  readonly hostMs: Map<string, number>
  /** pace of accepted results by host, in pricing order */
  readonly paidPaces: Map<string, number>
  /** mean duration and count of those results, by host */
  readonly paidTimes: Map<string, { readonly meanMs: number; readonly count: number }>
  /** by host: the set-up time of those results for each slot, and the longest; see billing/setup-pay.ts */
  readonly setupTimes: Map<string, { readonly totalMs: number; readonly longestMs: number }>

  // verification
  /** the drawn verifier by chunk; the chunk is reserved for it meanwhile */
  readonly drawnVerifiers: Map<number, { readonly peer: string; readonly at: number; readonly ofProven: boolean }>
  /** numeric classes that failed to decide a chunk, oldest first */
  readonly avoidedClasses: Set<string>
  /** by active chunk, if results compare within a numeric class */
  readonly lacks: Map<number, ResultWait>
  /** time of the last result, by host */
  readonly deliveredAt: Map<string, number>
  /** since when half of `record.mostHosts` have been missing */
  missingSince?: number
  /** results not yet batched, by worker, as epoch by chunk */
  readonly openBatches: Map<string, { readonly since: number; readonly members: Map<number, number> }>
  readonly batches: Map<string, Batch>
  readonly auditedWorkers: Set<string>
  /** results whose files were requested before they were needed */
  readonly prefetched: WeakSet<object>
  /** some of `doubtedChunks` are being read from the store */
  isReadingDoubted?: true
  /** a reference run confirmed that the app needs more memory than the coordinator has */
  isTooLargeHere?: true
  /** chunks queued for a reference run between the scans of a large pool */
  readonly referenceQueue: Set<number>
  hasResult?: true
  earlyFailure?: EarlyFailure
  /** by worker */
  readonly tallies: Map<string, WorkerTally>
  /** numeric classes whose workers take part in another; see verification/collusion/guest-classes.ts */
  guests?: {
    readonly classes: ReadonlySet<string>
    readonly joined: string
    /** no chunk can be decided unless guests agree with other classes */
    readonly areNeeded: boolean
  }
  /** the job has gone cold, and its warm results are withdrawn or under review */
  hasNoWarmResults?: true
  /** a reference run was repeated at a later time */
  hasDelayedRepeat?: true
  /** chunks that have failed for want of a verdict since the result checker last gave one */
  checkerFailures?: number
  /** why it last gave none */
  checkerFault?: string
  /** chunks whose running comparison began under earlier rules */
  readonly staleChecks: Set<number>
  /** the first chunk that had each of `Comparison.remainders`, and the chunks that share one */
  readonly remainders: Map<string, number>
  readonly blindChunks: Set<number>
  /** chunks awaiting the result checker, with the earliest time to run it */
  readonly resultChecksDue: Map<number, number>
}

/** Failures of the app before a job's first result; see verification/pipeline/early-failure.ts. */
export interface EarlyFailure {
  /** the settings under which they happened */
  readonly spec: JobSpec
  readonly reason: Reason
  /** the first chunks that failed with its code */
  readonly first: Set<number>
  /** the other ones; they are not in `needsAttempt` */
  readonly deferred: Set<number>
  readonly hosts: Set<string>
  /** more hosts have failed than can collude */
  isCredible?: true
  /** nothing else was left to run, so no more retries are deferred */
  isMakingUp?: true
}

/** An announcement that was unanswered when its round closed. */
export interface BidInvitation {
  readonly round: number
  readonly sentAt: number
  readonly announcedMs: number
}
