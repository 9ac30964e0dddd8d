import type { CoordinatorRecord, Earnings } from '../billing/worker/accounts.ts'
import { DelayedMessages, type LogNote, NodeTurn } from '../kernel/turn.ts'
import type { TokenBucket } from '../limits/rate.ts'
import { FairQueue } from '../market/fair-share.ts'
import type { Hardware, Isolation } from '../model/machine.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import type { OwnerRules, PriceRules } from '../model/owner-rules.ts'
import type { Reason } from '../model/reasons.ts'
import type { Signer, Store } from '../model/services.ts'
import type { FailureClass, FailureCode, Usage } from '../model/task.ts'
import type { Announce, Message, Netting, Resume } from '../protocol/control.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { BatchMember } from '../verification/rules/audit-draw.ts'
import {
  Attempts,
  type ContentWait,
  type LeasedTask,
  type Outcome,
  type StartedAttempt,
  type WorkerAttempt
} from './attempts.ts'
import type { Held } from './owner/admission.ts'
import { type Allowance, type Conditions, freshOwner, type OwnerCommand, type OwnerState } from './owner/allowance.ts'
import { type PriceAnswer, type PriceQuestion, PriceQueue } from './pricing.ts'
import { Tally } from '../billing/worker/tally.ts'
import type { ContainerGpuLimits } from '../model/gpu.ts'

/** What a worker was started with. */
export interface WorkerConfig {
  /** what the last bits of results depend on here; unset when unknown: no app that needs to know runs here */
  readonly numericClass?: string
  /** tasks at a time */
  readonly slots: number
  /** price relative to the suggested tariff, per mille */
  readonly priceLevel: number
  readonly price?: Partial<PriceRules>
  /** image lists that apply beside those in the owner's settings */
  readonly images?: OwnerRules['images']
  readonly isolation: Isolation
  readonly operator: string
  /** what its owner calls the machine */
  readonly name?: string
  /** coordinators of this machine's owner: only their apps may call its programs */
  readonly own?: ReadonlySet<string>
  /** the machine at the start; `WorkerState.machine` is the machine now */
  readonly hardware: Hardware
  readonly memoryMiB: number
  readonly cores: number
  /** what a new coordinator may owe, units */
  readonly creditLimit: bigint
}

/** A worker between two turns. Whatever the database does not keep is lost with the process. */
export interface WorkerState {
  readonly self: string
  readonly config: WorkerConfig
  readonly signer: Signer
  extension?: WorkerExtension
  /** connected coordinators */
  readonly coordinators: Map<string, CoordinatorView>
  /** what is kept of every coordinator this worker ever worked for */
  readonly records: Map<string, CoordinatorRecord>
  /** by coordinator and attempt, in the order of their leases */
  readonly attempts: Attempts
  /** keys of the last attempts that ended here, so that a repeated lease is not run, and paid, twice */
  readonly ended: BoundedMap<string, true>
  /** tasks that the sandbox is about to end, by the same keys */
  readonly cancelled: Map<string, StartedAttempt>
  readonly earnings: Map<string, Earnings>
  /** by date in UTC, see `credit.ts` */
  readonly days: Map<string, Earnings>
  readonly owner: OwnerState
  /** batches that were revealed and whose draw has not come, oldest first */
  readonly dueDraws: BoundedMap<string, DueDraw>
  /** by coordinator and job, in the order of their last messages */
  readonly auctions: BoundedMap<string, AuctionView>
  /** work that new coordinators of one host had for nothing, units, and until when it counts, milliseconds */
  readonly hostLosses: BoundedMap<string, { readonly units: bigint; readonly until: number }>
  /** the same of what they owe for results that they count in sums */
  readonly newcomersSums: WorkerState['hostLosses']
  /** how many more leases the strangers of a host may give that never run, see `countUnrun` */
  readonly unrunLeases: BoundedMap<string, TokenBucket>
  /** divides the machine's time among coordinators */
  readonly queue: FairQueue
  /** messages that may wait for the next frame to a coordinator */
  readonly delayed: DelayedMessages
  /** when the last tasks ended, as many as there are slots, milliseconds */
  readonly ends: number[]
  /** announcements that wait for the owner's price script */
  readonly priceQueue: PriceQueue
  /** why the owner's price script gave no price the last time */
  priceTrouble?: { readonly at: number; readonly reason: Reason }
  offered: Offered
  machine: Machine
  /** images that could not be had, by their coordinator, and until when this worker does not bid for them */
  readonly failedImages: BoundedMap<string, { readonly until: number; readonly reason: Reason }>
  offerSeq: number
  /** time of the last tick, and since when they have come without a long break, milliseconds */
  tickedAt?: number
  hereSince?: number
  /** takes nothing more: its owner asked for it and can take it back, or the process is about to end */
  draining?: 'asked' | 'stopping'
}

/** A connected coordinator. */
export interface CoordinatorView {
  readonly peer: string
  /**
   * the host network of a stranger, or an address that many may have: keys cost nothing, so all coordinators there have
   * one share of the machine
   */
  readonly network?: string
  nextHeartbeatMs: number
  nextOfferMs: number
  nextSettleRequestMs: number
  /** both sides agree on who it is and on what it has paid; before that only its receipts are taken */
  admitted: boolean
  /** why this worker rejected it */
  rejection?: Reason
  /** how often it may say which start it is */
  readonly starts: TokenBucket
  /** when to greet it again, because it said so too often, milliseconds */
  greetAgainMs?: number
  /** the latest one: leases that it named hold for so long after it was sent */
  answeredHeartbeat?: { readonly sentAtMs: number; readonly ttlMs: number }
  /** the connection ends at the next tick */
  hangUp?: boolean
  /** by job */
  readonly bids: BoundedMap<string, StandingBid>
  /** when it last announced a job */
  announcedAtMs?: number
  /** slots in the last offer to it, and when that was sent, milliseconds */
  offered?: { readonly slots: number; readonly at: number }
}

/** What the machine can run at the moment: a container engine may go away and come back. */
export interface Offered {
  readonly platforms: readonly string[]
  readonly runtimes: readonly string[]
  readonly egress: boolean
  readonly containerGpus?: ContainerGpuLimits | undefined
  /** platforms that have no sandbox here, and so run only the owner's jobs */
  readonly ownerOnly?: readonly string[]
  /** why containers are for jobs of the owner alone */
  readonly exposure?: string
  /** what the owner can do about that */
  readonly exposureRemedy?: string
  /** true in a private network, whose coordinators count as the owner's for that */
  readonly isPrivate?: boolean
}

/** The machine as it was last seen, and as it is advertised. */
export interface Machine {
  readonly hardware: Hardware
  /** most cores and memory that may be lent: all there is, or less if the owner said so at the start */
  readonly cores: number
  readonly memoryMiB: number
  /** empty when unknown */
  readonly numericClass: string
  /** measured over its last transfers of content, bytes per second; 0 when unknown */
  readonly bandwidth: number
  /** benchmark of one core, 1000 for the reference machine; 0 when unknown */
  readonly speed: number
  /** what apps of its owner can call here; unset until it is known */
  readonly tools?: MachineTools
}

/** The oldest entries beyond these numbers are dropped. */
const MOST_ENDED = 10_000
const MOST_DUE_DRAWS = 1024
const MOST_AUCTIONS = 200
const MOST_HOSTS = 10_000
const MOST_FAILED_IMAGES = 1000

/** A worker that knows no coordinator yet. */
export function freshWorker(signer: Signer, config: WorkerConfig, offered: Offered): WorkerState {
  const { hardware, cores, memoryMiB, numericClass = '' } = config
  return {
    self: signer.self,
    signer,
    config,
    coordinators: new Map(),
    records: new Map(),
    attempts: new Attempts(),
    ended: new BoundedMap(MOST_ENDED),
    cancelled: new Map(),
    earnings: new Map(),
    days: new Map(),
    owner: freshOwner({ cores, memoryMiB, tasks: config.slots }),
    dueDraws: new BoundedMap(MOST_DUE_DRAWS),
    auctions: new BoundedMap(MOST_AUCTIONS),
    hostLosses: new BoundedMap(MOST_HOSTS),
    newcomersSums: new BoundedMap(MOST_HOSTS),
    unrunLeases: new BoundedMap(MOST_HOSTS),
    queue: new FairQueue(),
    delayed: new DelayedMessages(),
    ends: [],
    priceQueue: new PriceQueue(),
    offered,
    machine: { hardware, cores, memoryMiB, numericClass, bandwidth: 0, speed: 0 },
    failedImages: new BoundedMap(MOST_FAILED_IMAGES),
    offerSeq: 0
  }
}

/** Everything that can happen to a worker. */
export type WorkerEvent =
  | { readonly kind: 'tick' }
  /** `network`: the host network of a stranger, where it is known */
  | { readonly kind: 'peer-up'; readonly peer: string; readonly role: string; readonly network?: string }
  | { readonly kind: 'peer-down'; readonly peer: string }
  | { readonly kind: 'message'; readonly peer: string; readonly message: Message }
  /** `content`: hashes of everything the task fetched or made */
  | {
      readonly kind: 'task-done'
      readonly key: string
      readonly result: TaskResult
      readonly content: readonly string[]
    }
  /** what a task needs has not come for a while, or is here after all */
  | { readonly kind: 'content-wait'; readonly key: string; readonly wait: ContentWait | undefined }
  /** hashes of content that no sandbox needs any more */
  | { readonly kind: 'unused'; readonly content: readonly string[] }
  | { readonly kind: 'offered'; readonly offered: Offered }
  | { readonly kind: 'machine'; readonly machine: Partial<Machine> }
  /** `stops`: the process ends afterwards */
  | { readonly kind: 'drain'; readonly stops?: boolean }
  /** the owner's price script has answered, or failed */
  | { readonly kind: 'priced'; readonly key: string; readonly answer: PriceAnswer }
  | { readonly kind: 'owner'; readonly news: OwnerNews }

/** What the owner changed, or what was seen of the machine's use. `command: null` ends a command given by hand. */
export interface OwnerNews {
  readonly rules?: OwnerRules
  readonly seen?: Conditions
  readonly command?: OwnerCommand | null
}

/** `givenBack`: the task did not fail; the machine's owner wanted it to end. */
export type TaskResult = { readonly held?: Held } & (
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

/** What a turn asks the world to do once its writes are on disk. */
export type WorkerEffect =
  | { readonly kind: 'run'; readonly key: string; readonly task: LeasedTask }
  | { readonly kind: 'cancel'; readonly key: string }
  /** gives a task back unless it has begun to run: only the sandbox knows which of those that it has still wait */
  | { readonly kind: 'withdraw'; readonly key: string; readonly why: Reason }
  /** deletes content that no attempt needs any longer */
  | { readonly kind: 'forget'; readonly hashes: readonly string[] }
  /** the core knows what came of this task: its own locks on content end */
  | { readonly kind: 'release'; readonly key: string }
  /** sets what may run from now on */
  | { readonly kind: 'allow'; readonly allowance: Allowance & { readonly runShare: number } }
  /** has a sandbox start while the auction goes on, so that the first task need not wait for one */
  | { readonly kind: 'expect-task'; readonly platform: string; readonly appHash: string }
  /** asks the owner's price script; the answer comes as a `priced` event */
  | { readonly kind: 'price'; readonly question: PriceQuestion }
  /** ends the connection to a coordinator */
  | { readonly kind: 'disconnect'; readonly peer: string; readonly why: string }
  | LogNote

export class WorkerTurn extends NodeTurn<WorkerState, WorkerEffect> {
  /** hashes of content that this turn's events let go */
  readonly forgotten = new Set<string>()
  #tally: Tally | undefined

  /** made once for all events of the turn, and kept up to date */
  get tally(): Tally {
    if (this.#tally !== undefined) return this.#tally
    const tally = new Tally(this.state)
    this.state.attempts.onCount = (attempt, by) => tally.count(attempt, by)
    return (this.#tally = tally)
  }

  /** Lets content go. It is deleted only if no attempt needs it at the end of the turn. */
  forget(hashes: Iterable<string>): void {
    for (const sha256 of hashes) this.forgotten.add(sha256)
  }
}

/** This worker's last bid for a job. It works on no other terms. */
export interface StandingBid {
  /** the job, as its coordinator announced it */
  readonly announce: Announce
  /** units for the announced work */
  readonly price: bigint
  readonly slots: number
  /** it is for one run beyond the credit */
  readonly isExtra: boolean
  /** when it was made, milliseconds */
  readonly at: number
}

/** A batch that was revealed. Its coordinator still has to show which of its results it audited. */
export interface DueDraw extends Pick<WorkerAttempt, 'coordinator' | 'member'> {
  readonly members: readonly BatchMember[]
  readonly since: number
}

/** The last round of a job's auction that this worker was asked in. Amounts are ByteChips in decimal text. */
export interface AuctionView {
  readonly coordinator: string
  readonly job: string
  readonly app: string
  readonly round: number
  /** when it was last asked, milliseconds */
  readonly at: number
  /** rounds of the job in which it was asked */
  readonly times: number
  readonly asked: { readonly chunks: number; readonly workMs: number; readonly maxPrice: string }
  /** `bid`: the coordinator has not said what came of the bid */
  readonly state: 'bid' | 'no-bid' | 'won' | 'lost' | 'unneeded'
  readonly bid?: { readonly price: string; readonly slots: number }
  /** why it did not bid, lost or was not needed */
  readonly reason?: Reason
  /** `term`: price, time, failure or executions */
  readonly lostOn?: { readonly term: string; readonly by: string; readonly perMille: number }
}

/** Where bank and netting (compat/bank) plug into the core. Like the core it is deterministic and free of I/O. */
export interface WorkerExtension {
  /** added to wallet.json */
  readonly walletFields: object
  /** added to the report on a coordinator's account */
  accountFields(coordinator: string): object
  /** added to the greeting */
  resumeFields(coordinator: string): Partial<Resume>
  onNetting(turn: WorkerTurn, coordinator: string, netting: Netting): void
}

export type LoadWorkerExtension = (state: WorkerState, store: Store) => Promise<WorkerExtension>
