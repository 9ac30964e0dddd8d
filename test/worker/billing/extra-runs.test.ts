import { describe, expect, it } from 'vitest'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { Bench, JOB } from '../bench.ts'

describe('the extra run beyond the credit limit', () => {
  it('is not granted to each key of a host that defers payment (Sybil attack)', () => {
    const bench = new Bench()
    const keys = ['c1', 'c2', 'c3', 'c4']
    const meet = (key: string): void => {
      bench.peer = key
      bench.meet(0, '', '8.8.8.8')
    }
    for (const key of keys) {
      meet(key)
      bench.lease(0, 1n)
      bench.finish(0)
    }
    const amount = UNITS_PER_BYC - BigInt(keys.length)
    const served = keys.filter(key => {
      meet(key)
      if (bench.lease(1, amount)?.decline !== undefined) return false
      bench.finish(1)
      bench.say({ verdict: { attempt: { jobId: JOB, chunk: 1, epoch: 1 }, accepted: true, amount, inSum: true } })
      return true
    })
    expect(served).toEqual(['c1'])
  })
})
