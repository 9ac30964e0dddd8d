import { expect, it } from 'vitest'
import { SOAK } from '../../support/full.ts'
import { runCommandSeed } from './run-seed.ts'

it('keeps the invariants of command jobs under faults', () => {
  for (let seed = 1; seed <= (SOAK ? 500 : 40); seed++)
    expect(runCommandSeed(seed).violation, `npm run sim -- --commands --seed ${seed} --trace`).toBeUndefined()
})

it('replays a seed', () => {
  expect(runCommandSeed(7).digest).toBe(runCommandSeed(7).digest)
  expect(runCommandSeed(7).digest).not.toBe(runCommandSeed(8).digest)
})
