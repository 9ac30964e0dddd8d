import type { EquivocationProof } from '../ledger/payment-receipt.ts'
import { recordOf } from './billing/accounts.ts'
import { formatByc } from '../model/bytechip.ts'
import type { OwnerRules, PriceRules } from '../model/owner-rules.ts'
import type { Reason } from '../model/reasons.ts'
import { type CoordinatorReputation, decayedReputation, unfairness } from '../verification/coordinator-reputation.ts'
import { freeForMs } from './bidding.ts'
import { earningsToday, creditFor } from './billing/credit.ts'
import { type CurrentJob, currentJobs } from './current-work.ts'
import type { Allowance, Conditions } from './owner/allowance.ts'
import { hasFullDisk, whyNoNewWork } from './owner/restrictions.ts'
import { priceRules } from './price-rules.ts'
import { slotFreeAt } from './run-queue.ts'
import type { CoordinatorView, Machine, WorkerState } from './state.ts'
import { whyNoContainers, whyNoGpus } from './withheld.ts'
import type { UpgradeNotice } from './upgrades.ts'
import { Tally } from './billing/tally.ts'
import { pick } from '../util/pick.ts'
import type { WorkerDownload } from './downloads.ts'

interface RunningTask {
  readonly job: string
  readonly chunk: number
  readonly epoch: number
  readonly coordinator: string
  /** since it was handed to the sandbox, milliseconds */
  readonly runningMs: number
}

const COORDINATOR_FIELDS = ['peer', 'admitted', 'rejection', 'restrictions', 'lastRejection'] as const

/** A worker as its owner sees it. Amounts are ByteChips in decimal text, times milliseconds since the epoch. */
export interface WorkerStatus {
  readonly peerId: string
  /** reduced: offers less than its capacity; suspended: running tasks are paused; finishing: takes no new tasks */
  readonly state: 'working' | 'ready' | 'reduced' | 'suspended' | 'finishing' | 'draining'
  /** why it takes no work, or less than it could */
  readonly reason?: Reason
  /** when that will change, if known */
  readonly until?: number
  readonly scheduleChangesAt?: number
  readonly allowance: Pick<Allowance, 'tasks' | 'cores' | 'memoryMiB' | 'gpus' | 'inUse'>
  readonly capacity: { readonly tasks: number; readonly cores: number; readonly memoryMiB: number }
  readonly seen: Conditions
  readonly rules?: OwnerRules
  readonly platforms: readonly string[]
  /** why it runs no containers of other people, and how to change that */
  readonly containersRefused?: { readonly text: string; readonly remedy: string }
  /** which limits of their containers the kernel does not enforce */
  readonly containersUnenforced?: string
  /** why it lends them none of its GPUs, and how to change that */
  readonly gpusRefused?: { readonly text: string; readonly remedy: string }
  /** the whole machine as it is advertised; `allowance` says how much of it may be used */
  readonly machine: Machine
  /** time until the owner's schedule ends all work, milliseconds; 0 when it does not */
  readonly freeFor: number
  readonly running: readonly RunningTask[]
  /** the partitioned jobs that it works on */
  readonly jobs: readonly CurrentJob[]
  /** the images and assets that tasks wait for */
  readonly downloads?: readonly WorkerDownload[]
  /** leases that have not begun */
  readonly queued: number
  readonly coordinators: readonly Readonly<Pick<CoordinatorView, (typeof COORDINATOR_FIELDS)[number]>>[]
  /** names by peer id, of the coordinators that have one */
  readonly coordinatorNames: Readonly<Record<string, string>>
  /** what coordinators said of themselves when their invitations were accepted, by peer id */
  readonly coordinatorDescriptions?: Readonly<Record<string, string>>
  /** set by `nightshift lend`: the only coordinators that it serves */
  readonly lentTo?: readonly string[]
  readonly upgrades?: readonly UpgradeNotice[]
  readonly today: { readonly earned: string; readonly accepted: number; readonly rejected: number }
  /** accepted results of all time, their run time and their price */
  readonly total: { readonly earned: string; readonly accepted: number; readonly runMs: number }
  /** the pricing strategy, and the price script's latest failure */
  readonly price: {
    readonly strategy: PriceRules['strategy']
    readonly trouble?: { readonly at: number; readonly reason: Reason }
  }
  /** price of finished results that are neither paid nor rejected */
  readonly pending: string
}

export function workerStatus(
  state: WorkerState,
  now: number,
  commands: readonly RunningTask[] = [],
  date = now
): WorkerStatus {
  const { owner, coordinators } = state
  const { allowance } = owner
  const containersRefused = whyNoContainers(state, {})
  const gpusRefused = whyNoGpus(state, {})
  const { unenforced } = state.offered
  const handedOver = [...state.attempts.values()].filter(attempt => attempt.state === 'RUNNING')
  // tasks beyond the allowance were dispatched ahead and have not started
  const running = handedOver.slice(0, allowance.tasks)
  const why = whyNoNewWork(state) ?? allowance.reason
  const day = earningsToday(state, now)
  const tally = new Tally(state)
  const debtors = new Set(tally.parts.map(({ coordinator }) => coordinator))
  const pending = [...debtors].reduce((sum, peer) => sum + tally.outstanding(peer).exposure, 0n)
  return {
    peerId: state.self,
    state: stateOf(state, running.length + commands.length),
    ...(why === undefined ? {} : { reason: why }),
    ...pick(allowance, ['until', 'scheduleChangesAt']),
    allowance: pick(allowance, ['tasks', 'cores', 'memoryMiB', 'gpus', 'inUse']),
    capacity: owner.capacity,
    seen: owner.seen,
    ...pick(state, ['downloads']),
    ...(owner.rules === undefined ? {} : { rules: owner.rules }),
    platforms: state.offered.platforms,
    ...(containersRefused === undefined ? {} : { containersRefused }),
    ...(unenforced === undefined || containersRefused !== undefined ? {} : { containersUnenforced: unenforced }),
    ...(gpusRefused === undefined ? {} : { gpusRefused }),
    machine: state.machine,
    freeFor: freeForMs(state, date),
    running: running
      .map(attempt => ({
        job: attempt.id.jobId,
        chunk: attempt.id.chunk,
        epoch: attempt.id.epoch,
        coordinator: attempt.coordinator,
        runningMs: now - Math.max(attempt.begunAtMs, slotFreeAt(state))
      }))
      .concat(commands),
    jobs: currentJobs(state, now),
    queued:
      [...state.attempts.values()].filter(attempt => attempt.state === 'QUEUED').length +
      handedOver.length -
      running.length,
    coordinators: [...coordinators.values()].map(view => pick(view, COORDINATOR_FIELDS)),
    coordinatorNames: coordinatorNames(state),
    coordinatorDescriptions: coordinatorDescriptions(state),
    ...(state.config.lentTo === undefined ? {} : { lentTo: [...state.config.lentTo.keys()] }),
    today: { earned: formatByc(day.amount), accepted: day.accepted, rejected: day.rejected },
    total: totalOf(state),
    price: {
      strategy: priceRules(state).strategy,
      ...(state.priceError === undefined ? {} : { trouble: state.priceError })
    },
    pending: formatByc(pending)
  }
}

function totalOf({ earnings }: WorkerState): NonNullable<WorkerStatus['total']> {
  const all = [...earnings.values()]
  return {
    earned: formatByc(all.reduce((sum, { amount }) => sum + amount, 0n)),
    accepted: all.reduce((sum, { accepted }) => sum + accepted, 0),
    runMs: all.reduce((sum, { ranMs }) => sum + ranMs, 0)
  }
}

/** The name in an accepted invitation takes precedence over the one that a coordinator advertises. */
function coordinatorNames({ advertisedNames, config }: WorkerState): Readonly<Record<string, string>> {
  const invited = [...(config.lentTo ?? [])].map(([peer, { name }]) => [peer, name] as const)
  return Object.fromEntries([...advertisedNames, ...invited])
}

function coordinatorDescriptions({ config }: WorkerState): Readonly<Record<string, string>> {
  return Object.fromEntries(
    [...(config.lentTo ?? [])].flatMap(([peer, { description }]) =>
      description === undefined ? [] : [[peer, description]]
    )
  )
}

function stateOf({ draining, machine, owner: { allowance } }: WorkerState, running: number): WorkerStatus['state'] {
  if (draining !== undefined) return 'draining'
  if (allowance.suspended) return 'suspended'
  if (!allowance.takesWork || hasFullDisk(machine)) return 'finishing'
  if (allowance.reason !== undefined) return 'reduced'
  return running > 0 ? 'working' : 'ready'
}

/** Totals for one UTC day. */
export interface DayOfWork {
  readonly date: string
  readonly earned: string
  readonly accepted: number
  readonly rejected: number
  /** run time of the accepted results, milliseconds; a stored wallet can lack it */
  readonly runMs?: number
}

/** Days with accepted or rejected results, newest first. */
export function daysOfWork({ days }: WorkerState): readonly DayOfWork[] {
  return [...days]
    .map(([date, { amount, accepted, rejected, ranMs }]) => ({
      date,
      earned: formatByc(amount),
      accepted,
      rejected,
      runMs: ranMs
    }))
    .sort((a, b) => (a.date < b.date ? 1 : -1))
}

/** A worker's account with one coordinator. Amounts are ByteChips as decimal strings. */
export interface CoordinatorAccount {
  readonly coordinator: string
  readonly name?: string
  readonly connected: boolean
  /** the handshake succeeded and the worker accepts its work */
  readonly admitted: boolean
  /** price of the results it accepted */
  readonly earned: string
  /** their number, and their run time in milliseconds; a stored wallet can lack it */
  readonly accepted?: number
  readonly runMs?: number
  /** total of its receipts */
  readonly receipted: string
  /** number of its highest receipt */
  readonly seq: number
  /** price of finished results that are neither paid nor rejected */
  readonly exposure: string
  /** price of leased and unfinished chunks */
  readonly leased: string
  readonly limit: string
  /** price of results revealed but never paid */
  readonly lost: string
  /** decayed counts of its behaviour: in results, or in batches for audit draws */
  readonly reputation: CoordinatorReputation
  /** set if that reputation blocks new work */
  readonly unfair?: Reason
  /** why the worker rejected it */
  readonly rejection?: Reason
  /** two conflicting receipts that it signed */
  readonly proof?: EquivocationProof
}

export function coordinatorAccounts(state: WorkerState, now: number): readonly CoordinatorAccount[] {
  const all = new Set([...state.records.keys(), ...state.coordinators.keys(), ...state.earnings.keys()])
  const tally = new Tally(state)
  const names = coordinatorNames(state)
  return [...all].sort().map(coordinator => {
    const { channel, unpaidLoss: lost, proof, reputation: remembered } = recordOf(state, coordinator)
    const reputation = rounded({ ...decayedReputation(remembered, now), at: remembered.at })
    const unfair = unfairness(remembered, now)
    const { exposure, promised } = tally.outstanding(coordinator)
    const view = state.coordinators.get(coordinator)
    const { amount = 0n, accepted = 0, ranMs = 0 } = state.earnings.get(coordinator) ?? {}
    return {
      coordinator,
      ...(names[coordinator] === undefined ? {} : { name: names[coordinator] }),
      connected: view !== undefined,
      admitted: view?.admitted ?? false,
      earned: formatByc(amount),
      accepted,
      runMs: ranMs,
      receipted: formatByc(channel.cumulative),
      seq: channel.seq,
      exposure: formatByc(exposure),
      leased: formatByc(promised),
      limit: formatByc(creditFor({ state, now, tally }, coordinator).limit),
      lost: formatByc(lost),
      reputation,
      ...(unfair === undefined ? {} : { unfair }),
      ...(view?.rejection === undefined ? {} : { rejection: view.rejection }),
      ...(proof === undefined ? {} : { proof })
    }
  })
}

/** Rounds the continuously decaying counts to one decimal, so that the wallet file is not constantly rewritten. */
function rounded(reputation: CoordinatorReputation): CoordinatorReputation {
  const counts = Object.entries(reputation).map(([name, value]: [string, number]) => [
    name,
    name === 'at' ? value : Math.round(value * 10) / 10
  ])
  return Object.fromEntries(counts) as CoordinatorReputation
}
