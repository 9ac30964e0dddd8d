import { Buffer } from '#buffer'
import { sha256Parts } from '../model/sha256.ts'
import type { AttemptId } from '../model/task.ts'

/** Results at which a batch closes. */
export const BATCH_SIZE = 64
/** Age at which a batch closes. */
export const BATCH_MS = 30_000
/** Share of audits that trusted workers do. */
export const AUDITED_BY_TRUSTED = 0.2
/** Share of trusted workers' results that get a reference run. */
export const TRUSTED_AUDIT_RATE = 0.01

/**
 * The coordinator's 32-byte audit secret for one attempt (`secret` on the wire). The lease commits to its hash, and it
 * is disclosed once the batch is decided. It reveals nothing about later attempts.
 */
export function auditSecretOf(jobSeed: string, { jobId, chunk, epoch }: AttemptId): Uint8Array<ArrayBuffer> {
  return sha256('lot', `${jobSeed}\0${jobId}\0${chunk}\0${epoch}`)
}

export function lotHash(secret: Uint8Array): Uint8Array<ArrayBuffer> {
  return sha256('lot-hash', secret)
}

/**
 * A result's rank in the draw; the lowest are audited. It depends only on the coordinator's secret and the worker's
 * commitment, each fixed before the other was known, so neither side can bias it.
 */
export function drawnNumber(secret: Uint8Array, commitment: Uint8Array): number {
  return number('draw', secret, commitment)
}

/**
 * How a batch's number of audits follows from the rate. `up` gives at least one. `random` gives ⌊rate × size + u⌋ for
 * a uniform u, so that a batch of one long task is audited no more often than the rate says.
 */
export type Rounding = 'up' | 'random'

export function drawAudits(numbers: readonly number[], rate: number, rounding: Rounding = 'up'): ReadonlySet<number> {
  return lowest(numbers, auditsOf(numbers, rate, rounding))
}

function auditsOf(numbers: readonly number[], rate: number, rounding: Rounding): number {
  const expected = rate * numbers.length
  if (rounding === 'up') return Math.max(1, Math.ceil(expected - 1e-9))
  // like the ranks, u depends on all secrets and commitments
  const u = Buffer.from(sha256('rounding', numbers.join(','))).readUIntBE(0, 6) / DRAW_RANGE
  return Math.floor(expected + u)
}

/** Checks which results were drawn, not how many. */
function misdrawn(numbers: readonly number[], drawn: readonly number[]): string | undefined {
  const due = lowest(numbers, drawn.length)
  const other = drawn.find(place => !due.has(place))
  return other === undefined && new Set(drawn).size === drawn.length
    ? undefined
    : `result ${other ?? drawn[0] ?? 0} was audited and did not draw it`
}

function lowest(numbers: readonly number[], count: number): ReadonlySet<number> {
  const order = numbers.map((drawn, place) => ({ drawn, place })).sort((a, b) => a.drawn - b.drawn || a.place - b.place)
  return new Set(order.slice(0, count).map(({ place }) => place))
}

/** A result in a batch. The commitment is in hex. */
export type BatchResult = readonly [chunk: number, epoch: number, commitment: string]

/** A closed batch. With the seed of its job, its draw can be repeated. */
export interface Draw {
  /** in the order in which they were requested */
  readonly results: readonly BatchResult[]
  /** indexes of the audited results */
  readonly drawn: readonly number[]
  /** verified passes that its worker had for the app then */
  readonly passes: number
  /** default: up */
  readonly rounding?: Rounding
}

/** The coordinator's draw: indexes of the results to audit. */
export function drawBatch(
  jobSeed: string,
  jobId: string,
  results: readonly BatchResult[],
  rate: number,
  rounding: Rounding = 'up'
): ReadonlySet<number> {
  return drawAudits(numbersOf(jobSeed, jobId, results), rate, rounding)
}

/** Recomputes a draw from the job's seed and returns any discrepancy. */
export function redrawProblem(
  jobSeed: string,
  jobId: string,
  { results, drawn, rounding = 'up' }: Draw,
  rate: number
): string | undefined {
  const numbers = numbersOf(jobSeed, jobId, results)
  const due = auditsOf(numbers, rate, rounding)
  if (drawn.length !== due) return `${drawn.length} of ${results.length} results were drawn, ${due} should have been`
  return misdrawn(numbers, drawn)
}

function numbersOf(jobSeed: string, jobId: string, results: readonly BatchResult[]): readonly number[] {
  return results.map(([chunk, epoch, commitment]) =>
    drawnNumber(auditSecretOf(jobSeed, { jobId, chunk, epoch }), Uint8Array.fromHex(commitment))
  )
}

/** True when a trusted worker does the audit of this result. */
export function isTrustedAudit(secret: Uint8Array, commitment: Uint8Array): boolean {
  return number('trusted', secret, commitment) < AUDITED_BY_TRUSTED * DRAW_RANGE
}

/** True when this result is audited although its worker is trusted. */
export function isAuditedThoughTrusted(secret: Uint8Array, commitment: Uint8Array): boolean {
  return number('of-trusted', secret, commitment) < TRUSTED_AUDIT_RATE * DRAW_RANGE
}

/** A result of a batch, as its worker knows it. */
export interface BatchMember {
  readonly commitment: Uint8Array
  /** from its lease */
  readonly lotHash: Uint8Array
}

/**
 * Verifies a draw on the worker and returns any discrepancy. The coordinator may round either way.
 * @param drawn audited indexes that the coordinator claims
 * @param rates allowed range of the audit rate
 */
export function drawProblem(
  members: readonly BatchMember[],
  secrets: readonly Uint8Array[],
  drawn: readonly number[],
  rates: { readonly min: number; readonly max: number }
): string | undefined {
  if (secrets.length !== members.length) return `it discloses ${secrets.length} secrets for ${members.length} results`
  const forged = members.findIndex(
    (member, place) => Buffer.compare(lotHash(secrets[place] as Uint8Array), member.lotHash) !== 0
  )
  if (forged >= 0) return `the secret of result ${forged} does not match its lease`
  const numbers = members.map(({ commitment }, place) => drawnNumber(secrets[place] as Uint8Array, commitment))
  const [min, max] = [auditsOf(numbers, rates.min, 'random'), auditsOf(numbers, rates.max, 'up')]
  if (drawn.length < min || drawn.length > max)
    return `${drawn.length} of ${members.length} results were audited, ${min} to ${max} may be`
  return misdrawn(numbers, drawn)
}

const DRAW_RANGE = 2 ** 48

function number(what: string, secret: Uint8Array, commitment: Uint8Array): number {
  return Buffer.from(sha256(what, secret, commitment)).readUIntBE(0, 6)
}

function sha256(what: string, ...parts: readonly (string | Uint8Array)[]): Uint8Array<ArrayBuffer> {
  return new Uint8Array(sha256Parts(`nightshift/audit/2/${what}\0`, ...parts))
}
