import { chargedFor, isNew, recordOf } from './billing/accounts.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { TokenBucket } from '../util/limits/rate.ts'
import { fileListProblem } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import type { AttemptId, TaskSpec } from '../model/task.ts'
import { MIB } from '../model/units.ts'
import { refFromWire } from '../protocol/codec.ts'
import type { Lease } from '../protocol/control.ts'
import { returnLease } from './attempt-lifecycle.ts'
import { type AnnouncedRequirements, type LeasedTask, localKey, type StartedAttempt } from './attempts.ts'
import { bidProblem, MAX_QUEUED_PER_SLOT } from './bidding.ts'
import { creditProblem, expectedPay, lendsExtraRun } from './billing/credit.ts'
import { unfairTo } from './verification/coordinator-fairness.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { cacheUserOf, isNearlyFull, offeredDiskMiB, resourceFractions } from './eligibility.ts'
import { whyNoNewWork } from './owner/restrictions.ts'
import type { WorkerState, WorkerTurn } from './state.ts'
import { acceptedTerms } from './checkpoints.ts'

/** Queues a lease, or declines it with a reason. */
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
    const { hasOwnerAccess } = coordinatorPolicy(state, peer)
    state.attempts.set(key, {
      coordinator: peer,
      id,
      spec,
      input,
      leasedAtMs: turn.now,
      chunkSeed: lease.chunkSeed.toHex(),
      lotHash: lease.lotHash.toHex(),
      price: lease.price,
      ...(lease.mostMs === undefined ? {} : { mostMs: lease.mostMs }),
      ...(member === undefined ? {} : { member }),
      cacheUser: bid && cacheUserOf(state, peer, bid.announce),
      ...(isExtra ? { isExtra } : {}),
      announced: announcedNeeds(state, peer, id.jobId),
      ...(bid === undefined ? {} : { app: bid.announce.appName }),
      charged,
      ...(lease.priority !== undefined && hasOwnerAccess ? { priority: lease.priority } : {}),
      ...(lease.checkpoints === undefined ? {} : { checkpoints: acceptedTerms(state, peer, lease.checkpoints) }),
      ...(lease.hidesPosition === true ? { hidesPosition: true } : {}),
      ...(lease.warm === true ? { warm: true } : {}),
      ...((lease.cpus ?? 0) > 0 ? { cpus: lease.cpus } : {}),
      ...(lease.showAtOnce === true ? { showAtOnce: true } : {}),
      state: 'QUEUED'
    })
  }
  // otherwise the result or the next heartbeat acknowledges it
  if (lease.showAtOnce !== true) turn.sendWithNext(peer, { leaseAck: { attempt: id } })
}

/** A task has overrun if it exceeds both this multiple of its estimate and this duration. */
const [OVERRUN_FACTOR, MIN_OVERRUN_MS] = [10, 60_000]
/** Allows for floating-point error. */
const WHOLE_MACHINE = 1 + 1e-6

/**
 * After a task, returns its host's waiting leases if credit or disk no longer covers them, or if the task overran.
 * They were accepted on the usual estimate, yet hundreds could each take a day.
 */
export function returnWaitingLeases(turn: WorkerTurn, done: StartedAttempt, ranMs: number): void {
  const { attempts } = turn.state
  const hasOverrun =
    ranMs > Math.max(MIN_OVERRUN_MS, OVERRUN_FACTOR * done.chargedMs) &&
    coordinatorPolicy(turn.state, done.coordinator).enforcesQuotas
  const why =
    creditProblem(turn, done, 0n) ??
    resultsProblem(turn, done) ??
    (hasOverrun ? reason('BUSY', 'a task before it took much longer than expected') : undefined)
  if (why === undefined) return
  // spare the tasks that actually run: the oldest dispatched ones that fit the machine together
  let taken: readonly number[] = []
  for (const [key, attempt] of attempts.unfinished) {
    if (attempt.charged !== done.charged || attempt.isExtra === true || attempt.checkpoint !== undefined) continue
    const withIt = resourceFractions(turn.state, attempt.announced).map((part, i) => part + (taken[i] ?? 0))
    if (attempt.state === 'RUNNING' && attempt.contentWait !== 'late' && Math.max(...withIt) <= WHOLE_MACHINE) {
      taken = withIt
      continue
    }
    returnLease(turn, key, attempt, why)
  }
}

/** Checks for both new and repeated leases, before anything is fetched. */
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
  // `ended` is bounded, and a cancelled task's completion would be mistaken for the new one's, leaving that untracked
  if (state.ended.has(key) || state.cancelled.has(key))
    return reason('STALE_EPOCH', 'this attempt has ended here already')
  if (spec.size > LIMITS.specBytes)
    return reason(
      'SPEC_INVALID',
      `its task specification of ${spec.size} bytes is over the limit of ${LIMITS.specBytes}`
    )
  const capacity = inputQuota(state, peer)
  if (input.size > capacity)
    return reason(
      'DISK_TOO_SMALL',
      `its input of ${input.size} bytes does not fit the ${Math.floor(capacity / MIB)} MiB of disk offered here`
    )
  return undefined
}

/** Disk quota for a coordinator's inputs. Untrusted ones get half, since their transfers may never finish. */
function inputQuota(state: WorkerState, coordinator: string): number {
  const capacity = boundsOf(state).diskMiB * MIB
  return chargedFor(state, coordinator) === coordinator ? capacity : capacity / 2
}

/**
 * Unsettled results per coordinator or untrusted host. Credit does not bound them: a million 1 ms tasks cost less than
 * a core-hour, and each stays in memory for a day.
 */
const MAX_UNSETTLED_RESULTS = LIMITS.keptResults
/** Global limit, since the hosts of relayed peers cannot be told apart. */
const MAX_TOTAL_UNSETTLED_RESULTS = 4 * MAX_UNSETTLED_RESULTS
/**
 * All hosts share the capacity of this many full queues, since leases queued behind a long task outlive the
 * connection.
 */
const FULL_QUEUES = 4
/**
 * Keys and members per host with work here. They are free to create (Sybil attack), and each is scanned per message.
 */
const MAX_USERS = LIMITS.unpaidUsers
/** Higher for a key that has paid, so that non-paying keys behind the same relay cannot lock it out. */
const MAX_USERS_IF_PAID = 3 * MAX_USERS

/** Fraction of file list memory or disk above which a coordinator is asked to settle. */
const SETTLE_THRESHOLD = 1 / 8

type Tenant = Pick<LeasedTask, 'coordinator' | 'charged' | 'member'>

/**
 * Usage per host as it counts against one user. A member can leave results undecided for free, so the largest other
 * member is excluded, as in `creditFor`.
 */
function sharesFor({ tally }: WorkerTurn, tenant: Tenant, what: 'results' | 'listBytes'): Limiter {
  const [excluded] = [...tally.partsOf(tenant.coordinator)]
    .filter(({ member }) => member !== undefined && member !== tenant.member)
    .sort((a, b) => b[what] - a[what])
  const shares = new Limiter()
  for (const part of tally.parts) if (part !== excluded) shares.add(part.charged, part[what])
  return shares
}

/**
 * Whether another result's file list fits its host's memory share. The owner's coordinators are exempt, since they
 * decide every result.
 * @param bytes size of the list
 */
export function fileListFits(
  turn: WorkerTurn,
  tenant: Tenant,
  bytes: number,
  capacity = LIMITS.keptFileListBytes
): boolean {
  return (
    !coordinatorPolicy(turn.state, tenant.coordinator).enforcesQuotas ||
    sharesFor(turn, tenant, 'listBytes').fitsFairly(tenant.charged, bytes, capacity)
  )
}

/** Whether a coordinator's unsettled results are nearing a quota at which its leases are declined. */
export function isNearResultQuota({ state, tally }: WorkerTurn, coordinator: string): boolean {
  const parts = tally.parts.filter(part => part.coordinator === coordinator)
  const share = (max: number, of: (part: (typeof parts)[number]) => number): number =>
    parts.reduce((sum, part) => sum + of(part), 0) / max
  return (
    (coordinatorPolicy(state, coordinator).enforcesQuotas &&
      share(MAX_USERS, part => Number(part.results > 0)) > 1 / 2) ||
    share(LIMITS.keptFileListBytes, part => part.listBytes) > SETTLE_THRESHOLD ||
    share(boundsOf(state).diskMiB * MIB, part => part.resultBytes) > SETTLE_THRESHOLD ||
    (parts.length > 0 &&
      state.attempts.keptInputBytes(chargedFor(state, coordinator)) > offeredDiskMiB(state) * MIB * SETTLE_THRESHOLD)
  )
}

/**
 * Admission checks for a new lease.
 * @param owed why the coordinator's credit does not cover it, if so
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
  const [reserved, waiting] = [new Limiter(), new Limiter()]
  const member = state.coordinators.get(peer)?.bids.get(lease.attempt?.jobId ?? '')?.announce.member
  const tenant = { coordinator: peer, charged, member }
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
  const capacity = boundsOf(state).diskMiB * MIB
  if (inputBytes > 0 && !reserved.fitsFairly(charged, inputBytes, capacity))
    return reason('BUSY', 'not enough disk space for its input alongside other leases')
  const ownBytes = reserved.used(charged)
  if (ownBytes + inputBytes > inputQuota(state, peer))
    return reason('BUSY', `its other leases reserve ${ownBytes} bytes of the disk, and half of it is for others`)
  const results = sharesFor(turn, tenant, 'results')
  const kept = results.used(charged)
  if (kept >= MAX_UNSETTLED_RESULTS || !results.fitsFairly(charged, 1, MAX_TOTAL_UNSETTLED_RESULTS))
    return reason('BUSY', `${kept} results are awaiting its verdict and payment: the limit is reached`)
  const maxUsers = isNew(state, peer) ? MAX_USERS : MAX_USERS_IF_PAID
  if ((others >= maxUsers || otherMembers >= MAX_USERS) && coordinatorPolicy(state, peer).enforcesQuotas)
    return reason('BUSY', `${others} other users or coordinators of its host have work here that is not paid yet`)
  // the other half is reserved for running tasks
  // A task can write 100,000 empty files. Every list is persisted, and all can be decided or recalled in one turn.
  if (!fileListFits(turn, tenant, 0, LIMITS.keptFileListBytes / 2))
    return reason('BUSY', 'the file lists of its unsettled results exceed the memory quota')
  const [queued, maxQueued] = [waiting.used(charged), state.config.slots * MAX_QUEUED_PER_SLOT]
  const isCrowded = charged !== peer && queued > 0 && !waiting.fitsFairly(charged, 1, FULL_QUEUES * maxQueued)
  if (queued >= maxQueued || isCrowded) return reason('BUSY', `${queued} leases wait here already`)
  return resultsProblem(turn, tenant) ?? chargeUnusedLease(turn, peer)
}

/**
 * Rate-limits leases that never run; the token is refunded if this one does. Fetching and cleanup cost about thirty
 * messages of node time outside fair sharing, so one host could starve other tasks.
 * @returns the reason if the limit is exceeded
 */
function chargeUnusedLease(turn: WorkerTurn, coordinator: string): Reason | undefined {
  return unusedLeaseBucket(turn, coordinator)?.tryTake(turn.now) === false
    ? reason('BUSY', 'too many leases of its host were recently recalled or declined, or failed before they ran')
    : undefined
}

/** The host's token bucket for leases that never run; undefined if unlimited. */
export function unusedLeaseBucket({ state, now }: WorkerTurn, coordinator: string): TokenBucket | undefined {
  const charged = chargedFor(state, coordinator)
  return charged === coordinator ? undefined : state.unusedLeases.of(charged, now)
}

/** Stops an untrusted peer from filling the disk for a day with results that it never decides. */
function resultsProblem({ state, tally }: WorkerTurn, { coordinator, charged }: Tenant): Reason | undefined {
  if (charged === coordinator) return undefined
  const inputBytes = state.attempts.keptInputBytes(charged)
  const bytes = tally.parts.reduce((sum, part) => sum + (part.charged === charged ? part.resultBytes : 0), inputBytes)
  return bytes > offeredDiskMiB(state) * MIB
    ? reason('BUSY', `its unsettled results and their inputs take ${bytes} bytes, over its disk quota`)
    : undefined
}

/** The requirements that this worker bid on. Leases without a bid have already been declined. */
function announcedNeeds({ coordinators }: WorkerState, coordinator: string, jobId: string): AnnouncedRequirements {
  const needs = coordinators.get(coordinator)?.bids.get(jobId)?.announce.requirements
  const { platform = '', network = 'none', minCores = 0, minMemoryMiB = 0, minDiskMiB = 0 } = needs ?? {}
  const { gpus = [], gpuCount = 0 } = needs ?? {}
  return { platform, network, minCores, minMemoryMiB, minDiskMiB, gpus, gpuCount }
}

/**
 * Describes how a task spec exceeds its announcement, if it does. Eligibility and price were based on the announcement
 * alone.
 */
export function announcementViolation(spec: TaskSpec, announced: AnnouncedRequirements): string | undefined {
  const { platform, container, host, limits } = spec
  if (platform !== announced.platform)
    return `the job was announced for the platform ${announced.platform}, and its task is for ${platform}`
  const network = (container ?? host)?.network ?? 'none'
  if (network !== 'none' && network !== announced.network)
    return `the job was announced with the network ${announced.network}, and its task asks for ${network}`
  const gpus = container?.gpus ?? []
  const isAllowlisted = typeof gpus !== 'number'
  if (isAllowlisted && gpus.length > 0 && [...gpus].sort().join() !== [...announced.gpus].sort().join())
    return `the job was announced with other GPUs than ${gpus.join(', ')}`
  const max: readonly (readonly [what: string, asked: number, max: number])[] = [
    ['GPUs', isAllowlisted ? 0 : gpus, announced.gpuCount],
    ['cores', (container ?? host)?.cores ?? 0, announced.minCores],
    ['MiB of memory', limits.memoryMiB, announced.minMemoryMiB]
  ]
  const [what, asked, allowed] = max.find(([, asked, allowed]) => asked > allowed) ?? []
  return what === undefined
    ? undefined
    : `the job was announced with ${allowed} ${what}, and its task asks for ${asked}`
}

/** Per-task resource limits, regardless of what a coordinator requests. */
export interface TaskBounds {
  readonly memoryMiB: number
  readonly diskMiB: number
  /** running tasks may together fill half the disk, since results stay until paid */
  readonly outputBytes: number
  /** relative to the owner's disk quota; default false */
  readonly isNearlyFull?: boolean
}

export function boundsOf(state: Pick<WorkerState, 'machine' | 'owner' | 'config'>): TaskBounds {
  const diskMiB = offeredDiskMiB(state)
  return {
    memoryMiB: state.machine.memoryMiB,
    diskMiB,
    outputBytes: Math.floor((diskMiB * MIB) / (2 * state.config.slots)),
    isNearlyFull: isNearlyFull(state)
  }
}

/** Describes how a task spec exceeds `bounds`, if it does. */
export function specExcess({ limits, files }: TaskSpec, bounds: TaskBounds): string | undefined {
  const asked: readonly (readonly [what: string, asked: number, max: number])[] = [
    ['MiB of memory', limits.memoryMiB, bounds.memoryMiB],
    ['bytes of results', limits.outputBytes, LIMITS.resultBytes],
    ['bytes of logs', limits.logBytes, LIMITS.attemptLogBytes]
  ]
  for (const [what, wanted, max] of asked)
    if (wanted > max) return `it asks for ${wanted} ${what}, this worker lends ${max}`
  const problem = fileListProblem(files, {
    outputFiles: LIMITS.appFiles,
    outputBytes: Math.min(LIMITS.appBytes, bounds.diskMiB * MIB)
  })
  return problem === undefined ? undefined : `its app directory ${problem}`
}
