import type { DelayedMessages } from '../kernel/turn.ts'
import type { Incarnation } from '../ledger/incarnation.ts'
import type { Ledger } from '../ledger/ledger.ts'
import type { PayerChannel } from '../ledger/payment-channel.ts'
import type { SignedReceipt } from '../ledger/payment-receipt.ts'
import type { BidOutcome, Round } from '../market/auction.ts'
import type { JobQueue } from '../market/job-queue.ts'
import type { Verdict } from '../model/block.ts'
import type { JobChecks, JobError, JobSpec } from '../model/job.ts'
import type { FileRef } from '../model/files.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { OfferView, RequirementsView } from '../model/machine.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef, Signer } from '../model/services.ts'
import type { ChunkState, JobState } from '../model/states.ts'
import type { AttemptId, Ran } from '../model/task.ts'
import type { Draw } from '../verification/audit-draw.ts'
import type { Median } from '../util/median.ts'
import type { TokenBucket } from '../util/token-bucket.ts'
import type { Evidence } from '../verification/evidence.ts'
import type { Policy, WorkerReputation } from '../verification/worker-reputation.ts'
import type { Attempt } from './attempt.ts'
import type { Award, Awards } from './awards.ts'
import type { InFlight } from './in-flight.ts'
import type { Spending } from './payment/monthly-limit.ts'

export interface Chunk {
  readonly index: number
  readonly input: BlobRef
  /** place of its app among those of the job, see `JobSpec.earlier`; default 0 */
  readonly app?: number
  state: ChunkState
  /** number of the last attempt */
  epoch: number
  /** all of them until the chunk is decided */
  attempts: readonly Attempt[]

  // the result that counts
  /** its hash, see `resultHash` */
  value?: string
  /** the chance that it is wrong, millionths */
  risk?: number
  /** since when its files are stored here, milliseconds. From then on its workers are owed their price. */
  storedAt?: number

  // how it is checked
  /** workers that must have a result before results are compared */
  quorum: number
  /** its results differ, or did */
  disputed: boolean
  /** its single result is audited: by another proven worker, or by a reference run */
  audit?: 'any' | 'trusted'
  /** answers of the app's result checker, by the value it was shown, or the two in order */
  verdicts?: Readonly<Record<string, Verdict>>

  // what went wrong
  /** workers that do not get this chunk again */
  excluded: readonly string[]
  /** workers on which the app itself failed */
  appFailures: readonly string[]
  /** operators whose nodes failed, or workers that name none */
  nodeFailures: readonly string[]
  /** after a failure it is not leased again before then */
  retryAtMs?: number
  error?: JobError
}

/** Every chunk begins with these: a job may have a million. */
const NONE: readonly never[] = []

export function newChunk(index: number, input: BlobRef, quorum: number): Chunk {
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

/** What is left in memory of a decided chunk. Its result and attempts are in the store. */
export function retired({ index, input, epoch, quorum, app }: Chunk): Chunk {
  return { ...newChunk(index, input, quorum), state: 'DECIDED', epoch, ...(app === undefined ? {} : { app }) }
}

/** True for a chunk that has its result and is not paid yet: a late result may still contradict it. */
export function isStored(chunk: Chunk | undefined): chunk is Chunk & { readonly storedAt: number } {
  return chunk?.state === 'VERIFIED' && chunk.storedAt !== undefined
}

/** The chunks with these numbers, such as `job.active`. */
export function chunksAt({ chunks }: Pick<Job, 'chunks'>, indexes: Iterable<number>): readonly Chunk[] {
  return [...indexes].flatMap(index => chunks[index] ?? [])
}

/** An attempt with the chunk and the job it belongs to. */
export interface Found<A extends Attempt = Attempt> {
  readonly job: Job
  readonly chunk: Chunk
  readonly attempt: A
}

export function idOf({ job, chunk, attempt }: Found): AttemptId {
  return { jobId: job.record.id, chunk: chunk.index, epoch: attempt.epoch }
}

/** Results of one worker that are audited together. What is audited was drawn when the batch was closed. */
export interface Batch {
  readonly id: string
  readonly worker: string
  readonly draw: Draw
  /** epoch by chunk */
  readonly members: Map<number, number>
  /** audits that agreed */
  passed: number
  /** one of its results has changed since the batch was looked at */
  dirty: boolean
}

/** The part of a job that is stored under one key. Chunks have keys of their own. Times are milliseconds. */
export interface JobRecord {
  readonly id: string
  /** who submitted it, and whose account pays */
  readonly user: string
  /** changed by a retry with a mended app, and when the input has been fetched */
  spec: JobSpec
  readonly createdAt: number
  /** submission or last retry: the job's time limit counts from then on */
  startedAt: number
  endedAt?: number
  readonly seed: string
  state: JobState
  stateSince: number
  /** time spent in each state before */
  times: Partial<Record<JobState, number>>
  /** why it is stalled */
  reason?: Reason
  error?: JobError

  // money, in units
  /** set aside for the job */
  readonly budget: bigint
  /** for one chunk */
  readonly maxPrice: bigint
  /** posted to workers for its results */
  spent: bigint
  /** of that, for the work of the owner's own machines: it is counted, and costs nothing */
  ownWork: bigint
  /** the part of it that the ledger does not have yet, by worker */
  ownUncounted: Record<string, bigint>

  // chunks
  chunkCount: number
  failed: number
  /** their result is stored here, paid or not */
  verified: number
  /** of the verified ones, those that are paid */
  decided: number

  /** how long its last runs took, as measured */
  readonly runMs: number[]

  // how its results were checked
  executions: number
  referenceRuns: number
  disputes: number
  /** strikes given for its results */
  strikes: number
  /** leases of fresh chunks to workers on probation */
  strangers: number
  readonly checks: { -readonly [key in keyof JobChecks]: JobChecks[key] }
  /** sum over the verified chunks of the chance that each is wrong, millionths */
  risk: number
  /** workers that were caught, and their hosts, until their paid results have been looked at again */
  doubted?: readonly string[]

  // what came of it
  /** output files, listed under a key of their own */
  outputs: number
  /** the job has ended, and its receipt is to be made */
  receiptDue?: boolean
  receipt?: BlobRef
}

/** Leases of one job that one worker let expire since its last result. */
export interface Expiries {
  readonly inARow: number
  readonly lastAt: number
  /** the worker gets nothing of the job before then */
  readonly until: number
}

export interface Job {
  readonly record: JobRecord
  /** how often partitioning was begun since this start */
  partitions: number
  /** task specification, once the chunks are counted */
  task?: { readonly ref: BlobRef }
  /** what every task of it runs, once it was asked for */
  ran?: Ran
  /** since when the job makes no progress */
  idleSince?: number

  // chunks, and where they stand by index
  chunks: Chunk[]
  /** chunks from here on were never leased */
  freshFrom: number
  /** need one more attempt, oldest first */
  wanting: Set<number>
  /** have an open attempt */
  active: Set<number>
  /** have a stored result that is not paid yet, oldest first */
  readonly unpaid: Set<number>
  /** of the unpaid ones, those for which a committed result may still be shown */
  readonly late: Set<number>
  /** price of the unpaid ones, without those of own machines, units */
  owed: bigint

  // the market: awards and the auction round that gives them, by worker
  needs: RequirementsView
  round?: Round
  roundNumber: number
  /** the time a chunk takes, as the last round announced it, milliseconds */
  announcedMs: number
  nextRoundAt: number
  /** when the last round was opened */
  askedAt: number
  readonly awards: Awards
  /** of workers that wait for their pay, for one run each: see scheduling/extra-runs.ts */
  readonly extraAwards: Map<string, Award>
  readonly expiries: Map<string, Expiries>
  /** by worker, and by host: see scheduling/leases-in-vain.ts */
  readonly earnedLeases: Map<string, number>
  readonly unearnedLeases: Map<string, TokenBucket>
  /** latest reasons to leave a worker out */
  readonly explanations: Map<string, readonly Reason[]>
  /** what came of the last bid */
  readonly outcomes: Map<string, BidOutcome>
  readonly durations: Median
  /** the last of them at each host, milliseconds */
  readonly hostMs: Map<string, number>
  /** durations of earlier jobs of its app */
  earlier?: { readonly jobs: number; readonly durations: Median }
  /** times of the last stored chunks, for the rate */
  readonly recentDone: number[]

  // verification
  readonly policy: Policy
  /** verified results count for apps of this class */
  appClass: string
  /** by chunk: the worker drawn to run it beside another one. Until then no other may take it. */
  readonly secondWorkers: Map<number, { readonly peer: string; readonly at: number; readonly ofProven: boolean }>
  /** by worker: results that wait to become a batch, as epoch by chunk */
  readonly openBatches: Map<string, { readonly since: number; readonly members: Map<number, number> }>
  readonly batches: Map<string, Batch>
  /** by worker, and by host: chunks that were paid on its word and may be decided again, oldest first */
  readonly paidChunks: Map<string, number[]>
  /** paid chunks of the workers in `record.doubted` that are still to be looked at */
  readonly doubtedChunks: Set<number>
  /** some of them are being read from the store */
  isReadingDoubted?: true
  /** chunks whose results wait for the app's result checker, and from when on it is called */
  readonly resultChecksDue: Map<number, number>
  /** why the last check could not be made */
  resultCheckTrouble?: Reason
}

/** A worker as the coordinator sees it. */
export interface WorkerView {
  readonly peer: string
  connected: boolean
  /** its host network, where that tells strangers apart */
  network?: string
  offer?: OfferView
  draining: boolean
  /** when it connected, milliseconds since the epoch */
  connectedAt?: number
  /** the worker rejected this coordinator, for this reason */
  rejection?: Reason
  readonly inFlight: InFlight
  /** smoothed overhead of a lease beyond the work itself */
  overheadMs: number
  /** smoothed way of a lease there and of its commit back; 0: not known */
  roundTripMs: number
  /** times of its last commits, as many as it has slots */
  readonly commits: number[]
  /** classes of apps it has run since it came: their images are there */
  readonly warm: Set<string>
  /** it asked to be paid, and has not acknowledged a receipt since */
  settleAsked?: boolean
  /** when its greeting was last looked at; unset since it connected */
  greetedAt?: number
  /** when it was last sent receipts */
  receiptsSentAt?: number
}

/** What is remembered of a machine while it is away. */
export interface KnownMachine {
  readonly name: string
  /** when it was last heard of, milliseconds since the epoch */
  readonly seenAt: number
}

/** A fault that a strike was given for. */
export interface Incident {
  readonly at: number
  readonly worker: string
  readonly jobId: string
  readonly chunk: number
  readonly epoch: number
  readonly reason: Reason
  /** proves the fault to others; only for results that were compared */
  readonly evidence?: Evidence
}

export interface CoordinatorConfig {
  /** peers whose single result counts */
  readonly trusted: ReadonlySet<string>
  /** own machines for as long as this start lasts, beside those in the database */
  readonly own?: readonly string[]
  /** only own machines get chunks; default false */
  readonly ownOnly?: boolean
  /** no stranger reaches it, as it is in a private network; default false */
  readonly isPrivate?: boolean
  /** the owner of this coordinator, whose account has the opening balance */
  readonly user: string
  /** set aside for a job that names no budget, units */
  readonly defaultBudget: bigint
  readonly leaseTtlMs: number
  /** jobs are removed this long after their end; 0, the default, keeps them */
  readonly keepJobsMs?: number
  /** platforms this coordinator can run itself, for reference runs and blocks */
  readonly platforms: readonly string[]
  /** numeric class of its own results; unset: unknown */
  readonly numericClass?: string
  /** the operator's word that the receipts of workers are right where the ledger knows less; default false */
  readonly adoptReceipts?: boolean
  /** entries after which a checkpoint is taken; default 10,000 */
  readonly checkpointEvery?: number
}

export interface CoordinatorState {
  readonly config: CoordinatorConfig
  readonly self: string
  readonly signer: Signer
  /** uniform in [0, 1): samples are drawn with it */
  readonly chance: () => number

  // this start
  /** number of this start; grows by more than one only when the coordinator takes over from a later start */
  incarnation: number
  /** hex, random for each start */
  readonly bootId: string
  /** this start as workers are told of it, once one was */
  claim?: Incarnation
  /** the highest other start of this identity that a worker has shown */
  shown?: Incarnation
  /** since when workers are heard: this start, or the last time that the coordinator stood still; 0 before */
  heardSince: number
  /** the last tick; undefined before the first */
  tickedAt?: number

  readonly jobs: Map<string, Job>
  /** those of them that have not ended: thousands may be kept that have */
  readonly openJobs: Set<Job>
  /** when content that nothing needs was last looked for */
  tidiedAt: number
  /** whose chunks are leased next */
  readonly jobQueue: JobQueue
  /** rotates which job gets the first reference run */
  turnOfJob: number
  /** reference runs in progress, as `jobId/chunk/epoch` */
  readonly referenceRuns: Set<string>
  /** chunks whose results are being checked, as `jobId/chunk` */
  readonly resultChecks: Set<string>
  /** number of the last batch of results */
  batchId: number
  /** by result of an attempt: its list of files as it is in `LONG_LISTS` */
  readonly longLists: WeakMap<object, readonly FileRef[]>
  /** by result of an attempt */
  readonly awaitedFiles: WeakMap<object, AwaitedFiles>

  readonly workers: Map<string, WorkerView>
  /** programs of this machine; unset until they are known */
  tools?: MachineTools
  /** the disk of this coordinator has no room for results */
  isFull?: boolean
  /** when that was so last, milliseconds */
  fullUntil?: number
  /** machines of this coordinator's owner: they are trusted, and their work costs nothing */
  readonly ownMachines: Set<string>
  /** machines that the operator gives no more work */
  readonly dismissed: Set<string>
  /** every machine that made an offer, in the order of their last word */
  readonly machines: Map<string, KnownMachine>
  readonly reputations: Map<string, WorkerReputation>
  readonly incidents: Incident[]
  /** median of the speeds that connected workers advertise, 0 without any; undefined until it is asked for again */
  usualSpeed?: number
  /** messages that may wait for the next frame to a worker; lost with a restart, as a frame would be */
  readonly delayed: DelayedMessages

  // pay, by worker
  readonly ledger: Ledger
  readonly channels: Map<string, PayerChannel>
  /** the user who may spend here what a worker earns here */
  readonly contributors: Map<string, string>
  readonly spending: Map<string, Spending>
  /** owed for verified results, units */
  readonly unpaid: Map<string, bigint>
  /** receipts of this coordinator that its ledger does not know, until they are adopted */
  readonly ahead: Map<string, SignedReceipt>
}

/**
 * A coordinator that was away gives its workers this long to find it again: they try every 30 s at least. If a lease
 * ended before, a finished chunk would run twice.
 */
export const RETURN_MS = 35_000

/** How far the coordinator is with the files of a result. */
export interface AwaitedFiles {
  /** from when on they were needed, and when that was seen last; milliseconds */
  readonly since: number
  seenAt: number
  state: 'wanted' | 'asked' | 'here'
}
