import { expect, it } from 'vitest'
import { MAX_QUEUED_PER_SLOT } from '../../../src/worker/bidding.ts'
import { Bench } from '../bench.ts'

it('gives each further untrusted host a smaller but nonzero lease quota', () => {
  const bench = new Bench()
  Object.assign(bench.state.config, { slots: 1 })
  const taken = Array.from({ length: 24 }, (_, host) => {
    bench.peer = `stranger-${host}`
    bench.meet(0, '', `host-${host}`)
    let chunk = 0
    while (bench.lease(chunk, 1n)?.decline === undefined) chunk++
    bench.turn({ kind: 'peer-down', peer: bench.peer })
    return chunk
  })
  expect(taken[0]).toBeGreaterThanOrEqual(MAX_QUEUED_PER_SLOT)
  expect(taken.at(-1)).toBeLessThan(MAX_QUEUED_PER_SLOT / 4)
  expect(taken.at(-1)).toBeGreaterThan(MAX_QUEUED_PER_SLOT / 8)
})
