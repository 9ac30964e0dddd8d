import { describe, expect, it } from 'vitest'
import { SOAK } from '../../support/full.ts'
import { runSeed } from '../world/run-seed.ts'
import { runSeeds } from '../world/run-seeds.ts'

/** `npm run sim` runs thousands. */
const SEEDS = SOAK ? 30 : 10
const PER_TEST = 10

describe('randomized networks under faults and attacks', () => {
  const firsts = Array.from({ length: SEEDS / PER_TEST }, (_, i) => 1 + i * PER_TEST)
  it.each(firsts)(`holds all invariants for ${PER_TEST} seeds from %i`, async first => {
    let ran = 0
    await runSeeds({ first, count: PER_TEST }, ({ seed, violation }) => {
      ran++
      expect(violation, `npm run sim -- --seed ${seed} --trace`).toBeUndefined()
      return true
    })
    expect(ran).toBe(PER_TEST)
  })

  it('strikes no honest worker that crashed or opposed a coalition in a low-confidence job', async () => {
    for (const seed of [137, 436])
      expect([...(await runSeed(seed)).stats.counts.keys()].filter(what => /^strike .* honest$/.test(what))).toEqual([])
  })

  it('pays right warm results that were set aside, and forged ones only within their allowance', async () => {
    for (const seed of [61, 117]) expect((await runSeed(seed)).violation).toBeUndefined()
  })

  it("does not take a forger's cold result for evidence of leftover state", async () => {
    const { violation, stats } = await runSeed(173)
    expect(violation).toBeUndefined()
    expect(stats.counts.has('result paid for proved state')).toBe(false)
  })

  it('replays a seed to the same trace regardless of earlier runs or process', async () => {
    const once = await runSeed(7)
    await runSeed(8)
    const again = await runSeed(7)
    expect(again.digest).toBe(once.digest)
    expect(again.events).toBe(once.events)
    expect((await runSeed(8)).digest).not.toBe(once.digest)
    await runSeeds({ first: 7, count: 1 }, elsewhere => {
      expect(elsewhere.digest).toBe(once.digest)
      return true
    })
  })
})
