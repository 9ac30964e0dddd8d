import { sha256Hex } from '#crypto'
import type { Verdict } from '../../../model/block.ts'
import { hostOf, isReferenceRun, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { isAuthoritative } from '../attempt-policy.ts'

export function verdictKey(values: readonly string[]): string {
  return [...values].sort().join(' ')
}

export function verdictOn(chunk: Chunk, values: readonly string[]): Verdict | undefined {
  return chunk.verdicts?.[verdictKey(values)]
}

/** A chunk's results as the built-in comparator sees them. */
interface ResultGroups {
  /** by value, the value that would be delivered for it */
  readonly heads: ReadonlyMap<string, string>
  /** the next two values to compare, baseline first; the groups are final once there are none */
  readonly unchecked?: readonly string[]
}

/**
 * Groups results for a vote. "Close" is not transitive, so each result is compared with the head of its group, and
 * with the leading one: a trusted result, or else the best supported one of the largest group.
 * @param mergesEqual false if only equal bytes agree, and comparisons merely explain a difference
 */
export function groupResults(job: Job, chunk: Chunk, mergesEqual: boolean): ResultGroups {
  const attempts = revealedAttempts(chunk)
  const trusted = attempts.find(isReferenceRun) ?? attempts.find(isAuthoritative)
  const heads = new Map<string, string>()
  const sizes = new Map<string, number>()
  const largestFirst = (): readonly string[] => [...sizes].sort((a, b) => b[1] - a[1]).map(([head]) => head)
  for (const { value } of attempts.map(({ result }) => result)) {
    let head = heads.get(value)
    for (const candidate of mergesEqual && trusted === undefined ? largestFirst() : []) {
      if (head !== undefined) break
      const verdict = verdictOn(chunk, [candidate, value])
      if (verdict === undefined) return { heads, unchecked: [candidate, value] }
      if (verdict === 'yes') head = candidate
    }
    head ??= value
    heads.set(value, head)
    sizes.set(head, (sizes.get(head) ?? 0) + 1)
  }
  const members = [...heads].flatMap(([value, head]) => (head === largestFirst()[0] ? value : []))
  // Which of them agree exactly matters only once a tolerance was used.
  const pairs = chunk.tolerated === undefined ? [] : members.flatMap((a, i) => members.slice(i + 1).map(b => [a, b]))
  const unchecked = trusted === undefined ? pairs.find(pair => verdictOn(chunk, pair) === undefined) : undefined
  if (unchecked !== undefined) return { heads, unchecked }
  const leader = trusted?.result.value ?? bestSupported(job, chunk, members)
  for (const member of members)
    heads.set(member, chunk.tolerated === undefined && trusted === undefined ? leader : member)
  for (const [value, head] of heads) {
    if (head === leader) continue
    const verdict = verdictOn(chunk, [leader, value])
    if (verdict === undefined) return { heads, unchecked: [leader, value] }
    if (verdict === 'yes' && mergesEqual) heads.set(value, leader)
  }
  return { heads }
}

/** The hosts whose results need no tolerance to equal this one. */
export function exactHosts(chunk: Chunk, value: string): number {
  const runs = revealedAttempts(chunk).filter(({ result }) => isExact(chunk, value, result.value))
  return new Set(runs.map(hostOf)).size
}

function isExact(chunk: Chunk, value: string, other: string): boolean {
  return other === value || distance(chunk, value, other) === 0
}

/**
 * True for a result that only a tolerance makes equal to the accepted value, which more hosts gave exactly. One trusted
 * run counts as such a majority until honest machines have been seen to need that much tolerance.
 */
export function lostToExactMajority(chunk: Chunk, { result }: RevealedAttempt): boolean {
  const { value, tolerated, hasNewTolerance } = chunk
  if (value === undefined || tolerated === undefined || isExact(chunk, value, result.value)) return false
  if (hasNewTolerance === true && revealedAttempts(chunk).some(isAuthoritative)) return true
  return exactHosts(chunk, value) > exactHosts(chunk, result.value)
}

function distance(chunk: Chunk, ...values: readonly string[]): number {
  return verdictOn(chunk, values) === 'yes' ? (chunk.tolerated?.[verdictKey(values)] ?? 0) : 1
}

/**
 * Of equivalent values, the one that most hosts gave exactly, or else the one that is closest to the others. A tie is
 * drawn with the job's secret seed, since a forger can be first.
 */
function bestSupported({ record }: Job, chunk: Chunk, values: readonly string[]): string {
  if (values.length < 2) return values[0] ?? ''
  const isAllExact = chunk.tolerated === undefined
  const scored = values.map(value => ({
    value,
    exact: isAllExact ? 0 : exactHosts(chunk, value),
    sameBytes: new Set(revealedAttempts(chunk).flatMap(run => (run.result.value === value ? hostOf(run) : []))).size,
    apart: isAllExact
      ? 0
      : values.reduce((sum, other) => sum + (other === value ? 0 : distance(chunk, value, other)), 0),
    lot: sha256Hex(record.seed + value)
  }))
  scored.sort((a, b) => b.exact - a.exact || b.sameBytes - a.sameBytes || a.apart - b.apart || (a.lot < b.lot ? -1 : 1))
  return scored[0]?.value ?? ''
}
