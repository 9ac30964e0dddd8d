// A forger must not be able to loosen a comparison, so a difference counts only as far as no single untrusted host
// explains it.
import type { DifferenceKind, Sighting } from '../../job-state.ts'

/** They are part of the job's record, which is rewritten often. */
const MAX_KINDS = 24
const MAX_SIGHTINGS = 4

/** One way in which two results differ. */
export type SeenPart = Omit<DifferenceKind, 'sightings' | 'isRepeat'> & Pick<Sighting, 'size' | 'rule'>

export interface ComparedPair {
  /** the untrusted hosts that are alone in having one of the two */
  readonly suspects: readonly string[]
  /** both are runs of the coordinator */
  readonly isRepeat: boolean
}

export function withSightings(
  kinds: readonly DifferenceKind[],
  parts: readonly SeenPart[],
  { suspects, isRepeat }: ComparedPair
): readonly DifferenceKind[] {
  const all = new Map(kinds.map(kind => [`${kind.glob}\0${kind.name}`, kind]))
  for (const { size, rule, ...kind } of parts) {
    const key = `${kind.glob}\0${kind.name}`
    const known = all.get(key)
    const sightings = largestOfEachSuspect([...(known?.sightings ?? []), { suspects, size, ...(rule && { rule }) }])
    all.set(key, { ...known, ...kind, sightings, ...(isRepeat && { isRepeat }) })
  }
  const confirmedFirst = (kind: DifferenceKind): number => Number(confirmedSightings(kind).length === 0)
  return [...all.values()].sort((a, b) => confirmedFirst(a) - confirmedFirst(b)).slice(0, MAX_KINDS)
}

function largestOfEachSuspect(sightings: readonly Sighting[]): readonly Sighting[] {
  const smallestFirst = sightings.toSorted((a, b) => a.size - b.size)
  const largest = new Map(smallestFirst.map(sighting => [sighting.suspects.join(), sighting]))
  return [...largest.values()].sort((a, b) => b.size - a.size).slice(0, MAX_SIGHTINGS)
}

/** Leaves out the largest sightings for as long as one host explains them all. */
export function confirmedSightings({ sightings }: DifferenceKind): readonly Sighting[] {
  const [largest] = sightings
  const first = sightings.findIndex(
    (_, i) =>
      !largest?.suspects.some(host => sightings.slice(0, i + 1).every(({ suspects }) => suspects.includes(host)))
  )
  return first < 0 ? [] : sightings.slice(first)
}
