import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  behavioursOf,
  type BehaviourCounts,
  coordinatorFaultsOf,
  type PlannedFault,
  plannedFaults
} from '../../src/cluster/chaos/plan.ts'
import { checkSize } from '../../src/cluster/cluster.ts'
import { type ChaosReport, verdictOf } from '../../src/cluster/chaos/report.ts'

const NOBODY: BehaviourCounts = {
  liar: 0,
  'on-off': 0,
  secretive: 0,
  flaky: 0,
  slow: 0,
  partitioned: 0,
  killed: 0,
  frozen: 0
}

function first(count: number, faults: Iterable<PlannedFault>): PlannedFault[] {
  const taken: PlannedFault[] = []
  for (const fault of faults) if (taken.push(fault) === count) break
  return taken
}

describe('a fault plan', () => {
  it('depends only on the seed and the worker', () => {
    const plan = (seed: number, name: string): PlannedFault[] => first(20, plannedFaults(seed, name, 'partitioned'))
    expect(plan(7, 'worker-1')).toEqual(plan(7, 'worker-1'))
    expect(plan(7, 'worker-1')).not.toEqual(plan(8, 'worker-1'))
    expect(plan(7, 'worker-1')).not.toEqual(plan(7, 'worker-2'))
    expect(
      new Set(first(60, plannedFaults(7, 'worker-1', 'partitioned')).map(({ directions }) => directions.join()))
    ).toEqual(new Set(['forth,back', 'forth', 'back']))
  })

  it('schedules early, repeated, bounded faults for the selected workers only', async () => {
    expect(first(1, plannedFaults(1, 'worker-1', 'liar'))).toEqual([])
    expect(first(10, coordinatorFaultsOf(1, 3))).toHaveLength(3)
    await fc.assert(
      fc.property(
        fc.nat(),
        fc.constantFrom('partitioned' as const, 'killed' as const, 'frozen' as const),
        (seed, behaviour) => {
          const [soon, ...later] = first(30, plannedFaults(seed, 'worker-1', behaviour))
          expect(soon?.waitMs).toBeLessThanOrEqual(3000)
          expect(later).toHaveLength(29)
          for (const { waitMs, lastsMs } of later) {
            expect(waitMs).toBeGreaterThanOrEqual(3000)
            expect(lastsMs).toBeLessThanOrEqual(15_000)
          }
        }
      )
    )
  })

  it('gives every worker one behaviour, the honest ones first', () => {
    expect(behavioursOf({ workers: 5, cast: { ...NOBODY, liar: 1, frozen: 2 } })).toEqual([
      'honest',
      'honest',
      'liar',
      'frozen',
      'frozen'
    ])
  })

  it('rejects an empty or oversized cluster, and more faults than workers', () => {
    for (const [workers, special] of [
      [3, 4],
      [0, 0],
      [101, 0]
    ] as const)
      expect(() => checkSize(workers, special)).toThrow(`a cluster of ${workers} workers, ${special} of them`)
    expect(() => checkSize(3, 3)).not.toThrow()
  })
})

describe('the verdict on a run', () => {
  const job = { state: 'COMPLETED', chunks: { total: 4, done: 4, failed: 0, active: 0 } }
  const whole = {
    seed: 1,
    job,
    workers: [],
    coordinator: { kills: 0, deaths: 0 },
    time: { ms: 1 },
    faults: [],
    comparison: { compared: 4, wrong: [], erratic: [], sameOutput: true },
    ledger: { entries: 1, issued: '1', problems: [] }
  } as unknown as ChaosReport
  const row = { name: 'worker-1', suffered: { deaths: 1 } }

  it.each([
    ['right', {}, undefined],
    [
      'wrong',
      { comparison: { ...whole.comparison, wrong: [2] }, ledger: { ...whole.ledger, problems: ['a hold is left'] } },
      '1 wrong results were accepted: of chunks 2'
    ],
    [
      'wrong',
      { comparison: { ...whole.comparison, sameOutput: false } },
      'the assembled output is not that of the reference run'
    ],
    [
      'job-failed',
      { job: { ...job, state: 'FAILED', error: { code: 'NS_E_CHUNK_FAILED', message: 'no cheese' } } },
      'the job failed: NS_E_CHUNK_FAILED: no cheese'
    ],
    [
      'error',
      { job: { ...job, state: 'STALLED', reason: { text: 'nobody is there' } } },
      'the job did not end: stalled, 4 of 4 chunks; nobody is there'
    ],
    ['error', { ledger: { ...whole.ledger, problems: ['a hold is left'] } }, 'a hold is left'],
    [
      'error',
      { comparison: { ...whole.comparison, erratic: [1] } },
      'the app gives other results each time (chunks 1)'
    ],
    ['error', { comparison: { ...whole.comparison, compared: 0 } }, 'no result could be compared'],
    ['error', { workers: [{ ...row, behaviour: 'honest' }] }, 'worker-1 died 1 times without being killed'],
    ['right', { workers: [{ ...row, behaviour: 'flaky' }] }, undefined]
  ])('is %s', (end, change, why) => {
    const verdict = verdictOf({ ...whole, ...change } as unknown as ChaosReport)
    expect(verdict.end).toBe(end)
    if (why === undefined) expect(verdict.reasons).toEqual([])
    else expect(verdict.reasons[0]).toContain(why)
  })
})
