import { LIMITS } from './limits.ts'

/** Rules of a worker's owner that keep it from working, or slow it. */
export const OWNER_CODES = [
  'OWNER_PAUSED',
  'FINISHING',
  'OUTSIDE_HOURS',
  'ON_BATTERY',
  'SLOWED',
  'MACHINE_IN_USE',
  'OTHER_LOAD',
  'TRAFFIC_QUOTA',
  'DISK_QUOTA',
  'OWNER_DENIES'
] as const

/**
 * Stable codes of why something waits, was rejected, or ended. docs/codes.md explains each.
 */
export const REASON_CODES = [
  // a worker does not fit a job
  'PLATFORM_MISSING',
  'CORES_TOO_FEW',
  'MEMORY_TOO_SMALL',
  'DISK_TOO_SMALL',
  'GPU_MISSING',
  'ISOLATION_TOO_WEAK',
  'NETWORK_REFUSED',
  'OFFER_EXPIRED',
  'FREE_TIME_TOO_SHORT',
  'NOT_TRUSTED',
  'NOT_ESTABLISHED',
  'DISMISSED',
  'NOT_INVITED',
  'DISTRUSTED',
  'BANNED',
  'RESULTS_DIFFER',
  'APP_FAILS_HERE',
  'CIRCUIT_OPEN',
  'LEASES_EXPIRED',
  'ARCH_MISMATCH',
  'NUMERIC_CLASS_DIFFERS',
  'RUNTIME_MISSING',
  'BROWSER_LIMIT',
  'IMAGE_REFUSED',
  'PROGRAM_MISSING',
  'NOT_OWN_MACHINE',
  // a bid or an auction was lost
  'PRICE_TOO_HIGH',
  'PRICE_REFUSED',
  'PRICE_SCRIPT_FAILED',
  'OUTSCORED',
  'NOT_NEEDED',
  'BID_LATE',
  'BUSY',
  'DRAINING',
  'NO_ANSWER',
  'NOT_AS_BID',
  // a job waits
  'NO_WORKERS',
  'NO_MATCHING_WORKER',
  'TOO_FEW_WORKERS',
  'BUDGET_EXHAUSTED',
  'PURSE_EMPTY',
  'MONTHLY_LIMIT',
  'PLATFORM_NOT_OFFERED',
  'JOB_PAUSED',
  'PREDECESSOR_PENDING',
  'PREDECESSOR_FAILED',
  // a lease was declined or an attempt ended without a result
  'INPUT_UNAVAILABLE',
  'SPEC_INVALID',
  'STALE_INCARNATION',
  'STALE_EPOCH',
  'LEASE_EXPIRED',
  'WORKER_GONE',
  'SUPERSEDED',
  'CHUNK_FAILED',
  'JOB_ENDED',
  'LEASE_LOST',
  'TAKES_MACHINES_DOWN',
  'CHECKPOINT_NOT_SAVED',
  'CHECKPOINT_UNUSABLE',
  'CANCELLED',
  // a worker rejects a coordinator, or a coordinator does not trust its own ledger
  'TWO_COORDINATORS',
  'CLAIM_INVALID',
  'COORDINATOR_BEHIND',
  'COORDINATOR_FULL',
  'STORAGE_UNAVAILABLE',
  'NOT_AGREED',
  'CREDIT_LIMIT',
  'COORDINATOR_UNFAIR',
  'EQUIVOCATION',
  // its owner keeps a worker from working
  ...OWNER_CODES,
  // the task failed
  'EXIT_NONZERO',
  'TIMEOUT',
  'MEMORY_EXCEEDED',
  'OUTPUT_EXCEEDED',
  'OUTPUT_INVALID',
  'ENTRYPOINT_INVALID',
  'SANDBOX_CRASHED',
  'SANDBOX_UNAVAILABLE',
  'RESULT_UNAVAILABLE',
  'IMAGE_UNAVAILABLE',
  'ENGINE_GONE',
  'DISK_FULL',
  // verification decided
  'RESULT_CHECKER_FAILED',
  'RESULT_CHECKER_REJECTED',
  'WRONG_RESULT',
  'BAD_REVEAL',
  'NO_AGREEMENT',
  'NOT_DETERMINISTIC',
  'REVOKED'
] as const

export type ReasonCode = (typeof REASON_CODES)[number]

export interface Reason {
  readonly code: ReasonCode
  /** human-readable, with the compared values */
  readonly text: string
  /** the command line in `text` that lets a stalled job go on; never set by a peer */
  readonly command?: string
}

/** A message, and the command line in it that acts on it. */
export type Advice = Omit<Reason, 'code'>

export function reason(code: ReasonCode, text: string, command?: string): Reason {
  return { code, text: shortened(text), ...(command !== undefined && { command }) }
}

const GAP = ' … '

/** Elides the middle of a long text. It may quote megabytes of external output, which peers would reject. */
export function shortened(text: string, maxChars: number = LIMITS.reasonChars): string {
  if (text.length <= maxChars) return text
  const half = Math.floor((maxChars - GAP.length) / 2)
  // copy, because a sliced string retains its parent
  return structuredClone(text.slice(0, half) + GAP + text.slice(-half))
}
