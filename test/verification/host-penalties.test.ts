import { expect, it } from 'vitest'
import {
  hostName,
  maxPassesAt,
  newWorkerReputation,
  STRIKE_WINDOW_MS,
  withHostPenalty,
  withPass
} from '../../src/verification/worker-reputation.ts'

const penalizedHost = withHostPenalty(newWorkerReputation(hostName('192.0.2.1')), 'one', 0, 'app one')

it('a penalized host earns one pass per twenty results, reset by another penalty', () => {
  let host = penalizedHost
  for (let i = 0; i < 410; i++) host = withPass(host, 'one', 1)
  expect(maxPassesAt(host, 'one', 2)).toBe(20)
  expect(maxPassesAt(withHostPenalty(host, 'one', 2, 'app one'), 'one', 2)).toBe(0)
})

it('a penalty extends to other apps only with two accusers, and expires', () => {
  expect(maxPassesAt(withHostPenalty(penalizedHost, 'two', 1, 'app one'), 'other', 2)).toBe(Infinity)
  const twice = withHostPenalty(penalizedHost, 'two', 1, 'app two')
  expect(maxPassesAt(twice, 'other', 2)).toBe(0)
  expect(maxPassesAt(twice, 'one', 2 * STRIKE_WINDOW_MS)).toBe(Infinity)
})

it("penalties in two apps of one member extend to that member's apps only", () => {
  const once = withHostPenalty(newWorkerReputation(hostName('192.0.2.1')), 'one', 0, 'ana')
  expect(maxPassesAt(withHostPenalty(once, 'one', 1, 'ana'), 'other', 2, 'ana')).toBe(Infinity)
  const twice = withHostPenalty(once, 'two', 1, 'ana')
  expect([maxPassesAt(twice, 'other', 2, 'ana'), maxPassesAt(twice, 'other', 2, 'ben')]).toEqual([0, Infinity])
})
