import { type Codec, Collection, StoredValue, withBigints } from '../kernel/collection.ts'
import type { Block, ByteRange } from '../model/block.ts'
import type { FileRef } from '../model/files.ts'
import type { JobSpec } from '../model/job.ts'
import type { BlobRef } from '../model/services.ts'
import type { Draw } from '../verification/audit-draw.ts'
import type { WorkerReputation } from '../verification/worker-reputation.ts'
import { type Attempt, listSize } from './attempt.ts'
import type { Spending } from './payment/monthly-limit.ts'
import type { Chunk, JobRecord } from './job-state.ts'
import type { Incident, KnownMachine } from './state.ts'

// everything a coordinator keeps in its database, but for the ledger, which has keys of its own (ledger/ledger.ts)

/** Counts the starts of this coordinator. */
export const INCARNATION = new StoredValue<number>('incarnation')

/** The changing part of a job. Its specification hardly ever changes, so it has a key of its own in `JOB_SPECS`. */
type StoredJob = Omit<JobRecord, 'spec'>
const AMOUNTS: Codec<StoredJob> = withBigints('budget', 'maxPrice', 'spent', 'ownWork')

export const JOBS = new Collection<StoredJob>('job', {
  toJson: ({ ownUncounted, ...record }) => ({
    ...(AMOUNTS.toJson({ ...record, ownUncounted: {}, spec: undefined } as StoredJob) as object),
    ownUncounted: Object.entries(ownUncounted).map(([worker, units]) => [worker, String(units)])
  }),
  fromJson: (stored: { readonly ownUncounted: readonly (readonly [worker: string, units: string])[] }) => ({
    ...AMOUNTS.fromJson(stored as never),
    ownUncounted: Object.fromEntries(stored.ownUncounted.map(([worker, units]) => [worker, BigInt(units)]))
  })
})
export const JOB_SPECS = new Collection<JobSpec>('spec')
/** what every task of a job is given, by job */
export const TASK_SPECS = new Collection<BlobRef>('task')
/** the output files of a job: the first ones by job, further ones by job and their place in the list */
export const OUTPUTS = new Collection<readonly FileRef[]>('outputs')

/** what a built-in partitioner tells the assembler of a job: the places at which it cut each file */
export const CUTS = new Collection<unknown>('cuts')

/**
 * by id: jobs that were removed, and when. Workers know what they are paid for by the id of its job, so that none is
 * used again
 */
export const REMOVED = new Collection<number>('removed')
/** jobs that have ended, by id, whose pieces are still to be deleted */
export const UNCLEANED = new Collection<true>('uncleaned')
/** by hash: content that nothing may need, as an upload that no job names, and when that was last seen */
export const LOOSE = new Collection<number>('loose')
/** by hash, user, and `sent` or `used`: when they last sent it, and until when what they sent has served its job */
export const UPLOADS = new Collection<number>('upload')
/** by hash, user, job, and how long that has it: content that the job of a member made */
export const SHOWN = new Collection<true>('shown')
/** the same in lists, to delete it: by job, how long that has it, and the hash of the list */
export const SHOWN_LISTS = new Collection<{ readonly user: string; readonly hashes: readonly string[] }>('shown-list')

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
export const BORROWED = new Collection<Borrowed>('borrowed')

/**
 * Lists of result files whose `listSize` is above `SHORT_LIST`, by job, index and epoch. A chunk is written again
 * whenever anything happens to it, and a list of 100,000 files takes half a second of the coordinator's time.
 */
export const LONG_LISTS = new Collection<readonly FileRef[]>('list')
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
export const CHUNKS = new Collection<Chunk>('chunk', {
  // what is empty is left out: most chunks have little to tell
  toJson: ({ attempts, excluded, appFailures, nodeFailures, disputed, ...rest }) => ({
    ...rest,
    ...(attempts.length === 0 ? {} : { attempts: attempts.map(attemptToJson) }),
    ...(excluded.length === 0 ? {} : { excluded }),
    ...(appFailures.length === 0 ? {} : { appFailures }),
    ...(nodeFailures.length === 0 ? {} : { nodeFailures }),
    ...(disputed ? { disputed } : {})
  }),
  // in place: a million may be read at a time, and copies take four times as long
  fromJson: (stored: Partial<Omit<Chunk, 'attempts'>> & { readonly attempts?: readonly never[] }) =>
    Object.assign(stored as Omit<Chunk, 'attempts'>, {
      attempts: (stored.attempts ?? NONE).map(PRICE.fromJson),
      excluded: stored.excluded ?? NONE,
      appFailures: stored.appFailures ?? NONE,
      nodeFailures: stored.nodeFailures ?? NONE,
      disputed: stored.disputed ?? false
    })
})
/** the files of the final result of a chunk, by job and index */
export const RESULTS = new Collection<readonly FileRef[]>('result')

/** A batch of results that are audited together. Its open results are found among the attempts. */
export interface StoredBatch {
  readonly worker: string
  readonly draw: Draw
  /** its worker knows which results were audited */
  readonly told?: true
}
/** by job and id */
export const BATCHES = new Collection<StoredBatch>('batch')

/** by worker */
export const REPUTATIONS = new Collection<WorkerReputation>('reputation')
/** by peer: machines of this coordinator's owner, and since when */
export const OWN_MACHINES = new Collection<{ readonly since: number }>('own')
/** by peer: machines that get no more work here, and since when */
export const DISMISSED = new Collection<{ readonly since: number }>('dismissed')
/** by worker: the user who may spend here what it earns here */
export const CONTRIBUTORS = new Collection<string>('contributor')
/** by user */
export const SPENDING = new Collection<Spending>('spending', {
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
export const MACHINES = new Collection<KnownMachine>('machine')
/** by time, job, chunk and epoch */
export const INCIDENTS = new Collection<Incident>('incident')

/** by hash */
export const BLOCKS = new Collection<Block>('block')
/** By hash, the blocks that only others than the owner have pushed. */
export const GUEST_BLOCKS = new Collection<true>('guest-block')
interface Registration {
  readonly hash: string
  readonly active: boolean
}
/** by tag, as `name@major.minor` */
export const TAGS = new Collection<Registration>('tag')

interface StoredChannel {
  readonly seq: number
  readonly cumulative: bigint
  readonly hash: string
  readonly owed: readonly (readonly [holdId: string, amount: string])[]
}
/** by worker: which part of its account is in receipts */
export const CHANNELS = new Collection<StoredChannel>('channel', withBigints('cumulative'))

export interface StoredReceipt {
  readonly body: string
  readonly signature: string
  readonly countersignature?: string
}
/** receipts that their worker has not acknowledged, by worker and number */
export const UNACKED_RECEIPTS = new Collection<StoredReceipt>('receipt')
/** the last receipt that a worker acknowledged */
export const ACKED_RECEIPTS = new Collection<StoredReceipt>('acked')
/** receipts of this coordinator that its ledger does not know, by worker */
export const UNKNOWN_RECEIPTS = new Collection<StoredReceipt>('ahead')
/** Set once the operator has had such receipts adopted. */
export const HAS_ADOPTED = new StoredValue<boolean>('has-adopted')
