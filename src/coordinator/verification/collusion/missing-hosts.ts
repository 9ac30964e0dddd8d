import { type Reason, reason } from '../../../model/reasons.ts'
import type { Job } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS, type WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { isAdaptive } from '../policy.ts'
import { presentWorkers } from './credit.ts'
import { COALITION, independentAmong } from './hosts.ts'
import { excludedWorkers } from './excluded-hosts.ts'
import { isOwnOrAllowlisted } from '../trust.ts'
import { poolFact } from '../../scheduling/pool-scans.ts'

// A coalition reconnects first after a coordinator outage, and may alone keep its awards during a slowdown. One second
// of verifying itself can forge a whole job. So while half the hosts are missing, untrusted workers verify nothing
// until the rest have had time to return.

/**
 * Compares a job's host count with its peak. During a round, which any peer can keep open, it only detects the loss of
 * half, since polled workers may never bid.
 * @param silent workers that count as missing despite having had no award
 */
export function countHosts(turn: Turn, job: Job, silent: Iterable<string> = []): void {
  const { state, now } = turn
  const { record } = job
  if (!isAdaptive(job)) return
  const { present, hosts, out } = censusOf(state, job)
  const awaited = [...silent].flatMap(peer => state.workers.get(peer) ?? [])
  const expected = awaited.length === 0 ? hosts : untrustedHostCount(state, [...present, ...awaited])
  if (job.live.round !== undefined && (hostsAreMissing(job) || 2 * expected > (record.mostHosts ?? 0))) return
  // the grace period starts when the first host reconnects
  const since = hosts === 0 ? now : Math.max(job.live.missingSince ?? now, state.responsiveSince)
  const isTimeUp = Math.abs(now - since) >= RECONNECT_GRACE_MS
  const peak = isTimeUp ? hosts : Math.max(expected, record.mostHosts ?? 0)
  if (peak !== (record.mostHosts ?? 0)) {
    record.mostHosts = peak
    turn.saveJob(job)
  }
  if (out > COALITION * hosts && record.leftManyOut !== true) {
    record.leftManyOut = true
    turn.saveJob(job)
  }
  // it would never start if only own workers remain
  const areOwnAlone = hosts === 0 && present.length > 0
  const isTooSoon = !hostsAreMissing(job) && Math.abs(now - (job.missedAt ?? -Infinity)) < PAUSE_COOLDOWN_MS
  // no pause in pools too small for two hosts to collude
  if (hosts <= (isTooSoon ? COALITION : 1 / 2) * peak && COALITION * peak >= 2 && !areOwnAlone) {
    job.live.missingSince = since
    job.missedAt = now
  } else delete job.live.missingSince
  // excluded hosts cannot verify any numeric class
  const counted = (hostsAreMissing(job) ? peak : expected) - out
  const { recentHosts } = job
  if (
    recentHosts === undefined ||
    isTimeUp ||
    counted >= recentHosts.hosts ||
    Math.abs(now - recentHosts.at) >= RECONNECT_GRACE_MS
  )
    job.recentHosts = { hosts: counted, at: now }
}

/**
 * Cooldown after a pause, which half the hosts could otherwise repeat by reconnecting. During it, a pause requires
 * that the remaining hosts might all collude, as after an outage.
 */
const PAUSE_COOLDOWN_MS = 600_000

interface Census {
  /** participating and excluded workers */
  readonly present: readonly WorkerView[]
  /** their untrusted hosts */
  readonly hosts: number
  /** those hosts that have only excluded workers */
  readonly out: number
}

function censusOf(state: CoordinatorState, job: Job): Census {
  return poolFact(state, job, censusOf, () => {
    const taking = presentWorkers(state, job)
    const present = [...taking, ...excludedWorkers(state, job)]
    const hosts = untrustedHostCount(state, present)
    return { present, hosts, out: present.length === taking.length ? 0 : hosts - untrustedHostCount(state, taking) }
  })
}

function untrustedHostCount(state: CoordinatorState, workers: readonly WorkerView[]): number {
  return independentAmong(workers.filter(({ peer }) => !isOwnOrAllowlisted(state, peer)))
}

/** A job started during or soon after an outage expects the host count of its user's last job on that platform. */
export function expectHosts({ state, now }: Turn, { record, needs }: Job): void {
  const isLongHere = ({ peer, connected, connectedAt = now }: WorkerView): boolean =>
    connected &&
    !isOwnOrAllowlisted(state, peer) &&
    now - Math.max(connectedAt, state.responsiveSince) >= RECONNECT_GRACE_MS
  if (state.workers.values().some(isLongHere)) return
  const [last] = [...state.jobs.values()]
    .filter(other => other.needs.platform === needs.platform && other.record.user === record.user)
    .flatMap(other => (other.record.mostHosts === undefined ? [] : other.record))
    .sort((a, b) => b.startedAt - a.startedAt)
  if (last?.mostHosts !== undefined) record.mostHosts = last.mostHosts
}

export function hostsAreMissing({ live: { missingSince } }: Job): boolean {
  return missingSince !== undefined
}

export const HOSTS_MISSING: Reason = reason(
  'TOO_FEW_WORKERS',
  `half of its workers are missing, and the others may collude: ` +
    `they check no results for ${RECONNECT_GRACE_MS / 1000} s`
)
