import { LIMITS } from '../model/limits.ts'
import type { Log } from '../protocol/control.ts'
import { hostOf } from './attempt.ts'
import { type Found, idOf } from './job-state.ts'
import { isNamed } from '../verification/trust.ts'
import type { Turn } from './turn.ts'

// Any worker with a lease can write to a job's log, which is kept as long as the job. So each untrusted host has a
// small initial quota, and earns more with accepted results.

/** Initial quota per host and job. */
const UNEARNED_BYTES = 8 * 1024 * 1024
/** Earned per accepted result: twice a task's maximum output. */
const BYTES_FOR_RESULT = 4 * LIMITS.attemptLogBytes
/** Metadata overhead per line. */
const LINE_BYTES = 150
const CUT = '\n[log cut here: the log quota of this host grows with each accepted result]\n'

/** Logs a task's output if its host has quota left. */
export function keepTaskLog(turn: Turn, found: Found, { stream, text }: Log): void {
  const attempt = idOf(found)
  const { worker } = found.attempt
  if (isNamed(turn.state, worker)) return turn.effect({ kind: 'log', attempt, worker, stream, text })
  if (addRoom(found, 0) <= 0) return
  const left = addRoom(found, -LINE_BYTES - Buffer.byteLength(JSON.stringify(text)))
  turn.effect({ kind: 'log', attempt, worker, stream, text: left > 0 ? text : text + CUT })
}

export function earnLogRoom(found: Found): void {
  addRoom(found, BYTES_FOR_RESULT)
}

/** Adjusts the quota of the attempt's host, and returns the remaining bytes. */
function addRoom({ job, attempt }: Found, bytes: number): number {
  const left = (job.logRoom.get(hostOf(attempt)) ?? UNEARNED_BYTES) + bytes
  job.logRoom.set(hostOf(attempt), left)
  return left
}
