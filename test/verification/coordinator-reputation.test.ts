import { describe, expect, it } from 'vitest'
import {
  type CoordinatorReputation,
  type ConductCounts,
  decayedReputation,
  faultsOf,
  MIN_FAULTS,
  newCoordinatorReputation,
  UNFAIR_SHARE,
  unfairness,
  withConduct
} from '../../src/verification/coordinator-reputation.ts'

const WEEK = 7 * 24 * 3600 * 1000

function after(deeds: Partial<Record<keyof ConductCounts, number>>, now = 0): CoordinatorReputation {
  return Object.entries(deeds).reduce(
    (reputation, [deed, count]) => withConduct(reputation, deed as keyof ConductCounts, now, count),
    newCoordinatorReputation()
  )
}

describe('coordinator reputation', () => {
  it('turns unfair only above both a fault count and a fault ratio', () => {
    expect(unfairness(after({ unexplained: MIN_FAULTS - 0.1 }), 0)).toBeUndefined()
    expect(unfairness(after({ unexplained: MIN_FAULTS }), 0)).toMatchObject({
      code: 'COORDINATOR_UNFAIR',
      text: expect.stringContaining('refused without evidence 3') as string
    })
    const paid = MIN_FAULTS / UNFAIR_SHARE - MIN_FAULTS
    expect(unfairness(after({ unexplained: MIN_FAULTS, paid }), 0)).toBeUndefined()
    expect(unfairness(after({ unexplained: MIN_FAULTS, paid: paid - 1 }), 0)?.code).toBe('COORDINATOR_UNFAIR')
  })

  it('gains nothing from accepted but unpaid results', () => {
    expect(unfairness(after({ accepted: 100 }), 0)).toBeUndefined()
    expect(unfairness(after({ accepted: 100, unpaid: 100 }), 0)?.code).toBe('COORDINATOR_UNFAIR')
  })

  it('ignores rejections with evidence, since an app may be nondeterministic', () => {
    expect(faultsOf(after({ contested: 100 }))).toBe(0)
  })

  it('accumulates half-weight faults for unverifiable rejections', () => {
    const halves = (count: number) =>
      Array.from({ length: count }).reduce<CoordinatorReputation>(
        reputation => withConduct(reputation, 'unexplained', 0, 0.5),
        newCoordinatorReputation()
      )
    expect(unfairness(halves(2 * MIN_FAULTS - 1), 0)).toBeUndefined()
    expect(unfairness(halves(2 * MIN_FAULTS), 0)?.code).toBe('COORDINATOR_UNFAIR')
  })

  it('turns unfair after one forged draw, regardless of payments', () => {
    expect(unfairness(after({ forged: 1, paid: 10_000 }), 0)?.text).toMatch(/did not draw it/)
  })

  it('decays over time', () => {
    const bad = after({ unexplained: 4, forged: 1 })
    expect(decayedReputation(bad, WEEK)).toMatchObject({ unexplained: 2, forged: 0.5 })
    expect(unfairness(bad, WEEK - 1)).toBeDefined()
    expect(unfairness(bad, WEEK + 1)).toBeUndefined()
    expect(decayedReputation(bad, -WEEK).unexplained, 'a clock that goes back changes nothing').toBe(4)
  })
})
