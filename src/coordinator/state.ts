import type { RateLimiter } from '../limits/rate.ts'
import type { DelayedMessages } from '../kernel/turn.ts'
import type { Incarnation } from '../billing/ledger/incarnation.ts'
import type { Ledger } from '../billing/ledger/ledger.ts'
import type { PayerChannel } from '../billing/ledger/payment-channel.ts'
import type { SignedReceipt } from '../billing/ledger/payment-receipt.ts'
import type { JobQueue } from '../market/job-queue.ts'
import type { FileRef } from '../model/files.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { Gpu, OfferView } from '../model/machine.ts'
import type { LoadSample } from '../model/machine-load.ts'
import type { Reason } from '../model/reasons.ts'
import type { Signer } from '../model/services.ts'
import type { Evidence } from '../verification/rules/evidence.ts'
import type { WorkerReputation } from '../verification/rules/worker-reputation.ts'
import type { InFlight } from './in-flight.ts'
import type { Job } from './job-state.ts'
import type { ContainerGpuLimits } from '../model/gpu.ts'

/** A worker as the coordinator sees it. */
export interface WorkerView {
  readonly peer: string
  connected: boolean
  /** its host network, where that tells strangers apart */
  network?: string
  /** the same, also while the owner names it: it can be a stranger again without a new connection */
  cameFrom?: string | undefined
  offer?: OfferView
  draining: boolean
  /** when it connected, milliseconds since the epoch */
  connectedAt?: number
  /** the worker rejected this coordinator, for this reason */
  rejection?: Reason
  readonly inFlight: InFlight
  loadSamples?: LoadSample[]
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
  /** when it last had runs that were not decided; unset once that is a while ago */
  undecidedAt?: number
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
  /** what it has for them; unset: none */
  readonly gpus?: readonly Gpu[]
  /** the most that a run gets here, whatever its app asks for; unset: no limit */
  readonly memoryMiB?: number
  /** what its containers can be given; unset: neither */
  readonly containers?: {
    readonly egress: boolean
    readonly runtimes: readonly string[]
    readonly gpus?: ContainerGpuLimits
  }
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
  /** by member: how many jobs they may still begin */
  readonly newJobs: RateLimiter
  /** see scheduling/leftovers.ts */
  readonly leftovers: Map<string, number>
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
  /** by host: when it has all its room for channels again, see payment/channel-room.ts; milliseconds */
  readonly channelsUntil: Map<string, number>
  /** the user who may spend here what a worker earns here */
  readonly contributors: Map<string, string>
  readonly spending: Map<string, Spending>
  /** owed for verified results, units */
  readonly unpaid: Map<string, bigint>
  /** receipts of this coordinator that its ledger does not know, until they are adopted */
  readonly ahead: Map<string, SignedReceipt>
  /**
   * such receipts are adopted without asking up to this entry of their ledger: none (-1) until the operator has adopted
   * any, then all, and after a restart those that cannot mean that this start is from an old copy too
   */
  adoptsUpTo: number
  /** workers whose receipts this start has adopted: its own receipts to them may be unknown to it since then */
  readonly adoptedFrom: Set<string>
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
  /** they are not fetched before their host has room */
  isHeld?: boolean
}

// A user may have a limit: the most that all their jobs together may take out of the purse in a calendar month. It
// holds at every lease, so that many jobs at once cannot pass it. What jobs give back at their end does not count.

/** What a user's jobs have cost, and the most that they may. */
export interface Spending {
  /** most in a calendar month, units; unset: no limit */
  readonly limit?: bigint
  /** units by month, newest first */
  readonly months: Readonly<Record<string, bigint>>
}
