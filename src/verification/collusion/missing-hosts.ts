import { type Reason, reason } from '../../model/reasons.ts'
import type { Job } from '../../coordinator/job-state.ts'
import { type CoordinatorState, RETURN_MS, type WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { isAdaptive } from '../policy.ts'
import { workersThere } from './credit.ts'
import { COALITION, independentAmong } from './hosts.ts'
import { leftOut } from './left-out.ts'
import { isNamed } from '../trust.ts'

// After a break of the coordinator those who cheat together are back first, and while it is slow they alone may keep
// their awards. A second of checking each other is enough to make up all results of a job. So while half of the hosts
// of a job are missing, strangers check nothing until the others have had time to come back.

/**
 * Compares the hosts of a job with the most that it had. While a round is open, which any stranger can see to, that
 * only shows when half have gone: those it asks may never bid.
 * @param silent workers that count as missing although they had no award
 */
export function countHosts(turn: Turn, job: Job, silent: Iterable<string> = []): void {
  const { state, now } = turn
  const { record } = job
  if (!isAdaptive(job)) return
  const taking = workersThere(state, job)
  const there = [...taking, ...leftOut(state, job)]
  const hosts = hostsOfStrangers(state, there)
  const expected = hostsOfStrangers(state, [...there, ...[...silent].flatMap(peer => state.workers.get(peer) ?? [])])
  if (job.round !== undefined && (hostsAreMissing(job) || 2 * expected > (record.mostHosts ?? 0))) return
  // their time begins when the first of them gets through
  const since = hosts === 0 ? now : Math.max(job.missingSince ?? now, state.heardSince)
  const isTimeUp = Math.abs(now - since) >= RETURN_MS
  const most = isTimeUp ? hosts : Math.max(expected, record.mostHosts ?? 0)
  if (most !== (record.mostHosts ?? 0)) {
    record.mostHosts = most
    turn.saveJob(job)
  }
  const out = there.length === taking.length ? 0 : hosts - hostsOfStrangers(state, taking)
  if (out > COALITION * hosts && record.leftManyOut !== true) {
    record.leftManyOut = true
    turn.saveJob(job)
  }
  // the time would never begin for machines of the owner that are left alone
  const areOwnAlone = hosts === 0 && there.length > 0
  const isTooSoon = !hostsAreMissing(job) && Math.abs(now - (job.missedAt ?? -Infinity)) < AGAIN_AFTER_MS
  // among few hosts, two are more than may cheat together
  if (hosts <= (isTooSoon ? COALITION : 1 / 2) * most && COALITION * most >= 2 && !areOwnAlone) {
    job.missingSince = since
    job.missedAt = now
  } else delete job.missingSince
  // those that are left out could check no numeric class
  const counted = (hostsAreMissing(job) ? most : expected) - out
  const { lately } = job
  if (lately === undefined || isTimeUp || counted >= lately.hosts || Math.abs(now - lately.at) >= RETURN_MS)
    job.lately = { hosts: counted, at: now }
}

/**
 * Strangers with half of the hosts could come and go without end. So for this long after a wait, the next one begins
 * only where all that are left may cheat together, as after each break.
 */
const AGAIN_AFTER_MS = 600_000

function hostsOfStrangers(state: CoordinatorState, workers: readonly WorkerView[]): number {
  return independentAmong(workers.filter(({ peer }) => !isNamed(state, peer)))
}

/** A job that begins during a break, or soon after it, expects the hosts of its user's last job for that platform. */
export function expectHosts({ state, now }: Turn, { record, needs }: Job): void {
  const isLongHere = ({ peer, connected, connectedAt = now }: WorkerView): boolean =>
    connected && !isNamed(state, peer) && now - Math.max(connectedAt, state.heardSince) >= RETURN_MS
  if ([...state.workers.values()].some(isLongHere)) return
  const [last] = [...state.jobs.values()]
    .filter(other => other.needs.platform === needs.platform && other.record.user === record.user)
    .flatMap(other => (other.record.mostHosts === undefined ? [] : other.record))
    .sort((a, b) => b.startedAt - a.startedAt)
  if (last?.mostHosts !== undefined) record.mostHosts = last.mostHosts
}

export function hostsAreMissing({ missingSince }: Job): boolean {
  return missingSince !== undefined
}

export const HOSTS_MISSING: Reason = reason(
  'TOO_FEW_WORKERS',
  `half of its workers are missing, and the others may cheat together: they check no results for ${RETURN_MS / 1000} s`
)
