import type { Verdict } from '../../../model/block.ts'
import { isReferenceRun, revealedAttempts } from '../../attempt.ts'
import type { Chunk } from '../../job-state.ts'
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
 * with the leading one: a trusted result, or else the head of the largest group.
 * @param mergesEqual false if only equal bytes agree, and comparisons merely explain a difference
 */
export function groupResults(chunk: Chunk, mergesEqual: boolean): ResultGroups {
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
  const leader = trusted?.result.value ?? largestFirst()[0] ?? ''
  for (const [value, head] of heads) {
    if (head === leader) continue
    const verdict = verdictOn(chunk, [leader, value])
    if (verdict === undefined) return { heads, unchecked: [leader, value] }
    if (verdict === 'yes' && mergesEqual) heads.set(value, leader)
  }
  return { heads }
}
