import { type Codec, withBigints } from '../kernel/collection.ts'
import { stored } from '../kernel/stored.ts'
import type { Block, ByteRange, DataLocation, JobOutputFile } from '../model/block.ts'
import type { FileRef } from '../model/files.ts'
import type { JobSpec } from '../model/job.ts'
import type { BlobRef } from '../model/services.ts'
import type { Draw } from '../verification/audit-draw.ts'
import type { WorkerReputation } from '../verification/worker-reputation.ts'
import { type Attempt, listSize } from './attempt.ts'
import type { Chunk, JobRecord } from './job-state.ts'
import type { BackPayClaim, Donation, Incident, KnownMachine, Spending } from './state.ts'
import type { AssetRef } from '../model/asset.ts'

// Everything a coordinator stores, except the ledger, which has its own keys (ledger/ledger.ts).

/** Counts the starts of this coordinator. */
export const INCARNATION = stored('incarnation').value<number>()

/** The mutable part of a job. The spec rarely changes and is stored in `JOB_SPECS`. */
type StoredJob = Omit<JobRecord, 'spec'>
type JobJson = Omit<StoredJob, 'ownUncounted'> & {
  readonly ownUncounted: readonly (readonly [worker: string, units: string])[]
}
const AMOUNTS: Codec<StoredJob> = withBigints('budget', 'maxPrice', 'spent', 'ownWork', 'backPay')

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
/** `Job.ownOverflow`, by job and worker */
export const OWN_WORK = stored('own-work').collection<{ readonly worker: string; readonly units: string }>()
export const JOB_SPECS = stored('spec').collection<JobSpec>()
/** by job */
export const TASK_SPECS = stored('task').collection<BlobRef>()

/** One version of one user's asset, under one name. */
export interface AssetRecord {
  readonly user: string
  readonly name?: string
  readonly ref: AssetRef
  /** what it was pushed from */
  readonly source: string
  readonly isPublic?: true
  /** its name now means a later version */
  readonly isReplaced?: true
  readonly pushedAt: number
  /** the hub's hash of each file, so that another revision downloads only what has changed */
  readonly hubHashes?: readonly (readonly [path: string, hash: string])[]
}
/** by user, name and version */
export const ASSETS = stored('asset').collection<AssetRecord>()

/** output lists: the first page by job, later pages by job and offset */
export const OUTPUTS = stored('outputs').collection<readonly JobOutputFile[]>()

/** the files last assembled from the results of an unfinished job, by job and offset */
export const PARTIAL_OUTPUTS = stored('partial').collection<readonly FileRef[]>()

/** a built-in partitioner's cut points, for the assembler; by job */
export const CUTS = stored('cuts').collection<unknown>()

/** Consecutive input files in their bucket. One without a key is stored here. */
export interface ListingPage {
  readonly location: DataLocation
  readonly objects: { readonly key?: string; readonly size?: number; readonly version?: string }[]
}
/** by job and offset */
export const LISTINGS = stored('listing').collection<ListingPage>()
/** the results of a direct job in its destination, by job and hash */
export const STAGED = stored('staged').collection<{
  readonly key: string
  readonly size: number
  readonly version?: string
  /** its final key, while the staging key is kept for a retry of failed chunks */
  readonly delivered?: { readonly key: string; readonly version?: string }
}>()
/** An object in a job's destination that is its input, or that it has written or is about to write. */
export interface DestinationObject {
  readonly path: string
  readonly isInput?: true
  /** of the output */
  readonly sha256?: string
  /** of what an earlier delivery of the job wrote there, which stays until the output is written */
  readonly earlierSha256?: string
  /** another object had this name */
  readonly isReplaced?: true
}
/** by job and offset */
export const DESTINATION_OBJECTS = stored('destination').collection<readonly DestinationObject[]>()
/** destinations that may have staging keys, by job; an entry outlasts its job until they are deleted */
export const STAGING_AREAS = stored('staging-area').collection<{
  readonly user: string
  readonly location: DataLocation
  /** since when the keys are not needed */
  readonly dueAt?: number
  readonly isSwept?: true
}>()

/** removal times by job id. Ids are never reused, because workers identify payments by them */
export const REMOVED = stored('removed').collection<number>()
/** finished jobs whose intermediate data awaits deletion */
export const UNCLEANED = stored('uncleaned').collection<true>()
/** possibly unreferenced blobs, such as unused uploads, and when they were last touched; by hash */
export const LOOSE = stored('loose').collection<number>()
/** by hash, user, and `sent` or `used`: time of the last upload, or up to which uploads are consumed */
export const UPLOADS = stored('upload').collection<number>()
/** members' access to blobs that their jobs produced; by hash, user, job and retention */
export const CONTENT_GRANTS = stored('shown').collection<true>()
/** reverse index for deleting those grants; by job, retention and list hash */
export const CONTENT_GRANT_LISTS = stored('shown-list').collection<{
  readonly user: string
  readonly hashes: readonly string[]
}>()

/** A local file that a client staged instead of uploading, until it is copied or its job ends. */
export interface LentFile {
  /** in the staging directory */
  readonly name: string
  readonly size: number
  /** original path */
  readonly path: string
  /** its change time when staged, nanoseconds */
  readonly changed: string
}
/** A blob not yet copied: a staged file, or byte ranges of another blob. */
export type Borrowed =
  | LentFile
  | { readonly of: string; readonly size: number; readonly parts: readonly Required<ByteRange>[] }
/** by hash */
export const BORROWED = stored('borrowed').collection<Borrowed>()

/**
 * Result file lists with a `listSize` above `SHORT_LIST`, by job, index and epoch. Stored separately because a chunk
 * is rewritten on every change, and 100,000 files take half a second.
 */
export const LONG_LISTS = stored('list').collection<readonly FileRef[]>()
export const SHORT_LIST = 256

/** A result's files, if they belong in `LONG_LISTS`. */
export function longListOf({ result }: Attempt): readonly FileRef[] | undefined {
  return result?.files !== undefined && listSize(result.files) > SHORT_LIST ? result.files : undefined
}

const PRICE: Codec<Attempt> = withBigints('price', 'ceiling')
const NONE: readonly never[] = []

function attemptToJson(attempt: Attempt): unknown {
  if (attempt.result === undefined || longListOf(attempt) === undefined) return PRICE.toJson(attempt)
  const { files: _, ...rest } = attempt.result
  return PRICE.toJson({ ...attempt, result: { ...rest, isLong: true } })
}

/** by job and index */
export const CHUNKS = stored('chunk').collection<Chunk>({
  // omit empty fields, which most are
  toJson: ({ index, attempts, excluded, appFailures, nodeFailures, disputed, ...rest }) => ({
    index,
    ...rest,
    ...(attempts.length === 0 ? {} : { attempts: attempts.map(attemptToJson) }),
    ...(excluded.length === 0 ? {} : { excluded }),
    ...(appFailures.length === 0 ? {} : { appFailures }),
    ...(nodeFailures.length === 0 ? {} : { nodeFailures }),
    ...(disputed ? { disputed } : {})
  }),
  // mutate in place: copying is four times slower, and there may be a million chunks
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

/** See result-feed.ts, and `ResultEvent` for the fields. */
export interface FeedEntry {
  readonly kind: 'accepted' | 'revoked' | 'failed'
  readonly chunk: number
  readonly epoch: number
  readonly app?: number
  readonly key?: string
  readonly workers: readonly string[]
  readonly checked?: true
  readonly error?: string
  /** `OpenState.bytes` after this event */
  readonly bytes?: number
}
/** by job and position */
export const FEED = stored('feed').collection<FeedEntry>()
/** the chunks that were added to an open job, by job and key */
export const CHUNK_KEYS = stored('chunk-key').collection<readonly [chunk: number, digest: string]>()

/** A batch of results that are audited together. Its open results are found among the attempts. */
export interface StoredBatch {
  readonly worker: string
  readonly draw: Draw
  /** none of its results needs an audit */
  readonly isExempt?: true
  /** one of its audits agreed */
  readonly hasPassed?: true
  /** the audit draw was revealed to its worker */
  readonly told?: true
}
/** by job and id */
export const BATCHES = stored('batch').collection<StoredBatch>()

/** by attempt */
export const BACK_PAY = stored('back-pay').collection<BackPayClaim>(withBigints('pay'))

/** by worker */
export const REPUTATIONS = stored('reputation').collection<WorkerReputation>()
/** own workers, by peer */
export const OWN_MACHINES = stored('own').collection<{ readonly since: number }>()
/** by peer */
export const EPHEMERAL_WORKERS = stored('ephemeral').collection<{ readonly token?: string }>()
/** workers that count as hosts of their own, by peer */
export const VOUCHED = stored('vouched').collection<{ readonly since: number }>()
/** dismissed workers, by peer */
export const DISMISSED = stored('dismissed').collection<{ readonly since: number }>()
/** the user who may spend a worker's earnings, by worker */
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
/** names and last-seen times, by peer */
export const MACHINES = stored('machine').collection<KnownMachine>()
/** by peer */
export const DONATIONS = stored('donation').collection<Donation>()
/** by time, job, chunk and epoch */
export const INCIDENTS = stored('incident').collection<Incident>()

/** by hash */
export const BLOCKS = stored('block').collection<Block>()
/** Blocks that only members have pushed, by hash. */
export const GUEST_BLOCKS = stored('guest-block').collection<true>()
/** by tag, as `name@major.minor` */
export const TAGS = stored('tag').collection<{ readonly hash: string; readonly active: boolean }>()

interface StoredChannel {
  readonly seq: number
  readonly cumulative: bigint
  readonly hash: string
  readonly owed: readonly (readonly [holdId: string, amount: string])[]
}
/** the receipted part of each worker's account */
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
/** receipts signed by this coordinator but missing from its ledger, by worker */
export const UNKNOWN_RECEIPTS = stored('ahead').collection<StoredReceipt>()
/** Set once the operator has adopted such receipts. */
export const HAS_ADOPTED = stored('has-adopted').value<boolean>()
