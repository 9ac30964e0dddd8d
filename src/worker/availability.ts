import { stored } from '../kernel/stored.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { PublicNames } from '../model/lab-page.ts'
import { type Reason, reason } from '../model/reasons.ts'
import { countsOf } from '../util/counts.ts'
import { returnLease, removeAttempt } from './attempt-lifecycle.ts'
import { type FinishedAttempt, isFinished, type LeasedTask, localKey } from './attempts.ts'
import { sendOffers } from './bidding.ts'
import { resumeAfterRejection, rejectCoordinator } from './coordinator-session.ts'
import { countLoss } from './billing/credit.ts'
import { isNearlyFull, LOW_DISK_FRACTION } from './eligibility.ts'
import { type Allowance, allowanceOf, type OwnerCommand, unlimited, withCommand } from './owner/allowance.ts'
import {
  appDenied,
  coordinatorDenied,
  drainingReason,
  hasFullDisk,
  memberDenied,
  runShareOf
} from './owner/restrictions.ts'
import type { Machine, OwnerUpdate, WorkerState, WorkerTurn } from './state.ts'

/** The owner's manual override. */
export const OWNER_COMMAND = stored('owner-command').value<OwnerCommand>()

/** Applies new owner rules, a manual command or updated machine usage. */
export function onOwnerUpdate(turn: WorkerTurn, { rules, seen, command, lentTo }: OwnerUpdate): void {
  const { owner } = turn.state
  if (rules !== undefined) owner.rules = rules
  if (seen !== undefined) owner.seen = seen
  if (lentTo !== undefined) {
    turn.state.config = { ...turn.state.config, lentTo }
    // the last offer to a lab that it leaves withdraws the owner's names
    sendOffers(turn)
  }
  freeDisk(turn)
  if (command === null) {
    delete owner.command
    turn.write(OWNER_COMMAND.delete())
    endDrain(turn)
  } else if (command !== undefined) {
    owner.command = command
    turn.write(OWNER_COMMAND.put(command))
  }
  updateAllowance(turn)
  if (rules !== undefined || lentTo !== undefined) applyCoordinatorLists(turn)
}

/** An honest coordinator may still request a result younger than this. */
const MIN_EVICTION_AGE_MS = 600_000

/**
 * Evicts old unsettled results when the disk quota is nearly used, largest host first. Concurrent leases can overshoot
 * the quota, and undecided results would block other work for a day.
 */
function freeDisk(turn: WorkerTurn): void {
  const { attempts, owner } = turn.state
  if (owner.rules === undefined || !isNearlyFull(turn.state)) return
  const quotaBytes = owner.rules.diskGib * 1024 ** 3
  abortLateTransfers(turn, owner.seen.diskBytes >= quotaBytes ? 0 : MIN_EVICTION_AGE_MS)
  const results = [...attempts.values()]
    .filter(isFinished)
    .filter(it => it.charged !== it.coordinator && turn.now - it.finishedAtMs >= MIN_EVICTION_AGE_MS)
  // an input's size is split among the results that pin it
  const sharing = countsOf(results.flatMap(({ input }) => (input.size === 0 ? [] : input.sha256)))
  const bytesOf = ({ outcome, input }: FinishedAttempt): number =>
    (outcome.usage.outputBytes ?? 0) + input.size / (sharing.get(input.sha256) ?? 1)
  const hosts = new Limiter()
  for (const result of results) hosts.add(result.charged, bytesOf(result))
  let kept = results.reduce((sum, result) => sum + bytesOf(result), 0)
  for (const result of results.sort(
    (a, b) => hosts.used(b.charged) - hosts.used(a.charged) || bytesOf(b) - bytesOf(a)
  )) {
    if (kept <= quotaBytes * LOW_DISK_FRACTION) return
    kept -= bytesOf(result)
    countLoss(turn, result)
    removeAttempt(turn, localKey(result.coordinator, result.id), result)
  }
}

/**
 * Returns untrusted leases whose content is late. Several hosts' shares can exceed the quota, and they can stall
 * transfers forever or keep renewing them with new leases. Only the host expecting the fewest bytes continues, since
 * it cannot fill the disk alone.
 * @param afterMs how long that host's tasks may continue
 */
function abortLateTransfers(turn: WorkerTurn, afterMs: number): void {
  const late = [...turn.state.attempts.unfinished.values()]
    .filter(it => it.state === 'RUNNING')
    .filter(it => it.contentWait === 'late' && it.charged !== it.coordinator)
  const expected = new Limiter()
  for (const { charged, input } of late) expected.add(charged, input.size)
  const [smallest] = late.sort((a, b) => expected.used(a.charged) - expected.used(b.charged))
  const why = reason('BUSY', 'the disk quota is exhausted and its content has not arrived')
  for (const attempt of late)
    if (attempt.charged !== smallest?.charged || turn.now - attempt.begunAtMs >= afterMs)
      returnLease(turn, localKey(attempt.coordinator, attempt.id), attempt, why)
}

/**
 * Recomputes the allowance, which also changes with time as schedules and pauses expire. If it changed, notifies
 * coordinators and returns true.
 */
export function updateAllowance(turn: WorkerTurn): boolean {
  const { owner, draining } = turn.state
  const before = owner.allowance
  const allowed =
    owner.rules === undefined
      ? withCommand(unlimited(owner.capacity), owner.command, turn.date)
      : allowanceOf(owner.rules, owner.capacity, owner.seen, owner.command, turn.date, before)
  // suspended tasks would never finish during a drain, so release them
  owner.allowance = allowed.suspended && draining !== undefined ? { ...allowed, release: true } : allowed
  if (owner.allowance.takesWork && !canEnforceRunShare(turn.state)) {
    const why = `${owner.allowance.cores} cores may be used, and fractional cores are supported on Linux only`
    owner.allowance = { ...owner.allowance, takesWork: false, reason: reason('CORES_TOO_FEW', why) }
  }
  if (isSame(before, owner.allowance)) return false
  const { takesWork, suspended, reason: why } = owner.allowance
  // not while suspended: the pause may be short, and the sandbox returns tasks itself after a long one
  if (!takesWork && !suspended) withdrawWaiting(turn, () => why)
  turn.effect({ kind: 'allow', allowance: { ...owner.allowance, runShare: runShareOf(turn.state) } })
  if (!takesWork && why !== undefined) declineUnstarted(turn, why)
  sendOffers(turn)
  if (before.reason?.code !== why?.code)
    turn.info(why?.text ?? 'lends all that its owner allows', { code: why?.code ?? 'OK' })
  return true
}

/** Throttling suspends sandboxes, which could then outlive their node except on Linux. */
function canEnforceRunShare(state: WorkerState): boolean {
  return runShareOf(state) === 1 || state.machine.hardware.platform === 'linux'
}

const COMPARED_FIELDS = [
  'tasks',
  'cores',
  'memoryMiB',
  'gpus',
  'takesWork',
  'suspended',
  'release',
  'until',
  'scheduleChangesAt'
] as const

/** Compares the fields that affect sandboxes and coordinators, ignoring the reason's text. */
function isSame(a: Allowance, b: Allowance): boolean {
  return a.reason?.code === b.reason?.code && COMPARED_FIELDS.every(name => a[name] === b[name])
}

/** Declines the queued leases for which `whyNot` returns a reason. */
function declineQueued(turn: WorkerTurn, whyNot: (task: LeasedTask) => Reason | undefined): void {
  for (const [key, attempt] of turn.state.attempts) {
    const why = attempt.state === 'QUEUED' ? whyNot(attempt) : undefined
    if (why !== undefined) returnLease(turn, key, attempt, why)
  }
}

/** Declines the queued leases, except those that have a checkpoint to continue from. */
function declineUnstarted(turn: WorkerTurn, why: Reason): void {
  declineQueued(turn, ({ checkpoint }) => (checkpoint === undefined ? why : undefined))
}

/** Stops the tasks that can save their progress, instead of waiting for them to finish. */
function stopCheckpointedTasks(turn: WorkerTurn, why: Reason): void {
  for (const [key, { state, checkpoints }] of turn.state.attempts.unfinished)
    if (state === 'RUNNING' && checkpoints !== undefined) turn.effect({ kind: 'stop', key, why })
}

/** Like `declineQueued`, for tasks dispatched ahead to the sandbox: up to 16 per slot, each possibly a day long. */
function withdrawWaiting(turn: WorkerTurn, whyNot: (task: LeasedTask) => Reason | undefined): void {
  for (const [key, attempt] of turn.state.attempts.unfinished) {
    const why = attempt.state === 'RUNNING' ? whyNot(attempt) : undefined
    if (why !== undefined) turn.effect({ kind: 'withdraw', key, why })
  }
}

/**
 * Applies the owner's allow and deny lists. Started work for a denied coordinator is still finished, revealed and
 * paid. Newly allowed ones get a new handshake.
 */
function applyCoordinatorLists(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    const why = coordinatorDenied(turn.state, view.peer)
    if (why !== undefined && view.admitted) rejectCoordinator(turn, view, why)
    else if (why === undefined && view.rejection?.code === 'OWNER_DENIES') resumeAfterRejection(turn, view)
  }
  // also covers disconnected coordinators and newly denied apps
  const whyNot = ({ coordinator, app, member }: LeasedTask): Reason | undefined =>
    coordinatorDenied(turn.state, coordinator) ??
    memberDenied(turn.state, member) ??
    (app === undefined ? undefined : appDenied(turn.state, app))
  declineQueued(turn, whyNot)
  withdrawWaiting(turn, whyNot)
}

/** Smaller changes in free disk space are not reported to coordinators. */
const DISK_STEP_MIB = 64
const DISK_STEP_SHARE = 0.1
/** The same for bandwidth. */
const BANDWIDTH_STEP_SHARE = 0.25

export function onPublicNames(turn: WorkerTurn, { publicName, team }: PublicNames): void {
  const { state } = turn
  if (state.config.publicName === publicName && state.config.team === team) return
  state.config = { ...state.config, publicName, team }
  sendOffers(turn)
}

/** Applies a hardware update and sends new offers, if the change is significant. */
export function onMachine(turn: WorkerTurn, update: Partial<Machine>): void {
  const { state } = turn
  const next = { ...state.machine, ...update }
  if (!differs(state.machine, next)) return
  state.machine = next
  const { owner } = state
  owner.capacity = { ...owner.capacity, cores: next.cores, memoryMiB: next.memoryMiB }
  if (!updateAllowance(turn)) sendOffers(turn)
}

function differs(before: Machine, next: Machine): boolean {
  const [diskBefore, disk] = [before.hardware.diskFreeMiB, next.hardware.diskFreeMiB]
  return (
    hasFullDisk(before) !== hasFullDisk(next) ||
    before.cores !== next.cores ||
    before.memoryMiB !== next.memoryMiB ||
    before.numericClass !== next.numericClass ||
    before.speed !== next.speed ||
    before.tools !== next.tools ||
    Math.abs(next.bandwidth - before.bandwidth) > BANDWIDTH_STEP_SHARE * before.bandwidth ||
    Math.abs(disk - diskBefore) > Math.max(DISK_STEP_MIB, DISK_STEP_SHARE * diskBefore) ||
    JSON.stringify(next.hardware.gpus) !== JSON.stringify(before.hardware.gpus)
  )
}

/** Stops taking new work, for shutdown or at the owner's request. */
export function onDrain(turn: WorkerTurn, stops: boolean): void {
  const { state } = turn
  state.draining = stops ? 'stopping' : (state.draining ?? 'asked')
  for (const peer of state.coordinators.keys()) turn.send(peer, { drain: {} })
  const why = drainingReason(state.draining)
  declineUnstarted(turn, why)
  // a shutdown cancels the other waiting tasks soon anyway
  if (stops) stopCheckpointedTasks(turn, why)
  else withdrawWaiting(turn, () => why)
  updateAllowance(turn)
}

/** Cancels a drain requested by the owner. A shutdown cannot be cancelled. */
function endDrain(turn: WorkerTurn): void {
  if (turn.state.draining !== 'asked') return
  delete turn.state.draining
  sendOffers(turn)
}

/** True while a connected coordinator has yet to collect or decide a result. It asks a leaving worker for all. */
export function owesResults({ attempts, coordinators }: WorkerState): boolean {
  for (const attempt of attempts.values()) {
    if (!isFinished(attempt) || !coordinators.has(attempt.coordinator)) continue
    if (attempt.state !== 'ACCEPTED') return true
  }
  return false
}
