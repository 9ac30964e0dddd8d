import type { RateLimiter } from '../limits/rate.ts'
import type { BidOutcome, Round } from '../market/auction.ts'
import type { Verdict } from '../model/block.ts'
import type { JobChecks, JobError, JobSpec } from '../model/job.ts'
import type { RequirementsView } from '../model/machine.ts'
import type { ChunkRef } from '../model/pending-hash.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { ChunkState, JobState } from '../model/states.ts'
import type { AttemptId, Ran } from '../model/task.ts'
import type { Draw } from '../verification/rules/audit-draw.ts'
import type { Median } from '../util/median.ts'
import type { Policy } from '../verification/rules/worker-reputation.ts'
import { type Attempt, isPaid } from './attempt.ts'
import type { Award, Awards } from './awards.ts'

export interface Chunk {
  readonly index: number
  readonly input: ChunkRef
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
  /** workers on which the lot fell since a result was shown, in that order: see scheduling/check-draws.ts */
  drawn?: readonly string[]
  /** fewer than half of the hosts could be had at one of these draws */
  wasDrawnAmongFew?: true
  /** the largest share of the hosts that was left out of its lots, where that matters: see scheduling/left-out.ts */
  leftOutShare?: number
  /** answers of the app's result checker, by the value it was shown, or the two in order */
  verdicts?: Readonly<Record<string, Verdict>>

  // what went wrong
  /** workers that do not get this chunk again */
  excluded: readonly string[]
  /** hosts that failed on it or declined it: see verification/unable-hosts.ts */
  unable?: readonly { readonly host: string; readonly wasCheck: boolean }[]
  /** the same for all whose runs came to nothing, also where they may try again */
  missed?: Chunk['unable']
  /** a trusted machine failed where a proven host has a result: that one is caught unless others get it too */
  failedAtTrusted?: true
  /** workers on which the app itself failed */
  appFailures: readonly string[]
  /** operators whose nodes failed, or workers that name none */
  nodeFailures: readonly string[]
  /** after a failure it is not leased again before then */
  retryAtMs?: number
  error?: JobError
}

/** How long a chunk has lacked its next result. Not the age of a run: two strangers can hand it to each other. */
export interface Lack {
  readonly numericClass: string | undefined
  /** the most that it has had in this class: a stranger can take one back, and give it again */
  readonly results: number
  /** runs that had failed or run out by then */
  readonly lostBefore: number
  readonly ms: number
  readonly seenAt: number
}

/** Every chunk begins with these: a job may have a million. */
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
 * What stays in memory of a chunk that is in the store. Of one that is decided, or waits for a retry of its job, that
 * is little: each failure can have kilobytes of a stranger's text, and costs nothing.
 */
export function keptChunk({ record }: Job, chunk: Chunk): Chunk {
  const { index, input, epoch, quorum, app, state } = chunk
  const isGivenUp = state === 'FAILED' || (state === 'PENDING' && record.state === 'FAILED')
  if (state !== 'DECIDED' && !isGivenUp) return chunk
  // a retry goes on with these
  const attempts = isGivenUp && chunk.attempts.some(isPaid) ? chunk.attempts.filter(isPaid) : NONE
  return { ...newChunk(index, input, quorum), state, epoch, attempts, ...(app === undefined ? {} : { app }) }
}

/** Keeps the error of a chunk if it is the first of its job that has one. */
export function noteFailure(job: Job, { index, error }: Chunk): void {
  if (error !== undefined && index < (job.firstFailed?.index ?? Infinity)) job.firstFailed = { index, error }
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
  /** when all of them had, where it has waited for those of other batches since */
  heldSince?: number
  /** its place among the batches of its host, see `waitsInLine`; not kept over a restart */
  readonly line?: { readonly host: string; readonly place: number; overtakenBy: number; passedAt?: number }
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
  /** submitted to a release that kept all jobs, so an upgrade must not remove it */
  readonly neverExpires?: true
  readonly seed: string
  state: JobState
  stateSince: number
  /** time spent in each state before */
  times: Partial<Record<JobState, number>>
  /** why it is stalled */
  reason?: Reason
  error?: JobError
  partitionerWarnings?: readonly string[]
  assemblerWarnings?: readonly string[]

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
  /** the size that the partitioner was offered for them: it goes by the slots that were there */
  usualBytes?: number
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
  /** times that workers on probation began a chunk, see `mayBegin` */
  strangers: number
  readonly checks: { -readonly [key in keyof JobChecks]: JobChecks[key] }
  /** sum over the verified chunks of the chance that each is wrong, millionths */
  risk: number
  /** two reference runs of this chunk differed. `isReplaced`: a retry changed the app, and kept results of that one */
  nondeterministic?: { readonly chunk: number; readonly isReplaced?: true }
  /** workers that were caught, and their hosts, until their paid results have been looked at again */
  doubted?: readonly string[]
  /** it went on in a ledger that was lost, where workers may have been shown the lots of attempts that come again */
  areLotsKnown?: true
  /** the most hosts of strangers that took part at a time, see scheduling/missing-hosts.ts */
  mostHosts?: number
  /** it has left out more hosts than may cheat together, see scheduling/left-out.ts */
  leftManyOut?: true

  // what came of it
  /** output files, listed under keys of their own */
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
  firstFailed?: Pick<Chunk, 'index' | 'error'>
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
  readonly unearnedLeases: RateLimiter
  /** by host: see task-logs.ts */
  readonly logRoom: Map<string, number>
  /** latest reasons to leave a worker out */
  readonly explanations: Map<string, readonly Reason[]>
  /** what came of the last bid */
  readonly outcomes: Map<string, BidOutcome>
  readonly durations: Median
  /** the last of them at each host, milliseconds */
  readonly hostMs: Map<string, number>
  /** by host: the pace of its accepted results, in the order in which their pay was set */
  readonly paidPaces: Map<string, number>
  /** by host: how long those results took on average, and how many they are */
  readonly paidTimes: Map<string, { readonly meanMs: number; readonly count: number }>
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
  /** numeric classes that could not decide a chunk, oldest first: see scheduling/class-changes.ts */
  readonly avoidedClasses: Set<string>
  /** when the last of them came, how often they were forgotten in vain, and the chunks that were done by then */
  readonly avoidance: { since: number; inVain: number; verified: number }
  /** by chunk that is under way, where results compare within a class */
  readonly lacks: Map<number, Lack>
  /** by host: when it last gave a result, milliseconds */
  readonly deliveredAt: Map<string, number>
  /** since when half of `record.mostHosts` are waited for */
  missingSince?: number
  /** when they were last waited for */
  missedAt?: number
  /** the most hosts of strangers that took part or were waited for a short while ago, and when that was */
  lately?: { readonly hosts: number; readonly at: number }
  /** by worker: results that wait to become a batch, as epoch by chunk */
  readonly openBatches: Map<string, { readonly since: number; readonly members: Map<number, number> }>
  readonly batches: Map<string, Batch>
  /** by worker, and by host: chunks that were paid on its word and may be decided again, oldest first */
  readonly paidChunks: Map<string, number[]>
  /** paid chunks of the workers in `record.doubted` that are still to be looked at */
  readonly doubtedChunks: Set<number>
  /** some of them are being read from the store */
  isReadingDoubted?: true
  /** its app asks for more memory than the coordinator has, and a reference run has shown that it needs it */
  isTooLargeHere?: true
  /** chunks whose results wait for the app's result checker, and from when on it is called */
  readonly resultChecksDue: Map<number, number>
  /** why the last check could not be made */
  resultCheckTrouble?: Reason
}
