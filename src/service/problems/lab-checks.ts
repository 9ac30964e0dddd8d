// The checks that need a running coordinator's history.
import { broken, type Finding, warning } from '../../model/findings.ts'
import { counted, shortPeer, someOf } from '../../model/labels.ts'
import type { Reason } from '../../model/reasons.ts'
import { DAY_MS, HOUR_MS } from '../../model/units.ts'
import { formatDuration } from '../../util/format.ts'

const CODES = ['JOB_WAITING', 'VOLUNTEERS_IDLE', 'VOLUNTEERS_FEWER', 'WORKER_BANNED', 'CERTIFICATE_ENDS', 'BACKUP_OLD']

export function isOfLab({ code }: Finding): boolean {
  return CODES.includes(code)
}

/** A shorter wait for machines or for work is ordinary. */
const LONG_WAIT_MS = HOUR_MS

export interface StalledJob {
  readonly id: string
  readonly reason: Reason
  readonly waitedMs: number
}

export function checkWaitingJobs(jobs: readonly StalledJob[]): readonly Finding[] {
  const [job, ...others] = jobs.filter(it => it.waitedMs >= LONG_WAIT_MS).sort((a, b) => b.waitedMs - a.waitedMs)
  if (job === undefined) return []
  const more = others.length === 0 ? '' : `, and ${counted(others.length, 'other')} for over an hour`
  const text = `job ${job.id} has waited for ${formatDuration(job.waitedMs)}${more}: ${job.reason.text}`
  return [warning('JOB_WAITING', text, `see "nightshift job describe ${job.id}"`)]
}

export function checkIdleVolunteers(connected: number, idleMs: number): readonly Finding[] {
  if (connected === 0 || idleMs < LONG_WAIT_MS) return []
  const text = `${counted(connected, 'volunteer')} connected, and none has had work for ${formatDuration(idleMs)}`
  return [warning('VOLUNTEERS_IDLE', text, 'submit a job, or see in "nightshift job list" why yours wait')]
}

/** Among fewer volunteers, losing half is chance. */
const MIN_VOLUNTEERS = 10
export const HOURS_OF_HISTORY = 7 * 24 + 2

/**
 * Compares the last full hour with the same hour a day and a week before, so that nights and weekends are no fall.
 * @param peaks the most volunteers that were connected in each hour, the current hour first
 */
export function checkFewerVolunteers(peaks: readonly number[]): readonly Finding[] {
  const present = Math.max(peaks[0] ?? 0, peaks[1] ?? 0)
  const usual = Math.min(peaks[1 + 24] ?? 0, peaks[1 + 7 * 24] ?? Infinity)
  if (usual < MIN_VOLUNTEERS || present >= usual / 2) return []
  const text = `at most ${counted(present, 'volunteer')} connected in the last hour, against ${usual} usually`
  return [warning('VOLUNTEERS_FEWER', text, 'check that the coordinator and its page can be reached from outside')]
}

export function checkNewBans(peers: readonly string[]): readonly Finding[] {
  if (peers.length === 0) return []
  const text = `${counted(peers.length, 'worker')} banned within a day: ${someOf(peers.map(shortPeer))}`
  return [warning('WORKER_BANNED', text, '"nightshift node describe PEER" says why, and "node pardon" lifts a ban')]
}

/** Automatic renewals come when a third of its life is left, or earlier. */
const CERTIFICATE_WARNING_MS = 14 * DAY_MS

interface Validity {
  readonly validFromDate: Date
  readonly validToDate: Date
}

export function checkCertificate(
  { validFromDate, validToDate: endsAt }: Validity,
  now: number,
  remedy: string
): readonly Finding[] {
  const leftMs = endsAt.getTime() - now
  const lifetimeMs = endsAt.getTime() - validFromDate.getTime()
  if (leftMs > Math.min(CERTIFICATE_WARNING_MS, lifetimeMs / 4)) return []
  const text = `the certificate ${leftMs > 0 ? 'expires' : 'has expired'} at ${endsAt.toISOString()}`
  return [(leftMs > 0 ? warning : broken)('CERTIFICATE_ENDS', text, remedy)]
}

/** Leaves a weekly backup a day to be late. */
const MAX_BACKUP_AGE_MS = 8 * DAY_MS

/** @param ageMs of the last backup, or else of the coordinator */
export function checkBackup(ageMs: number): readonly Finding[] {
  if (ageMs < MAX_BACKUP_AGE_MS) return []
  return [warning('BACKUP_OLD', `no backup for ${formatDuration(ageMs)}`, 'schedule "nightshift backup DIR"')]
}
