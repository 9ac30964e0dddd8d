import { LIMITS } from '../model/limits.ts'
import type { Log } from '../protocol/control.ts'
import { hostOf } from './attempt.ts'
import { type Found, idOf } from './job-state.ts'
import { isNamed } from '../verification/trust.ts'
import type { Turn } from './turn.ts'

// A log stays as long as its job is kept, and any stranger with a lease can write to it. So room there is earned by
// results, and the keys of a host share the little that is not.

/** Bytes of a job's log that a host has without having earned them. */
const UNEARNED_BYTES = 8 * 1024 * 1024
/** What an accepted result earns: twice what a task may print. */
const BYTES_FOR_RESULT = 4 * LIMITS.attemptLogBytes
/** What is kept beside each text. */
const LINE_BYTES = 150
const CUT = '\n[log cut here: more of this host is kept when it has further results]\n'

/** Keeps what a task printed, as far as its host has room. */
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

/** Returns the room that the host of an attempt has then, bytes. */
function addRoom({ job, attempt }: Found, bytes: number): number {
  const left = (job.logRoom.get(hostOf(attempt)) ?? UNEARNED_BYTES) + bytes
  job.logRoom.set(hostOf(attempt), left)
  return left
}
