import { chargedFor, isNew, recordOf } from '../billing/worker/accounts.ts'
import { BUNDLE_LIMITS } from '../data/blocks/block-folder.ts'
import { TokenBucket } from '../limits/rate.ts'
import { fileListProblem } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { AttemptId, TaskSpec } from '../model/task.ts'
import { refFromWire } from '../protocol/codec.ts'
import type { Lease } from '../protocol/control.ts'
import { hex } from '../util/hex.ts'
import { giveBackLease } from './attempt-lifecycle.ts'
import { type Announced, type LeasedTask, localKey, type StartedAttempt } from './attempts.ts'
import { bidProblem, MAX_QUEUED_PER_SLOT } from './bidding.ts'
import { creditProblem, expectedPay, lendsExtraRun } from '../billing/worker/credit.ts'
import { unfairTo } from '../verification/worker/coordinator-fairness.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { cacheUserOf, isNearlyFull, lentDiskMiB, partsOfMachine } from './eligibility.ts'
import { whyNoNewWork } from './owner/restrictions.ts'
import type { WorkerState, WorkerTurn } from './state.ts'

const MIB = 1024 ** 2

/** Takes a lease, which then waits for its turn, or declines it with the reason. */
export function onLease(turn: WorkerTurn, peer: string, lease: Lease): void {
  const { state } = turn
  if (lease.attempt === undefined || lease.spec === undefined || lease.input === undefined) return
  const id: AttemptId = { jobId: lease.attempt.jobId, chunk: lease.attempt.chunk, epoch: lease.attempt.epoch }
  const key = localKey(peer, id)
  const spec = refFromWire(lease.spec)
  const input = refFromWire(lease.input)
  const bid = state.coordinators.get(peer)?.bids.get(id.jobId)
  const member = bid?.announce.member
  const charged = chargedFor(state, peer)
  const owed = creditProblem(turn, { coordinator: peer, charged, member }, expectedPay(state, peer, lease))
  const isExtra = owed !== undefined && bid?.isExtra === true && lendsExtraRun(turn, peer, member)
  const problem =
    leaseProblem(state, peer, key, lease, { spec, input }) ??
    (state.attempts.has(key) ? undefined : newLeaseProblem(turn, peer, lease, input.size, isExtra ? undefined : owed))
  if (problem !== undefined) {
    turn.send(peer, { decline: { attempt: id, reason: problem } })
    return
  }
  if (!state.attempts.has(key)) {
    state.attempts.set(key, {
      coordinator: peer,
      id,
      spec,
      input,
      leasedAtMs: turn.now,
      chunkSeed: hex(lease.chunkSeed),
      lotHash: hex(lease.lotHash),
      price: lease.price,
      ...(lease.mostMs === undefined ? {} : { mostMs: lease.mostMs }),
      ...(member === undefined ? {} : { member }),
      cacheUser: bid && cacheUserOf(state, peer, bid.announce),
      ...(isExtra ? { isExtra } : {}),
      announced: announcedNeeds(state, peer, id.jobId),
      ...(bid === undefined ? {} : { app: bid.announce.appName }),
      charged,
      ...(lease.warm === true ? { warm: true } : {}),
      ...(lease.showAtOnce === true ? { showAtOnce: true } : {}),
      state: 'QUEUED'
    })
  }
  // else the result says it, or the next heartbeat
  if (lease.showAtOnce !== true) turn.sendWithNext(peer, { leaseAck: { attempt: id } })
}

/** A task is much longer than expected from so many times that on, if it took a minute too. */
const [MUCH_LONGER, LONG_MS] = [10, 60_000]
/** Parts need not add up to the last bit. */
const WHOLE_MACHINE = 1 + 1e-6

/**
 * After a task: gives back the leases of its host that wait, where the credit or the disk does not last for them any
 * more, or the task was much longer than expected. They were taken as usual ones, and hundreds could each take a day.
 */
export function giveBackWaiting(turn: WorkerTurn, done: StartedAttempt, ranMs: number): void {
  const { attempts } = turn.state
  const wasLong =
    ranMs > Math.max(LONG_MS, MUCH_LONGER * done.chargedMs) &&
    coordinatorPolicy(turn.state, done.coordinator).enforcesQuotas
  const why =
    creditProblem(turn, done, 0n) ??
    resultsProblem(turn, done) ??
    (wasLong ? reason('BUSY', 'a task before it took much longer than expected') : undefined)
  if (why === undefined) return
  // the sandbox has more than it runs, and runs the oldest that fit the machine together
  let taken: readonly number[] = []
  for (const [key, attempt] of attempts.unfinished) {
    if (attempt.charged !== done.charged || attempt.isExtra === true) continue
    const withIt = partsOfMachine(turn.state, attempt.announced).map((part, i) => part + (taken[i] ?? 0))
    if (attempt.state === 'RUNNING' && attempt.contentWait !== 'late' && Math.max(...withIt) <= WHOLE_MACHINE) {
      taken = withIt
      continue
    }
    giveBackLease(turn, key, attempt, why)
  }
}

/** Why a lease is declined, whether it is new or repeated. Nothing of it has been fetched yet. */
function leaseProblem(
  state: WorkerState,
  peer: string,
  key: string,
  { incarnation }: Lease,
  { spec, input }: { readonly spec: BlobRef; readonly input: BlobRef }
): Reason | undefined {
  const known = recordOf(state, peer).agreedStart?.incarnation ?? 0
  if (incarnation < known)
    return reason('STALE_INCARNATION', `this lease is of incarnation ${incarnation}, ${known} was seen`)
  const stopped = whyNoNewWork(state)
  if (stopped !== undefined) return stopped
  // `ended` forgets, and the end of a cancelled task would pass for that of the new one, which would run on unknown
  if (state.ended.has(key) || state.cancelled.has(key))
    return reason('STALE_EPOCH', 'this attempt has ended here already')
  if (spec.size > LIMITS.specBytes)
    return reason(
      'SPEC_INVALID',
      `its task specification of ${spec.size} bytes is over the limit of ${LIMITS.specBytes}`
    )
  const room = roomFor(state, peer)
  if (input.size > room)
    return reason(
      'DISK_TOO_SMALL',
      `its input of ${input.size} bytes does not fit the ${Math.floor(room / MIB)} MiB of disk offered here`
    )
  return undefined
}

/** Bytes that inputs of a coordinator may take here. Those of strangers may never come, so half is for others. */
function roomFor(state: WorkerState, coordinator: string): number {
  const room = boundsOf(state).diskMiB * MIB
  return chargedFor(state, coordinator) === coordinator ? room : room / 2
}

/**
 * Finished results that are kept for one coordinator, or for all strangers of one host. Its credit is no bound: a
 * million tasks of a millisecond cost less than an hour of one core, and each is in memory for a day.
 */
const MOST_KEPT = LIMITS.keptResults
/** The same for all: there is no telling apart the hosts of those that come through a relay. */
const MOST_KEPT_IN_ALL = 4 * MOST_KEPT
/** Hosts share the room of so many full queues: leases that wait behind a long task stay when their host has left. */
const FULL_QUEUES = 4
/** Keys and members of one host that have work here. They cost it nothing, and each is looked at for every message. */
const MOST_USERS = LIMITS.unpaidUsers
/** The same for a key that has paid: those that never do must not keep it out, where they come through its relay. */
const MOST_USERS_IF_PAID = 3 * MOST_USERS

/**
 * Memory for the lists of files of all kept results: a task can write a hundred thousand files without a byte. All of
 * them can be asked for, decided or recalled in one turn, and each is written to the database.
 */
const LIST_BYTES = 64 * MIB
/** The part of the memory for lists, or of the disk, from which on a coordinator is asked to pay. */
const CROWDED = 1 / 8

type Whose = Pick<LeasedTask, 'coordinator' | 'charged' | 'member'>

/**
 * What hosts have here, as far as it counts for the jobs of one user. A member can leave results undecided at no cost,
 * so the one who has most does not count for the others, as in `creditFor`.
 */
function sharesFor({ tally }: WorkerTurn, whose: Whose, what: 'results' | 'listBytes'): Shares {
  const [apart] = [...tally.partsOf(whose.coordinator)]
    .filter(({ member }) => member !== undefined && member !== whose.member)
    .sort((a, b) => b[what] - a[what])
  const shares = new Shares()
  for (const part of tally.parts) if (part !== apart) shares.add(part.charged, part[what])
  return shares
}

/**
 * False where the list of files of a further result would take the memory that others need, too. The owner's own
 * coordinators decide on each result.
 * @param bytes of the list
 */
export function hasRoomForList(turn: WorkerTurn, whose: Whose, bytes: number, room = LIST_BYTES): boolean {
  return (
    !coordinatorPolicy(turn.state, whose.coordinator).enforcesQuotas ||
    sharesFor(turn, whose, 'listBytes').hasRoom(whose.charged, bytes, room)
  )
}

/** True where the results of a coordinator take so much that its leases may soon be declined until it has paid. */
export function crowds({ state, tally }: WorkerTurn, coordinator: string): boolean {
  const parts = tally.parts.filter(part => part.coordinator === coordinator)
  const share = (most: number, of: (part: (typeof parts)[number]) => number): number =>
    parts.reduce((sum, part) => sum + of(part), 0) / most
  return (
    (coordinatorPolicy(state, coordinator).enforcesQuotas &&
      share(MOST_USERS, part => Number(part.results > 0)) > 1 / 2) ||
    share(LIST_BYTES, part => part.listBytes) > CROWDED ||
    share(boundsOf(state).diskMiB * MIB, part => part.resultBytes) > CROWDED ||
    (parts.length > 0 &&
      state.attempts.keptInputBytes(chargedFor(state, coordinator)) > lentDiskMiB(state) * MIB * CROWDED)
  )
}

/**
 * Why a lease that is not here yet is declined.
 * @param owed why the credit of its coordinator does not last for it
 */
function newLeaseProblem(
  turn: WorkerTurn,
  peer: string,
  lease: Lease,
  inputBytes: number,
  owed: Reason | undefined
): Reason | undefined {
  const { state, now } = turn
  const charged = chargedFor(state, peer)
  const [reserved, waiting] = [new Shares(), new Shares()]
  const member = state.coordinators.get(peer)?.bids.get(lease.attempt?.jobId ?? '')?.announce.member
  const whose = { coordinator: peer, charged, member }
  let [ofJob, others, otherMembers] = [0, 0, 0]
  for (const part of turn.tally.parts) {
    reserved.add(part.charged, part.inputBytes)
    waiting.add(part.charged, part.queued)
    if (part.coordinator === peer) ofJob += part.leases.get(lease.attempt?.jobId ?? '') ?? 0
    if (part.charged !== charged) continue
    if (part.live + part.results === 0 || (part.coordinator === peer && part.member === member)) continue
    others++
    if (part.coordinator === peer) otherMembers++
  }
  const problem = unfairTo(state, peer, now) ?? bidProblem(state, peer, lease, ofJob, now) ?? owed
  if (problem !== undefined) return problem
  const room = boundsOf(state).diskMiB * MIB
  if (inputBytes > 0 && !reserved.hasRoom(charged, inputBytes, room))
    return reason('BUSY', 'the disk has no room for its input beside those of other leases')
  const ownBytes = reserved.of(charged)
  if (ownBytes + inputBytes > roomFor(state, peer))
    return reason('BUSY', `its other leases reserve ${ownBytes} bytes of the disk, and half of it is for others`)
  const results = sharesFor(turn, whose, 'results')
  const kept = results.of(charged)
  if (kept >= MOST_KEPT || !results.hasRoom(charged, 1, MOST_KEPT_IN_ALL))
    return reason('BUSY', `${kept} results wait here until it has decided on them and paid: no more are kept`)
  const mostUsers = isNew(state, peer) ? MOST_USERS : MOST_USERS_IF_PAID
  if ((others >= mostUsers || otherMembers >= MOST_USERS) && coordinatorPolicy(state, peer).enforcesQuotas)
    return reason('BUSY', `${others} other users or coordinators of its host have work here that is not paid yet`)
  // what runs already needs the other half
  if (!hasRoomForList(turn, whose, 0, LIST_BYTES / 2))
    return reason('BUSY', 'the lists of its result files take the memory here until it has decided on them and paid')
  const [queued, mostQueued] = [waiting.of(charged), state.config.slots * MAX_QUEUED_PER_SLOT]
  const isCrowded = charged !== peer && queued > 0 && !waiting.hasRoom(charged, 1, FULL_QUEUES * mostQueued)
  if (queued >= mostQueued || isCrowded) return reason('BUSY', `${queued} leases wait here already`)
  return resultsProblem(turn, whose) ?? countUnrun(turn, peer)
}

/** Of one host. It has two full queues more at once: a job that ends takes all its leases back. */
const UNRUN = LIMITS.unusedLeaseRate

/**
 * Counts a lease as one that never runs, until it has. To ask for its content and to clear up takes the node itself as
 * long as thirty messages, which no share of the machine counts: one host could leave it no time for other tasks.
 * @returns why it is one too many
 */
function countUnrun(turn: WorkerTurn, coordinator: string): Reason | undefined {
  return unrunLeft(turn, coordinator)?.tryTake(turn.now) === false
    ? reason('BUSY', 'too many leases of its host were taken back or declined lately, or failed before they ran')
    : undefined
}

/** How many more leases the host of a coordinator may give that never run; undefined: any number. */
export function unrunLeft({ state, now }: WorkerTurn, coordinator: string): TokenBucket | undefined {
  const charged = chargedFor(state, coordinator)
  if (charged === coordinator) return undefined
  const atOnce = UNRUN.atOnce + 2 * state.config.slots * MAX_QUEUED_PER_SLOT
  const left = state.unrunLeases.get(charged) ?? new TokenBucket(UNRUN.perSecond, atOnce, now)
  state.unrunLeases.set(charged, left)
  return left
}

/** Results that a stranger never decides on would keep the disk full, and all others out, for a day. */
function resultsProblem({ state, tally }: WorkerTurn, { coordinator, charged }: Whose): Reason | undefined {
  if (charged === coordinator) return undefined
  const inputBytes = state.attempts.keptInputBytes(charged)
  const bytes = tally.parts.reduce((sum, part) => sum + (part.charged === charged ? part.resultBytes : 0), inputBytes)
  return bytes > lentDiskMiB(state) * MIB
    ? reason('BUSY', `its results and their inputs take ${bytes} bytes here until it decides; others need room`)
    : undefined
}

/**
 * What coordinators reserve of the disk, or take of the memory. What strangers ask for may never come, or never be
 * used, so none reserves more than an equal share against the others.
 */
export class Shares {
  readonly #reserved = new Map<string, number>()

  add(charged: string, amount: number): void {
    if (amount > 0) this.#reserved.set(charged, this.of(charged) + amount)
  }

  of(charged: string): number {
    return this.#reserved.get(charged) ?? 0
  }

  hasRoom(charged: string, amount: number, room: number): boolean {
    const share = room / new Set([...this.#reserved.keys(), charged]).size
    let taken = this.of(charged)
    for (const [other, reserved] of this.#reserved) if (other !== charged) taken += Math.min(reserved, share)
    return taken + amount <= room
  }
}

/** What this worker bid for. A lease without a bid was declined before. */
function announcedNeeds({ coordinators }: WorkerState, coordinator: string, jobId: string): Announced {
  const needs = coordinators.get(coordinator)?.bids.get(jobId)?.announce.requirements
  const { platform = '', network = 'none', minCores = 0, minMemoryMiB = 0, minDiskMiB = 0 } = needs ?? {}
  const { gpus = [], gpuCount = 0 } = needs ?? {}
  return { platform, network, minCores, minMemoryMiB, minDiskMiB, gpus, gpuCount }
}

/**
 * What a task specification asks for beyond the announcement, in words. That was compared with the machine, the owner's
 * rules, and whose coordinator it is, when this worker bid, and the price is for no more.
 */
export function beyondAnnounced(spec: TaskSpec, announced: Announced): string | undefined {
  const { platform, container, host, limits } = spec
  if (platform !== announced.platform)
    return `the job was announced for the platform ${announced.platform}, and its task is for ${platform}`
  const network = (container ?? host)?.network ?? 'none'
  if (network !== 'none' && network !== announced.network)
    return `the job was announced with the network ${announced.network}, and its task asks for ${network}`
  const gpus = container?.gpus ?? []
  const isNamed = typeof gpus !== 'number'
  if (isNamed && gpus.length > 0 && [...gpus].sort().join() !== [...announced.gpus].sort().join())
    return `the job was announced with other GPUs than ${gpus.join(', ')}`
  const most: readonly (readonly [what: string, asked: number, most: number])[] = [
    ['GPUs', isNamed ? 0 : gpus, announced.gpuCount],
    ['cores', (container ?? host)?.cores ?? 0, announced.minCores],
    ['MiB of memory', limits.memoryMiB, announced.minMemoryMiB]
  ]
  const [what, asked, allowed] = most.find(([, asked, allowed]) => asked > allowed) ?? []
  return what === undefined
    ? undefined
    : `the job was announced with ${allowed} ${what}, and its task asks for ${asked}`
}

/** The most that this worker lends to one task, whatever a coordinator asks for. */
export interface TaskBounds {
  readonly memoryMiB: number
  readonly diskMiB: number
  /** for its results: what all tasks that run may write fits the disk twice, as results stay until they are paid */
  readonly outputBytes: number
  /** of the disk space that its owner gives; default: no */
  readonly isNearlyFull?: boolean
}

export function boundsOf(state: Pick<WorkerState, 'machine' | 'owner' | 'config'>): TaskBounds {
  const diskMiB = lentDiskMiB(state)
  return {
    memoryMiB: state.machine.memoryMiB,
    diskMiB,
    outputBytes: Math.floor((diskMiB * MIB) / (2 * state.config.slots)),
    isNearlyFull: isNearlyFull(state)
  }
}

/** What a task specification asks for beyond these bounds, in words; undefined when it keeps to them. */
export function specExcess({ limits, files }: TaskSpec, bounds: TaskBounds): string | undefined {
  const asked: readonly (readonly [what: string, asked: number, most: number])[] = [
    ['MiB of memory', limits.memoryMiB, bounds.memoryMiB],
    ['bytes of results', limits.outputBytes, LIMITS.resultBytes],
    ['bytes of logs', limits.logBytes, LIMITS.attemptLogBytes]
  ]
  for (const [what, wanted, most] of asked)
    if (wanted > most) return `it asks for ${wanted} ${what}, this worker lends ${most}`
  const problem = fileListProblem(files, {
    outputFiles: BUNDLE_LIMITS.files,
    outputBytes: Math.min(BUNDLE_LIMITS.bytes, bounds.diskMiB * MIB)
  })
  return problem === undefined ? undefined : `its app folder ${problem}`
}
