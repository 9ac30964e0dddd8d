import type { RateLimiter } from '../util/limits/rate.ts'
import type { DelayedMessages } from '../kernel/turn.ts'
import type { Incarnation } from '../ledger/incarnation.ts'
import type { Ledger } from '../ledger/ledger.ts'
import type { PayerChannel } from '../ledger/payment-channel.ts'
import type { SignedReceipt } from '../ledger/payment-receipt.ts'
import type { JobQueue } from '../market/job-queue.ts'
import type { FileRef } from '../model/files.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { Gpu, OfferView } from '../model/machine.ts'
import type { LoadSample } from '../model/machine-load.ts'
import type { Reason } from '../model/reasons.ts'
import type { Signer } from '../model/services.ts'
import type { Evidence } from '../verification/evidence.ts'
import type { WorkerReputation } from '../verification/worker-reputation.ts'
import type { InFlight } from './in-flight.ts'
import type { Job } from './job-state.ts'
import type { ContainerGpuLimits } from '../model/gpu.ts'
import type { PublicNames } from '../model/lab-page.ts'
import type { JobSettings } from '../model/job.ts'
import type { AttemptId } from '../model/task.ts'
import type { OpenInvitation, RefusedMachine } from '../model/admission.ts'
import type { DownloadState } from '../model/download.ts'

/** A worker as the coordinator sees it. */
export interface WorkerView {
  readonly peer: string
  connected: boolean
  /** its host network, if it is untrusted */
  network?: string
  /** its host network even while allowlisted, since it can lose trust without reconnecting */
  sourceNetwork?: string | undefined
  offer?: OfferView
  draining: boolean
  /** the restrictions that it was last sent on this connection, as JSON */
  toldRestrictions?: string | undefined
  /** when it connected, milliseconds since the epoch */
  connectedAt?: number
  /** the worker rejected this coordinator, for this reason */
  rejection?: Reason
  readonly inFlight: InFlight
  loadSamples?: LoadSample[]
  /** what its tasks waited for at its last heartbeat */
  downloads?: { readonly at: number; readonly list: readonly ReportedDownload[] } | undefined
  /** smoothed overhead of a lease beyond the work itself */
  overheadMs: number
  /** smoothed round trip of lease and commit; 0 if unknown */
  roundTripMs: number
  /** times of its latest commits, one per slot */
  readonly commits: number[]
  /** app classes run since it connected, whose images it has */
  readonly warm: Set<string>
  /** it requested settlement and has not acknowledged a receipt since */
  settleAsked?: boolean
  /** when it last had undecided runs; cleared after a while */
  undecidedAt?: number
  /** when its handshake was last processed; cleared on connect */
  handshakeAt?: number
  /** when it was last sent receipts */
  receiptsSentAt?: number
}

interface ReportedDownload extends DownloadState {
  readonly jobId: string
  readonly id: string
  readonly bytesPerSecond: number
}

/** What is remembered of an offline machine. */
export interface KnownMachine extends PublicNames {
  readonly name: string
  /** last seen, milliseconds since the epoch */
  readonly seenAt: number
}

/** A volunteer's accepted work in total. */
export interface Donation extends PublicNames {
  /** run time */
  readonly ms: number
  readonly results: number
}

/** A rejected result that is paid if a later rule accepts it; see billing/back-pay.ts. */
export interface BackPayClaim {
  readonly attempt: AttemptId
  readonly worker: string
  readonly host: string
  readonly holdId: string
  /** units */
  readonly pay: bigint
  /** run time */
  readonly ms: number
  readonly at: number
  readonly files: readonly FileRef[]
  /** the files of the accepted result */
  readonly accepted: readonly FileRef[]
  /** leftover state may explain it, and it has no files; see billing/warm-claims.ts */
  readonly isWarm?: true
  /** set while it waits to be checked under this job's rules, with these changes */
  readonly rules?: { readonly jobId: string; readonly settings?: JobSettings } | undefined
}

/** A fault that earned a strike. */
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
  /** allowlisted peers, whose results need no verification */
  readonly trusted: ReadonlySet<string>
  /** own workers for this process only, in addition to the stored ones */
  readonly own?: readonly string[]
  /** workers must be let in, see gate.ts; default false */
  readonly needsInvitation?: boolean
  /** workers that need no invitation, for this process only */
  readonly admitted?: readonly string[]
  /** only own machines get chunks; default false */
  readonly ownOnly?: boolean
  /** in a private network, unreachable by untrusted peers; default false */
  readonly isPrivate?: boolean
  /** the owner of this coordinator, whose account has the opening balance */
  readonly user: string
  /** for jobs that specify no budget, units */
  readonly defaultBudget: bigint
  /** the owner's account is topped up as needed, and the owner's jobs have no default budget */
  readonly autoTopup?: boolean
  readonly leaseTtlMs: number
  /** jobs are removed this long after their end; 0, the default, keeps them */
  readonly keepJobsMs?: number
  /** quota for the chunk results of completed jobs; default: none */
  readonly keepResultsBytes?: number
  /** platforms this coordinator can run itself, for reference runs and blocks */
  readonly platforms: readonly string[]
  /** GPUs for those runs; unset: none */
  readonly gpus?: readonly Gpu[]
  /** cores for sampled checks; default 1 */
  readonly cores?: number
  /** memory cap of a local run; unset: no limit */
  readonly memoryMiB?: number
  /** container capabilities; unset: none */
  readonly containers?: {
    readonly egress: boolean
    readonly pinsCpus?: boolean
    readonly runtimes: readonly string[]
    readonly gpus?: ContainerGpuLimits
  }
  /** numeric class of its own results; unset: unknown */
  readonly numericClass?: string
  /** trust workers' receipts that are ahead of the ledger; default false */
  readonly adoptReceipts?: boolean
  /** entries after which a checkpoint is taken; default 10,000 */
  readonly checkpointEvery?: number
  /** pools up to this size are scanned in every turn; see scheduling/pool-scans.ts */
  readonly maxSmallPool?: number
}

export interface CoordinatorState {
  readonly config: CoordinatorConfig
  readonly self: string
  readonly signer: Signer
  /** random source, uniform in [0, 1) */
  readonly chance: () => number

  // current incarnation
  /** start counter; jumps by more than one only in a takeover */
  incarnation: number
  /** hex, random for each start */
  readonly bootId: string
  /** the incarnation as announced to workers; built on first use */
  claim?: Incarnation
  /** the highest other incarnation of this identity that a worker has presented */
  shown?: Incarnation
  /** start of uninterrupted operation: startup or the end of the last pause; 0 before */
  responsiveSince: number
  /** the last tick; undefined before the first */
  tickedAt?: number
  /** how far steady time was ahead of the date when strikes were last adjusted to that */
  aheadOfDateMs?: number

  readonly jobs: Map<string, Job>
  /** the unfinished ones; thousands of finished jobs may be retained */
  readonly unfinishedJobs: Set<Job>
  /** job submission rate limit, by member */
  readonly newJobs: RateLimiter
  /** see scheduling/wasted-attempts.ts */
  readonly wastedAttempts: Map<string, number>
  /** time of the last garbage collection */
  lastGcAt: number
  /** picks the job that gets the next lease */
  readonly jobQueue: JobQueue
  /** rotates which job gets the first reference run */
  jobRotation: number
  /** reference runs in progress, as `jobId/chunk/epoch` */
  readonly referenceRuns: Set<string>
  /** chunks whose results are being checked, as `jobId/chunk` */
  readonly resultChecks: Set<string>
  /** number of the last batch of results */
  batchId: number
  /** the file list last written to `LONG_LISTS`, by result */
  readonly longLists: WeakMap<object, readonly FileRef[]>
  /** by result of an attempt */
  readonly awaitedFiles: WeakMap<object, AwaitedFiles>

  readonly workers: Map<string, WorkerView>
  /** what the pools are doing for each waiting job, by job id */
  poolNotices?: ReadonlyMap<string, string>
  /** the last periodic scan of workers and active chunks */
  scannedAt: number
  /** the cache of `poolFact` */
  readonly poolFacts: Map<Job, { readonly awardsVersion: number; readonly values: Map<object, unknown> }>
  /** programs of this machine; unset until they are known */
  tools?: MachineTools
  /** the coordinator's disk is too full for results */
  isFull?: boolean
  /** by job: the passing fault that it waits for; see io/job-waits.ts */
  waits?: Map<string, Reason>
  /** when it was last full */
  fullUntil?: number
  /** own workers: trusted and free of charge */
  readonly ownMachines: Set<string>
  /** workers that are forgotten when they leave, with the id of their join token */
  readonly ephemeral: Map<string, { readonly token?: string }>
  /** connected workers that have not been let in */
  readonly atGate: Map<string, { readonly network: string | undefined }>
  /** by peer, oldest first; not stored */
  readonly refused: Map<string, RefusedMachine>
  invitations: readonly OpenInvitation[]
  /** workers on which the operator has stopped scheduling */
  readonly dismissed: Set<string>
  /** workers that the operator knows to be independent of others at their address */
  readonly vouched: Set<string>
  /** machines that have made an offer, least recently seen first */
  readonly machines: Map<string, KnownMachine>
  readonly donations: Map<string, Donation>
  readonly reputations: Map<string, WorkerReputation>
  readonly incidents: Incident[]
  /** cached median of the advertised speeds, 0 if none; undefined when invalidated */
  usualSpeed?: number
  /** messages to piggyback on a worker's next frame; lost on restart, like any frame */
  readonly delayed: DelayedMessages

  // payment, by worker
  readonly ledger: Ledger
  readonly channels: Map<string, PayerChannel>
  /** bytes of stored payment receipts, by host */
  readonly receiptMemory: RateLimiter
  /** the user who may spend each worker's earnings */
  readonly contributors: Map<string, string>
  readonly spending: Map<string, Spending>
  /** by attempt */
  readonly claims: Map<string, BackPayClaim>
  /** the claim that is being checked, as it was then */
  checkedClaim?: BackPayClaim | undefined
  /** owed for verified results, units */
  readonly unpaid: Map<string, bigint>
  /** receipts signed by this coordinator but missing from its ledger, until adopted */
  readonly ahead: Map<string, SignedReceipt>
  /**
   * Such receipts are adopted automatically up to this ledger entry: none (-1) until the operator first adopts, then
   * all. After a restart, only those that cannot indicate another restore from an old backup.
   */
  adoptsUpTo: number
  /** workers whose receipts this incarnation adopted; it may no longer know its own receipts to them */
  readonly adoptedFrom: Set<string>
}

/**
 * Time for workers to reconnect after a coordinator outage; they retry at least every 30 s. Expiring leases sooner
 * would rerun finished chunks.
 */
export const RECONNECT_GRACE_MS = 35_000

/** Fetch status of a result's files. */
export interface AwaitedFiles {
  /** when they were first and last seen to be needed */
  readonly since: number
  seenAt: number
  state: 'wanted' | 'asked' | 'here'
  /** blocked on their host's disk quota */
  isHeld?: boolean
}

// A monthly limit caps what all of a user's jobs may draw in a calendar month, net of refunds. It is enforced per
// lease, so concurrent jobs cannot exceed it.

export interface Spending {
  /** per calendar month, units; unset: no limit */
  readonly limit?: bigint
  /** units by month, newest first */
  readonly months: Readonly<Record<string, bigint>>
}
