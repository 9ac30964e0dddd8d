import { stored } from '../kernel/stored.ts'
import { type Reason, reason } from '../model/reasons.ts'
import { countsOf } from '../util/counts.ts'
import { giveBackLease, removeAttempt } from './attempt-lifecycle.ts'
import { type FinishedAttempt, isFinished, type LeasedTask, localKey } from './attempts.ts'
import { sendOffers } from './bidding.ts'
import { greetAfterRejection, rejectCoordinator } from './coordinator-session.ts'
import { countLoss } from '../billing/worker/credit.ts'
import { isNearlyFull, LAST_PART } from './eligibility.ts'
import { Shares } from './leases.ts'
import { type Allowance, allowanceOf, type OwnerCommand, unlimited } from './owner/allowance.ts'
import { appDenied, coordinatorDenied, drainingReason, runShareOf } from './owner/restrictions.ts'
import type { Machine, OwnerNews, WorkerState, WorkerTurn } from './state.ts'

/** What the owner said by hand. */
export const OWNER_COMMAND = stored('owner-command').value<OwnerCommand>()

/** The owner changed the rules or gave a command, or the use of the machine has changed. */
export function onOwnerNews(turn: WorkerTurn, { rules, seen, command }: OwnerNews): void {
  const { owner } = turn.state
  if (rules !== undefined) owner.rules = rules
  if (seen !== undefined) owner.seen = seen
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
  if (rules !== undefined) applyCoordinatorLists(turn)
}

/** Until then an honest coordinator may be about to ask for a result, milliseconds. */
const OLD_MS = 600_000

/**
 * Leases that came at once can leave more results than there is room for, and those that are never decided on would
 * keep all others out for a day. The host that has most loses them first.
 */
function freeDisk(turn: WorkerTurn): void {
  const { attempts, owner } = turn.state
  if (owner.rules === undefined || !isNearlyFull(turn.state)) return
  const room = owner.rules.diskGib * 1024 ** 3
  giveUpContent(turn, owner.seen.diskBytes >= room ? 0 : OLD_MS)
  const results = [...attempts.values()]
    .filter(isFinished)
    .filter(it => it.charged !== it.coordinator && turn.now - it.finishedAtMs >= OLD_MS)
  // an input stays as long as the results that were made of it
  const sharing = countsOf(results.flatMap(({ input }) => (input.size === 0 ? [] : input.sha256)))
  const bytesOf = ({ outcome, input }: FinishedAttempt): number =>
    (outcome.usage.outputBytes ?? 0) + input.size / (sharing.get(input.sha256) ?? 1)
  const hosts = new Shares()
  for (const result of results) hosts.add(result.charged, bytesOf(result))
  let kept = results.reduce((sum, result) => sum + bytesOf(result), 0)
  for (const result of results.sort((a, b) => hosts.of(b.charged) - hosts.of(a.charged) || bytesOf(b) - bytesOf(a))) {
    if (kept <= room * LAST_PART) return
    kept -= bytesOf(result)
    countLoss(turn, result)
    removeAttempt(turn, localKey(result.coordinator, result.id), result)
  }
}

/**
 * Gives tasks of strangers back whose content is late. The shares of several hosts can add up to more than there is,
 * their last byte may never come, and new leases can take the place of old ones. So only the host that expects least
 * goes on: its inputs and apps alone cannot fill the disk.
 * @param afterMs how long that one may go on
 */
function giveUpContent(turn: WorkerTurn, afterMs: number): void {
  const late = [...turn.state.attempts.unfinished.values()]
    .filter(it => it.state === 'RUNNING')
    .filter(it => it.contentWait === 'late' && it.charged !== it.coordinator)
  const expected = new Shares()
  for (const { charged, input } of late) expected.add(charged, input.size)
  const [least] = late.sort((a, b) => expected.of(a.charged) - expected.of(b.charged))
  const why = reason('BUSY', 'the disk space here is used up, and its content has not come yet')
  for (const attempt of late)
    if (attempt.charged !== least?.charged || turn.now - attempt.begunAtMs >= afterMs)
      giveBackLease(turn, localKey(attempt.coordinator, attempt.id), attempt, why)
}

/**
 * Works out what may run now. The clock alone can change that: hours begin and end, and pauses run out. Returns true
 * when it changed; coordinators were told then.
 */
export function updateAllowance(turn: WorkerTurn): boolean {
  const { owner, draining } = turn.state
  const before = owner.allowance
  const allowed =
    owner.rules === undefined
      ? unlimited(owner.capacity)
      : allowanceOf(owner.rules, owner.capacity, owner.seen, owner.command, turn.now, before)
  // a worker that shuts down would wait in vain for suspended tasks, so it gives them back
  owner.allowance = allowed.suspended && draining !== undefined ? { ...allowed, release: true } : allowed
  if (owner.allowance.takesWork && !canRunSlowly(turn.state)) {
    const why = `${owner.allowance.cores} cores may be used, and an app gets a part of a core on Linux only`
    owner.allowance = { ...owner.allowance, takesWork: false, reason: reason('CORES_TOO_FEW', why) }
  }
  if (isSame(before, owner.allowance)) return false
  const { takesWork, suspended, reason: why } = owner.allowance
  // a pause may be short, and the sandbox itself gives back what waits through a long one
  if (!takesWork && !suspended) withdrawWaiting(turn, () => why)
  turn.effect({ kind: 'allow', allowance: { ...owner.allowance, runShare: runShareOf(turn.state) } })
  if (!takesWork && why !== undefined) giveBackQueued(turn, () => why)
  sendOffers(turn)
  if (before.reason?.code !== why?.code)
    turn.info(why?.text ?? 'lends all that its owner allows', { code: why?.code ?? 'OK' })
  return true
}

/** Where a sandbox that rests could outlive its node, none does. */
function canRunSlowly(state: WorkerState): boolean {
  return runShareOf(state) === 1 || state.machine.hardware.platform === 'linux'
}

const NOTICED = [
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

/** True when sandboxes and coordinators would notice no difference. The words of the reason do not count. */
function isSame(a: Allowance, b: Allowance): boolean {
  return a.reason?.code === b.reason?.code && NOTICED.every(name => a[name] === b[name])
}

/** Declines leases that have not begun, where there is a reason, so that other workers get them. */
function giveBackQueued(turn: WorkerTurn, whyNot: (task: LeasedTask) => Reason | undefined): void {
  for (const [key, attempt] of turn.state.attempts) {
    const why = attempt.state === 'QUEUED' ? whyNot(attempt) : undefined
    if (why !== undefined) giveBackLease(turn, key, attempt, why)
  }
}

/** The same for those that the sandbox has in advance: up to 16 for each slot, and each could take a day. */
function withdrawWaiting(turn: WorkerTurn, whyNot: (task: LeasedTask) => Reason | undefined): void {
  for (const [key, attempt] of turn.state.attempts.unfinished) {
    const why = attempt.state === 'RUNNING' ? whyNot(attempt) : undefined
    if (why !== undefined) turn.effect({ kind: 'withdraw', key, why })
  }
}

/**
 * Rejects the coordinators that the owner no longer wants: the worker finishes what it began for them, reveals it and
 * is paid. Greets those that the owner wants again.
 */
function applyCoordinatorLists(turn: WorkerTurn): void {
  for (const view of turn.state.coordinators.values()) {
    const why = coordinatorDenied(turn.state, view.peer)
    if (why !== undefined && view.admitted) rejectCoordinator(turn, view, why)
    else if (why === undefined && view.rejection?.code === 'OWNER_DENIES') greetAfterRejection(turn, view)
  }
  // also those of a coordinator that is away, and those of an app that is denied now
  const whyNot = ({ coordinator, app }: LeasedTask): Reason | undefined =>
    coordinatorDenied(turn.state, coordinator) ?? (app === undefined ? undefined : appDenied(turn.state, app))
  giveBackQueued(turn, whyNot)
  withdrawWaiting(turn, whyNot)
}

/** Smaller changes of the free disk space are not told to coordinators. */
const DISK_STEP_MIB = 64
const DISK_STEP_SHARE = 0.1
/** Smaller changes of the bandwidth are not told either. */
const BANDWIDTH_STEP_SHARE = 0.25

/** The machine has changed. Coordinators hear of large changes at once, and of small ones with the next offer. */
export function onMachine(turn: WorkerTurn, news: Partial<Machine>): void {
  const { state } = turn
  const next = { ...state.machine, ...news }
  if (!differs(state.machine, next)) return
  state.machine = next
  const { owner } = state
  owner.capacity = { ...owner.capacity, cores: next.cores, memoryMiB: next.memoryMiB }
  if (!updateAllowance(turn)) sendOffers(turn)
}

function differs(before: Machine, next: Machine): boolean {
  const [diskBefore, disk] = [before.hardware.diskFreeMiB, next.hardware.diskFreeMiB]
  return (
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

/** The worker takes no new work from now on: it stops, or its owner wants it to finish what runs. */
export function onDrain(turn: WorkerTurn, stops: boolean): void {
  const { state } = turn
  state.draining = stops ? 'stopping' : (state.draining ?? 'asked')
  for (const peer of state.coordinators.keys()) turn.send(peer, { drain: {} })
  const why = drainingReason(state.draining)
  giveBackQueued(turn, () => why)
  // one that stops ends them soon in any case
  if (!stops) withdrawWaiting(turn, () => why)
  updateAllowance(turn)
}

/** The owner wants it to work again. A process that is about to end cannot. */
function endDrain(turn: WorkerTurn): void {
  if (turn.state.draining !== 'asked') return
  delete turn.state.draining
  sendOffers(turn)
}

/** True while a connected coordinator has yet to acknowledge a commitment, or to decide a result that it has seen. */
export function owesResults({ attempts, coordinators }: WorkerState): boolean {
  for (const attempt of attempts.values()) {
    if (!isFinished(attempt) || !coordinators.has(attempt.coordinator)) continue
    if (attempt.state === 'REVEALED' || (attempt.state === 'COMMITTED' && !attempt.acknowledged)) return true
  }
  return false
}
