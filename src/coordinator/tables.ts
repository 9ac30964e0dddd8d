import { type Codec, withBigints } from '../kernel/collection.ts'
import { stored } from '../kernel/stored.ts'
import type { Block, ByteRange } from '../model/block.ts'
import type { FileRef } from '../model/files.ts'
import type { JobSpec } from '../model/job.ts'
import type { BlobRef } from '../model/services.ts'
import type { Draw } from '../verification/rules/audit-draw.ts'
import type { WorkerReputation } from '../verification/rules/worker-reputation.ts'
import { type Attempt, listSize } from './attempt.ts'
import type { Chunk, JobRecord } from './job-state.ts'
import type { Incident, KnownMachine, Spending } from './state.ts'

// Everything a coordinator stores, except the ledger, which has its own keys (billing/ledger/ledger.ts).

/** Counts the starts of this coordinator. */
export const INCARNATION = stored('incarnation').value<number>()

/** The changing part of a job. Its specification hardly ever changes, so it has a key of its own in `JOB_SPECS`. */
type StoredJob = Omit<JobRecord, 'spec'>
type JobJson = Omit<StoredJob, 'ownUncounted'> & {
  readonly ownUncounted: readonly (readonly [worker: string, units: string])[]
}
const AMOUNTS: Codec<StoredJob> = withBigints('budget', 'maxPrice', 'spent', 'ownWork')

export const JOBS = stored('job').collection<StoredJob, JobJson>({
  toJson: ({ ownUncounted, ...record }) => ({
    ...(AMOUNTS.toJson({ ...record, ownUncounted: {}, spec: undefined } as StoredJob) as object),
    ownUncounted: Object.entries(ownUncounted).map(([worker, units]) => [worker, String(units)])
  }),
  fromJson: (json: JobJson) => ({
    ...AMOUNTS.fromJson(json as never),
    ownUncounted: Object.fromEntries(json.ownUncounted.map(([worker, units]) => [worker, BigInt(units)]))
  })
})
export const JOB_SPECS = stored('spec').collection<JobSpec>()
/** what every task of a job is given, by job */
export const TASK_SPECS = stored('task').collection<BlobRef>()
/** the output files of a job: the first ones by job, further ones by job and their place in the list */
export const OUTPUTS = stored('outputs').collection<readonly FileRef[]>()

/** what a built-in partitioner tells the assembler of a job: the places at which it cut each file */
export const CUTS = stored('cuts').collection<unknown>()

/**
 * by id: jobs that were removed, and when. Workers know what they are paid for by the id of its job, so that none is
 * used again
 */
export const REMOVED = stored('removed').collection<number>()
/** jobs that have ended, by id, whose pieces are still to be deleted */
export const UNCLEANED = stored('uncleaned').collection<true>()
/** by hash: content that nothing may need, as an upload that no job names, and when that was last seen */
export const LOOSE = stored('loose').collection<number>()
/** by hash, user, and `sent` or `used`: when they last sent it, and until when what they sent has served its job */
export const UPLOADS = stored('upload').collection<number>()
/** by hash, user, job, and how long that has it: content that the job of a member made */
export const SHOWN = stored('shown').collection<true>()
/** the same in lists, to delete it: by job, how long that has it, and the hash of the list */
export const SHOWN_LISTS = stored('shown-list').collection<{
  readonly user: string
  readonly hashes: readonly string[]
}>()

/** A file of this machine that a command put into the folder for them, until it is copied or its job has ended. */
export interface LentFile {
  /** in that folder */
  readonly name: string
  readonly size: number
  /** as its owner knows it */
  readonly path: string
  /** its time of change then, nanoseconds */
  readonly changed: string
}
/** Content that was not copied yet: a lent file, or parts of other content, which is named by its hash. */
export type Borrowed =
  | LentFile
  | { readonly of: string; readonly size: number; readonly parts: readonly Required<ByteRange>[] }
/** by hash */
export const BORROWED = stored('borrowed').collection<Borrowed>()

/**
 * Lists of result files whose `listSize` is above `SHORT_LIST`, by job, index and epoch. A chunk is written again
 * whenever anything happens to it, and a list of 100,000 files takes half a second of the coordinator's time.
 */
export const LONG_LISTS = stored('list').collection<readonly FileRef[]>()
export const SHORT_LIST = 256

/** The files of a result, if they belong into `LONG_LISTS`. */
export function longListOf({ result }: Attempt): readonly FileRef[] | undefined {
  return result?.files !== undefined && listSize(result.files) > SHORT_LIST ? result.files : undefined
}

const PRICE: Codec<Attempt> = withBigints('price')
const NONE: readonly never[] = []

function attemptToJson(attempt: Attempt): unknown {
  if (attempt.result === undefined || longListOf(attempt) === undefined) return PRICE.toJson(attempt)
  const { files: _, ...rest } = attempt.result
  return PRICE.toJson({ ...attempt, result: { ...rest, isLong: true } })
}

/** by job and index */
export const CHUNKS = stored('chunk').collection<Chunk>({
  // what is empty is left out: most chunks have little to tell
  toJson: ({ index, attempts, excluded, appFailures, nodeFailures, disputed, ...rest }) => ({
    index,
    ...rest,
    ...(attempts.length === 0 ? {} : { attempts: attempts.map(attemptToJson) }),
    ...(excluded.length === 0 ? {} : { excluded }),
    ...(appFailures.length === 0 ? {} : { appFailures }),
    ...(nodeFailures.length === 0 ? {} : { nodeFailures }),
    ...(disputed ? { disputed } : {})
  }),
  // in place: a million may be read at a time, and copies take four times as long
  fromJson: (json: Partial<Omit<Chunk, 'attempts'>> & { readonly attempts?: readonly never[] }) =>
    Object.assign(json as Omit<Chunk, 'attempts'>, {
      attempts: (json.attempts ?? NONE).map(PRICE.fromJson),
      excluded: json.excluded ?? NONE,
      appFailures: json.appFailures ?? NONE,
      nodeFailures: json.nodeFailures ?? NONE,
      disputed: json.disputed ?? false
    })
})
/** the files of the final result of a chunk, by job and index */
export const RESULTS = stored('result').collection<readonly FileRef[]>()

/** A batch of results that are audited together. Its open results are found among the attempts. */
export interface StoredBatch {
  readonly worker: string
  readonly draw: Draw
  /** its worker knows which results were audited */
  readonly told?: true
}
/** by job and id */
export const BATCHES = stored('batch').collection<StoredBatch>()

/** by worker */
export const REPUTATIONS = stored('reputation').collection<WorkerReputation>()
/** by peer: machines of this coordinator's owner, and since when */
export const OWN_MACHINES = stored('own').collection<{ readonly since: number }>()
/** by peer: machines that get no more work here, and since when */
export const DISMISSED = stored('dismissed').collection<{ readonly since: number }>()
/** by worker: the user who may spend here what it earns here */
export const CONTRIBUTORS = stored('contributor').collection<string>()
/** by user */
export const SPENDING = stored('spending').collection<Spending>({
  toJson: ({ limit, months }) => ({
    limit: limit?.toString(),
    months: Object.fromEntries(Object.entries(months).map(([month, units]) => [month, String(units)]))
  }),
  fromJson: ({ limit, months }: { readonly limit?: string; readonly months: Readonly<Record<string, string>> }) => ({
    ...(limit === undefined ? {} : { limit: BigInt(limit) }),
    months: Object.fromEntries(Object.entries(months).map(([month, units]) => [month, BigInt(units)]))
  })
})
/** by peer: what machines are called, and when they were last heard of */
export const MACHINES = stored('machine').collection<KnownMachine>()
/** by time, job, chunk and epoch */
export const INCIDENTS = stored('incident').collection<Incident>()

/** by hash */
export const BLOCKS = stored('block').collection<Block>()
/** By hash, the blocks that only others than the owner have pushed. */
export const GUEST_BLOCKS = stored('guest-block').collection<true>()
interface Registration {
  readonly hash: string
  readonly active: boolean
}
/** by tag, as `name@major.minor` */
export const TAGS = stored('tag').collection<Registration>()

interface StoredChannel {
  readonly seq: number
  readonly cumulative: bigint
  readonly hash: string
  readonly owed: readonly (readonly [holdId: string, amount: string])[]
}
/** by worker: which part of its account is in receipts */
export const CHANNELS = stored('channel').collection<StoredChannel>(withBigints('cumulative'))

export interface StoredReceipt {
  readonly body: string
  readonly signature: string
  readonly countersignature?: string
}
/** receipts that their worker has not acknowledged, by worker and number */
export const UNACKED_RECEIPTS = stored('receipt').collection<StoredReceipt>()
/** the last receipt that a worker acknowledged */
export const ACKED_RECEIPTS = stored('acked').collection<StoredReceipt>()
/** receipts of this coordinator that its ledger does not know, by worker */
export const UNKNOWN_RECEIPTS = stored('ahead').collection<StoredReceipt>()
/** Set once the operator has had such receipts adopted. */
export const HAS_ADOPTED = stored('has-adopted').value<boolean>()
