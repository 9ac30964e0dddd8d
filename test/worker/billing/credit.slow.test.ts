import { describe, expect, it } from 'vitest'
import { Bench, JOB } from '../bench.ts'

describe('coordinator records', () => {
  it('are bounded for coordinators with negligible work', () => {
    const bench = new Bench()
    for (let key = 0; key < 1100; key++) {
      bench.peer = `c${key}`
      bench.meet(0, '', '8.8.8.8')
      bench.lease(0, 1n)
      bench.finish(0)
      const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
      bench.say({ verdict: { attempt, accepted: true, amount: 1n, inSum: true } })
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
    expect(bench.state.records.size).toBeLessThan(1010)
    expect(bench.state.earnings.size).toBeLessThan(1010)
    expect([...bench.stored.keys()].filter(key => key.includes('c0'))).toEqual([])
  })
})
