import { LIMITS } from '../model/limits.ts'
import type { Log } from '../protocol/control.ts'
import { hostOf } from './attempt.ts'
import { type AttemptContext, idOf } from './job-state.ts'
import { isOwnOrAllowlisted } from './verification/trust.ts'
import type { Turn } from './turn.ts'

// Any worker with a lease can write to a job's log, which is kept as long as the job. So each untrusted host has a
// small initial quota, and earns more with accepted results.

/** Initial quota per host and job. */
const UNEARNED_BYTES = 8 * 1024 * 1024
/** Earned per accepted result: twice a task's maximum output. */
const BYTES_PER_RESULT = 4 * LIMITS.attemptLogBytes
/** Metadata overhead per line. */
const LINE_BYTES = 150
const TRUNCATION_NOTICE = '\n[log cut here: the log quota of this host grows with each accepted result]\n'

/** Logs a task's output if its host has quota left. */
export function keepTaskLog(turn: Turn, found: AttemptContext, { stream, text }: Log): void {
  const attempt = idOf(found)
  const { worker } = found.attempt
  if (isOwnOrAllowlisted(turn.state, worker)) return turn.effect({ kind: 'log', attempt, worker, stream, text })
  if (adjustQuota(found, 0) <= 0) return
  const left = adjustQuota(found, -LINE_BYTES - Buffer.byteLength(JSON.stringify(text)))
  turn.effect({ kind: 'log', attempt, worker, stream, text: left > 0 ? text : text + TRUNCATION_NOTICE })
}

export function earnLogQuota(found: AttemptContext): void {
  adjustQuota(found, BYTES_PER_RESULT)
}

/** Adjusts the quota of the attempt's host, and returns the remaining bytes. */
function adjustQuota({ job, attempt }: AttemptContext, bytes: number): number {
  const left = (job.live.logQuota.get(hostOf(attempt)) ?? UNEARNED_BYTES) + bytes
  job.live.logQuota.set(hostOf(attempt), left)
  return left
}
