import type { CoordinatorRecord, Earnings } from './billing/accounts.ts'
import { DelayedMessages, type LogNote, type NodeEvent, NodeTurn } from '../kernel/turn.ts'
import { RateLimiter, type TokenBucket } from '../util/limits/rate.ts'
import { FairQueue } from '../market/fair-share.ts'
import { LIMITS } from '../model/limits.ts'
import type { Hardware, Isolation } from '../model/machine.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { OwnerRules, PriceRules } from '../model/owner-rules.ts'
import type { PublicNames } from '../model/lab-page.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef, Signer } from '../model/services.ts'
import type { FailureClass, FailureCode, Usage } from '../model/task.ts'
import type { Announce } from '../protocol/control.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { BatchMember } from '../verification/audit-draw.ts'
import {
  Attempts,
  type ContentWait,
  type LeasedTask,
  type Outcome,
  type StartedAttempt,
  type WorkerAttempt
} from './attempts.ts'
import type { SlotOccupancy } from './owner/admission.ts'
import {
  type Allowance,
  type Conditions,
  initialOwnerState,
  type OwnerCommand,
  type OwnerState
} from './owner/allowance.ts'
import { labWeightOf } from './owner/weights.ts'
import { type PriceResponse, type PriceRequest, PriceQueue } from './pricing.ts'
import { Tally } from './billing/tally.ts'
import type { ContainerGpuLimits } from '../model/gpu.ts'
import type { Exposure } from '../model/task.ts'
import type { Restriction } from '../model/restriction.ts'
import type { WorkerDownload } from './downloads.ts'

export interface WorkerConfig {
  /** identifies this machine's floating-point behaviour; if unset, apps that depend on it do not run here */
  readonly numericClass?: string
  /** concurrent tasks */
  readonly slots: number
  /** price relative to the suggested tariff, per mille */
  readonly priceLevel: number
  readonly price?: Partial<PriceRules>
  /** applied in addition to the image lists in the owner's settings */
  readonly images?: OwnerRules['images']
  readonly isolation: Isolation
  readonly operator: string
  readonly name?: string
  /** the names under which the owner is ranked on public pages; default: not ranked */
  readonly publicName?: string | undefined
  readonly team?: string | undefined
  /** the owner's coordinators; only their apps may call installed programs */
  readonly own?: ReadonlySet<string>
  /** the only coordinators that it serves, by peer id; default: any */
  readonly lentTo?: ReadonlyMap<
    string,
    {
      readonly name: string
      readonly description?: string
      readonly containers?: boolean
      readonly invitation?: string
    }
  >
  /** it serves only `own`, and kills its tasks at `workUntil` (milliseconds since the epoch, or Infinity) */
  readonly ephemeral?: { readonly workUntil: number; readonly signalReachesTasks?: boolean }
  /** at startup; `WorkerState.machine` has the current values */
  readonly hardware: Hardware
  readonly memoryMiB: number
  readonly cores: number
  /** credit limit for a new coordinator, units */
  readonly creditLimit: bigint
}

/** In-memory state between turns. Only what is written to the database survives a restart. */
export interface WorkerState {
  readonly self: string
  config: WorkerConfig
  readonly signer: Signer
  readonly coordinators: Map<string, CoordinatorView>
  /** the names that coordinators gave themselves when they connected */
  readonly advertisedNames: BoundedMap<string, string>
  /** persistent records of the coordinators this worker has worked for */
  readonly records: Map<string, CoordinatorRecord>
  /** by coordinator and attempt, in lease order */
  readonly attempts: Attempts
  /** recently ended attempts, so that a duplicate lease is not run and paid twice */
  readonly ended: BoundedMap<string, true>
  /** cancelled tasks that the sandbox has not stopped yet */
  readonly cancelled: Map<string, StartedAttempt>
  readonly earnings: Map<string, Earnings>
  /** by date in UTC, see `credit.ts` */
  readonly days: Map<string, Earnings>
  readonly owner: OwnerState
  /** revealed batches awaiting their audit draw, oldest first */
  readonly dueDraws: BoundedMap<string, DueDraw>
  /** by coordinator and job, least recently updated first */
  readonly auctions: BoundedMap<string, AuctionView>
  /** unpaid work done for each host's new coordinators, and when that record expires */
  readonly hostLosses: BoundedMap<string, { readonly units: bigint; readonly until: number }>
  /** the same for their debt on results billed in aggregate */
  readonly newCoordinatorDebts: WorkerState['hostLosses']
  /** per-host rate limit on leases that never run, see `countUnrun` */
  readonly unusedLeases: RateLimiter
  /** divides the machine's time among coordinators */
  readonly queue: FairQueue
  /** freed slots that wait for a share's next lease; see `weighted-turns.ts` */
  anticipated: { readonly share: string; readonly until: number }[]
  /** messages that may wait for the next frame to a coordinator */
  readonly delayed: DelayedMessages
  /** end times of the latest tasks, one per slot, milliseconds */
  readonly ends: number[]
  /** announcements that wait for the owner's price script */
  readonly priceQueue: PriceQueue
  /** the price script's latest failure */
  priceError?: { readonly at: number; readonly reason: Reason }
  offered: Offered
  machine: Machine
  /** failed images by coordinator, and when bidding on them resumes */
  readonly failedImages: BoundedMap<string, { readonly until: number; readonly reason: Reason }>
  /** by coordinator and job, see `browser-limits.ts` */
  readonly browserLimits: BoundedMap<string, { readonly count: number; readonly at: number; readonly reason: Reason }>
  offerSeq: number
  /** the images and assets that tasks wait for */
  downloads?: readonly WorkerDownload[]
  /** the versions that are complete here, by coordinator */
  heldAssets?: ReadonlyMap<string, ReadonlySet<string>> | undefined
  /** time of the last tick, and start of the current period without a long outage, milliseconds */
  tickedAt?: number
  awakeSince?: number
  /** `asked`: by the owner, reversible; `stopping`: the process is shutting down */
  draining?: 'asked' | 'stopping'
}

export interface CoordinatorView {
  readonly peer: string
  /**
   * an untrusted peer's host network or shared address. All coordinators there get one fair share, against Sybil
   * attacks
   */
  readonly network?: string
  nextHeartbeatMs: number
  /** the time between heartbeats that it has asked for */
  heartbeatIntervalMs?: number | undefined
  nextOfferMs: number
  nextSettleRequestMs: number
  /** the handshake succeeded; until then only receipts are accepted */
  admitted: boolean
  /** why this worker rejected it */
  rejection?: Reason
  /** what it says that it withholds from this worker */
  restrictions?: readonly Restriction[]
  /** the owner was told, once for this connection, that the coordinator did not let this worker in */
  wasRefused?: true
  /** why it last rejected a result */
  lastRejection?: { readonly at: number; readonly reason: Reason }
  /** rate limit on incarnation claims */
  readonly starts: TokenBucket
  /** when to retry a rate-limited handshake */
  retryResumeAtMs?: number
  /** the latest acknowledged heartbeat; its leases are valid for `ttlMs` after it was sent */
  answeredHeartbeat?: { readonly sentAtMs: number; readonly ttlMs: number }
  /** disconnect on the next tick */
  shouldDisconnect?: boolean
  /** by job */
  readonly bids: BoundedMap<string, StandingBid>
  /** by job: the chunks done and in all, as it last reported them */
  progress?: BoundedMap<string, { readonly done: number; readonly total: number; readonly at: number }>
  /** when it last announced a job */
  announcedAtMs?: number
  /** slots in the last offer to it, and when that was sent, milliseconds */
  offered?: { readonly slots: number; readonly at: number }
}

/** What the machine can currently run. Changes when the container engine stops or starts. */
export interface Offered {
  readonly platforms: readonly string[]
  readonly runtimes: readonly string[]
  readonly egress: boolean
  readonly pinsCpus?: boolean
  readonly containerGpus?: ContainerGpuLimits | undefined
  /** platforms that have no sandbox here, and so run only the owner's jobs */
  readonly ownerOnly?: readonly string[]
  /** the largest unpacked image, before the owner's disk limit */
  readonly maxImageBytes?: number
  /** why it runs no containers at all */
  readonly containerFailure?: Exposure
  /** which limits of other people's containers the kernel does not enforce */
  readonly unenforced?: string
  /** why containers are restricted to the owner's jobs */
  readonly exposure?: string
  /** how to lift that restriction */
  readonly exposureRemedy?: string
  /** in a private network, whose coordinators are exempt from that restriction */
  readonly isPrivate?: boolean
}

/** The machine as last observed and advertised. */
export interface Machine {
  readonly hardware: Hardware
  /** maximum cores and memory to offer: the hardware's, capped by startup options */
  readonly cores: number
  readonly memoryMiB: number
  /** empty when unknown */
  readonly numericClass: string
  /** measured over recent transfers, bytes per second; 0 when unknown */
  readonly bandwidth: number
  /** benchmark of one core, 1000 for the reference machine; 0 when unknown */
  readonly speed: number
  /** programs available to the owner's apps; unset until detected */
  readonly tools?: MachineTools
}

/** Capacities of the bounded maps, which evict their oldest entries. */
const MAX_ENDED = 10_000
const MAX_DUE_DRAWS = 1024
const MAX_AUCTIONS = 200
const MAX_NAMES = 1000
const MAX_HOSTS = 10_000
const MAX_FAILED_IMAGES = 1000

export function initialWorkerState(signer: Signer, config: WorkerConfig, offered: Offered): WorkerState {
  const { hardware, cores, memoryMiB, numericClass = '' } = config
  // Two full queues more, because a job that ends recalls all its leases.
  const leaseBurst = LIMITS.unusedLeaseRate.burst + 2 * config.slots * LIMITS.queuedLeasesPerSlot
  const owner = initialOwnerState({ cores, memoryMiB, tasks: config.slots })
  return {
    self: signer.self,
    signer,
    config,
    coordinators: new Map(),
    advertisedNames: new BoundedMap(MAX_NAMES),
    records: new Map(),
    attempts: new Attempts(),
    ended: new BoundedMap(MAX_ENDED),
    cancelled: new Map(),
    earnings: new Map(),
    days: new Map(),
    owner,
    dueDraws: new BoundedMap(MAX_DUE_DRAWS),
    auctions: new BoundedMap(MAX_AUCTIONS),
    hostLosses: new BoundedMap(MAX_HOSTS),
    newCoordinatorDebts: new BoundedMap(MAX_HOSTS),
    unusedLeases: new RateLimiter({ ...LIMITS.unusedLeaseRate, burst: leaseBurst }, MAX_HOSTS),
    queue: new FairQueue(key => labWeightOf({ owner }, key)),
    anticipated: [],
    delayed: new DelayedMessages(),
    ends: [],
    priceQueue: new PriceQueue(),
    offered,
    machine: { hardware, cores, memoryMiB, numericClass, bandwidth: 0, speed: 0 },
    failedImages: new BoundedMap(MAX_FAILED_IMAGES),
    browserLimits: new BoundedMap(MAX_AUCTIONS),
    offerSeq: 0
  }
}

export type WorkerEvent =
  | NodeEvent
  /** `content`: hashes of everything the task fetched or made */
  | {
      readonly kind: 'task-done'
      readonly key: string
      readonly result: TaskResult
      readonly content: readonly string[]
    }
  /** a task's content is delayed, or has arrived after a delay */
  | { readonly kind: 'content-wait'; readonly key: string; readonly wait: ContentWait | undefined }
  /** all that tasks wait for now */
  | { readonly kind: 'downloads'; readonly downloads: readonly WorkerDownload[] }
  | { readonly kind: 'assets'; readonly held: WorkerState['heldAssets'] }
  /** the owner's rules have frozen a task, or it continues */
  | { readonly kind: 'task-paused'; readonly key: string; readonly isPaused: boolean }
  | CheckpointSaved
  | { readonly kind: 'checkpoint-problem'; readonly key: string; readonly problem: Reason }
  /** hashes of content that no sandbox needs any more */
  | { readonly kind: 'unused'; readonly content: readonly string[] }
  | { readonly kind: 'offered'; readonly offered: Offered }
  | { readonly kind: 'machine'; readonly machine: Partial<Machine> }
  | { readonly kind: 'public-names'; readonly names: PublicNames }
  /** `stops`: the process ends afterwards */
  | { readonly kind: 'drain'; readonly stops?: boolean }
  /** the price script returned or failed */
  | { readonly kind: 'priced'; readonly key: string; readonly answer: PriceResponse }
  | { readonly kind: 'owner'; readonly news: OwnerUpdate }

/** A running task's checkpoint is on disk. */
export interface CheckpointSaved {
  readonly kind: 'checkpoint-saved'
  readonly key: string
  /** the owner of the content's lock, to be released */
  readonly lock: string
  readonly content: BlobRef
  readonly ranMs: number
}

/** New owner rules, observed usage or a manual command. `command: null` clears the command. */
export interface OwnerUpdate {
  readonly rules?: OwnerRules
  readonly seen?: Conditions
  readonly command?: OwnerCommand | null
  readonly lentTo?: WorkerConfig['lentTo']
}

/** `givenBack`: the task was evicted rather than failed, and its lease is declined. */
export type TaskResult = { readonly held?: SlotOccupancy } & (
  | ({ readonly ok: true } & Outcome)
  | {
      readonly ok: false
      readonly failureClass: FailureClass
      readonly code: FailureCode | 'SPEC_INVALID'
      readonly message: string
      readonly exitCode: number
      readonly stderrTail: string
      readonly usage: Usage
      readonly image?: string
      readonly givenBack?: Reason
    }
)

/** Side effects to run once a turn's writes are durable. */
export type WorkerEffect =
  | { readonly kind: 'run'; readonly key: string; readonly task: LeasedTask }
  | { readonly kind: 'cancel'; readonly key: string }
  /** returns a task unless it has started, which only the sandbox knows */
  | { readonly kind: 'withdraw'; readonly key: string; readonly why: Reason }
  /** has a task save its checkpoint and end */
  | { readonly kind: 'stop'; readonly key: string; readonly why: Reason }
  /** deletes content that no attempt needs any longer */
  | { readonly kind: 'forget'; readonly hashes: readonly string[] }
  /** releases a task's content locks, now that the core has its result */
  | { readonly kind: 'release'; readonly key: string }
  /** sets what may run from now on */
  | { readonly kind: 'allow'; readonly allowance: Allowance & { readonly runShare: number } }
  /** prestarts a sandbox during the auction, to cut the first task's latency */
  | { readonly kind: 'expect-task'; readonly platform: string; readonly appHash: string }
  /** has cached apps and images checked before this coordinator's next task uses them */
  | { readonly kind: 'doubt-cache'; readonly coordinator: string }
  /** runs the price script; the result arrives as a `priced` event */
  | { readonly kind: 'price'; readonly question: PriceRequest }
  | { readonly kind: 'disconnect'; readonly peer: string; readonly why: string }
  | LogNote

export class WorkerTurn extends NodeTurn<WorkerState, WorkerEffect> {
  /** hashes of content released in this turn */
  readonly forgotten = new Set<string>()
  #tally: Tally | undefined

  /** built once per turn, then updated incrementally */
  get tally(): Tally {
    if (this.#tally !== undefined) return this.#tally
    const tally = new Tally(this.state)
    this.state.attempts.onCount = (attempt, by) => tally.count(attempt, by)
    return (this.#tally = tally)
  }

  /** Releases content, which is deleted at the end of the turn unless an attempt references it. */
  forget(hashes: Iterable<string>): void {
    for (const sha256 of hashes) this.forgotten.add(sha256)
  }
}

/** This worker's latest bid for a job. Leases must match it. */
export interface StandingBid {
  /** the job, as its coordinator announced it */
  readonly announce: Announce
  /** units for the announced work */
  readonly price: bigint
  readonly slots: number
  /** for one run beyond the credit limit */
  readonly isExtra: boolean
  /** when it was made, milliseconds */
  readonly at: number
}

/** A revealed batch whose coordinator has yet to disclose its audit draw. */
export interface DueDraw extends Pick<WorkerAttempt, 'coordinator' | 'member'> {
  readonly members: readonly BatchMember[]
  readonly since: number
}

/** The latest auction round announced to this worker for a job. Amounts are ByteChips as decimal strings. */
export interface AuctionView {
  readonly coordinator: string
  readonly job: string
  readonly app: string
  /** of the app */
  readonly description?: string
  readonly round: number
  /** time of the latest announcement, milliseconds */
  readonly at: number
  readonly times: number
  readonly asked: { readonly chunks: number; readonly workMs: number; readonly maxPrice: string }
  /** `bid`: the outcome is not known yet */
  readonly state: 'bid' | 'no-bid' | 'won' | 'lost' | 'unneeded'
  readonly bid?: { readonly price: string; readonly slots: number }
  /** why it did not bid, lost or was not needed */
  readonly reason?: Reason
  /** `term`: price, time, failure or executions */
  readonly lostOn?: { readonly term: string; readonly by: string; readonly perMille: number }
}
