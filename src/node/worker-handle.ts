import type { Reachability } from '../model/machine.ts'
import type { ResultPreview } from '../model/tab.ts'
import type { PeerIntroduction, UnreachedPeer } from '../protocol/transport.ts'
import type { OwnerCommand } from '../worker/owner/allowance.ts'
import type { CoordinatorAccount, DayOfWork, WorkerStatus } from '../worker/reports.ts'
import type { AuctionView } from '../worker/state.ts'
import type { JobOfWork } from './work-history.ts'

/** A running worker, as its API and the program that embeds it see it. */
export interface WorkerNode {
  readonly peerId: string
  readonly addresses: () => readonly string[]
  readonly reachability: () => Reachability
  readonly platforms: readonly string[]
  /** error messages by platform */
  readonly failedSelfTests: () => Readonly<Record<string, string>>
  readonly isolation: string
  readonly slots: number
  /** Resolves with the cause of a fatal error. */
  readonly failed: Promise<Error>
  /** number of running tasks */
  readonly running: () => number
  /** sets the owner's manual override, or clears it with `null`; resolves once durable */
  readonly setOwnerCommand: (command: OwnerCommand | null) => Promise<void>
  readonly drain: () => Promise<void>
  /** applies what `nightshift lend` has stored since the start */
  readonly reloadLending: () => Promise<void>
  /** Resolves when that has left it no coordinator and no task. */
  readonly lendingEnded: Promise<void>
  readonly status: () => WorkerStatus
  readonly coordinatorAccounts: () => readonly CoordinatorAccount[]
  /** daily totals, newest first */
  readonly daysOfWork: () => readonly DayOfWork[]
  /** the latest jobs that ran here, newest first */
  readonly history: () => readonly JobOfWork[]
  /** the latest picture that a task has made */
  readonly preview: () => ResultPreview | undefined
  /** path of the owner's settings, if any */
  readonly ownerFile?: string
  /** control frames sent and received since startup */
  readonly frames: () => number
  /** recent auctions, newest first */
  readonly auctions: () => readonly AuctionView[]
  readonly introductions: () => readonly PeerIntroduction[]
  readonly unreached: () => readonly UnreachedPeer[]
  /**
   * With `drain`, stops taking work, finishes running tasks and delivers their results. After `DRAIN_SECONDS`, or when
   * `hurry` aborts, remaining tasks are killed and their chunks go to other workers.
   */
  readonly close: (options: { drain: boolean; drainMs?: number; hurry?: AbortSignal }) => Promise<void>
}
