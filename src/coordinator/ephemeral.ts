import { NightshiftError } from '../model/errors.ts'
import { wasCutOff } from '../model/free-time.ts'
import { LIMITS } from '../model/limits.ts'
import { reason } from '../model/reasons.ts'
import { type AttemptId, attemptKey, parseAttempt } from '../model/task.ts'
import { dropCheckpointsOf } from './checkpoints.ts'
import { findAttempt } from './scheduling/attempts.ts'
import { dismiss, recallLeases, recallOnTrustLoss } from './scheduling/live-leases.ts'
import type { CoordinatorState, WorkerView } from './state.ts'
import { EPHEMERAL_WORKERS, MACHINES, REPUTATIONS } from './tables.ts'
import type { Turn } from './turn.ts'
import { onWorkerDown, setOwnMachine } from './workers.ts'

// An ephemeral worker is an own worker whose identity ends with its process, so its records are deleted when it leaves.

const EXPIRY_SCAN_MS = 5000

/** @throws NS_E_JOIN at the limit */
export function addEphemeralWorker(turn: Turn, peer: string, name: string, token: string | undefined): void {
  const { ephemeral, ownMachines } = turn.state
  if (ephemeral.has(peer) || ownMachines.has(peer)) return
  if (ephemeral.size >= LIMITS.ephemeralWorkers)
    throw new NightshiftError('NS_E_JOIN', `the limit of ${LIMITS.ephemeralWorkers} ephemeral workers is reached`, {
      remedy: 'start fewer workers with more cores each'
    })
  const record = token === undefined ? {} : { token }
  ephemeral.set(peer, record)
  turn.write(EPHEMERAL_WORKERS.put(peer, record))
  setOwnMachine(turn, peer, true, name)
}

export function workersOfToken({ ephemeral }: CoordinatorState, id: string): string[] {
  return [...ephemeral].flatMap(([peer, { token }]) => (token === id ? peer : []))
}

/** They stay listed as dismissed until they leave, so that an open coordinator does not hire them as third parties. */
export function revokeEphemeralWorkers(turn: Turn, token: string): void {
  const peers = workersOfToken(turn.state, token)
  withdrawTrust(turn, peers)
  dropCheckpointsOf(turn, peers)
  for (const peer of peers) dismiss(turn, { peer, isDismissed: true })
}

/** An ephemeral worker that disconnects after a drain has exited, so its leases need not wait for their expiry. */
export function onPeerDisconnected(turn: Turn, peer: string): void {
  const worker = turn.state.workers.get(peer)
  if (worker?.draining !== true || !turn.state.ephemeral.has(peer)) return onWorkerDown(turn, peer)
  if (wasCutOff(worker.offer?.freeUntil, turn.now))
    for (const key of worker.inFlight) recordCutOff(turn, worker, parseAttempt(key))
  recallLeases(turn, peer, reason('DRAINING', 'the worker has shut down'))
  onWorkerDown(turn, peer)
  forget(turn, [peer])
}

/** Removes workers that were killed. One that was merely unreachable joins again. */
export function expireEphemeralWorkers(turn: Turn, tickGapMs: number): void {
  const { state, now } = turn
  if (now % EXPIRY_SCAN_MS >= tickGapMs) return
  const isExpired = (peer: string): boolean =>
    !state.workers.has(peer) &&
    now - Math.max(state.machines.get(peer)?.seenAt ?? 0, state.responsiveSince) > LIMITS.ephemeralAbsenceMs
  forget(turn, [...state.ephemeral.keys()].filter(isExpired))
}

/** Call before a worker's decline is handled: it returns a task with checkpoints itself at the end of its lifetime. */
export function noteReturnedLease(turn: Turn, worker: WorkerView, id: AttemptId | undefined): void {
  const isAtEnd = turn.state.ephemeral.has(worker.peer) && wasCutOff(worker.offer?.freeUntil, turn.now)
  if (isAtEnd && id !== undefined) recordCutOff(turn, worker, id)
}

/** Remembers how long a chunk ran without finishing or saving a checkpoint. */
function recordCutOff({ state, now }: Turn, { peer, inFlight }: WorkerView, id: AttemptId): void {
  const found = findAttempt(state, peer, id)
  if (found === undefined || found.attempt.savedMs !== undefined) return
  const cutOffMs = (found.job.cutOffMs ??= new Map<number, number>())
  cutOffMs.set(id.chunk, Math.max(cutOffMs.get(id.chunk) ?? 0, now - (inFlight.begunAt(attemptKey(id)) ?? now)))
}

function withdrawTrust(turn: Turn, peers: readonly string[]): void {
  const own = new Set(peers.filter(peer => turn.state.ownMachines.has(peer)))
  if (own.size > 0) recallOnTrustLoss(turn, ({ worker }) => own.has(worker))
  for (const peer of own) setOwnMachine(turn, peer, false)
}

function forget(turn: Turn, peers: readonly string[]): void {
  const { ephemeral, machines, reputations, dismissed } = turn.state
  withdrawTrust(turn, peers)
  for (const peer of peers) {
    if (dismissed.has(peer)) dismiss(turn, { peer, isDismissed: false })
    for (const records of [ephemeral, machines, reputations]) records.delete(peer)
    turn.write(EPHEMERAL_WORKERS.delete(peer), MACHINES.delete(peer), REPUTATIONS.delete(peer))
  }
}
