import { expect, it } from 'vitest'
import { TimeSlicer } from '../../src/util/time-slicing.ts'

/** Counts event loop turns during a loop of `steps` steps. */
async function turnsDuring(steps: number, stepMs: number): Promise<number> {
  let turns = 0
  let isOver = false
  const count = (): void => {
    turns++
    if (!isOver) setImmediate(count)
  }
  setImmediate(count)
  const breaks = new TimeSlicer()
  for (let i = 0; i < steps; i++) {
    for (const start = performance.now(); performance.now() - start < stepMs;);
    await breaks.yieldIfDue()
  }
  isOver = true
  return turns
}

it('yields to the event loop by elapsed time, not on every step', async () => {
  expect(await turnsDuring(5, 6)).toBeGreaterThanOrEqual(4)
  expect(await turnsDuring(10_000, 0)).toBeLessThan(1000)
})
