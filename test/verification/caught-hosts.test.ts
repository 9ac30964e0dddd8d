import { expect, it } from 'vitest'
import {
  hostName,
  mostPassesAt,
  newWorkerReputation,
  STRIKE_WINDOW_MS,
  withCatch,
  withPass
} from '../../src/verification/rules/worker-reputation.ts'

const caught = withCatch(newWorkerReputation(hostName('192.0.2.1')), 'one', 0, 'app one')

it('a penalized host earns one pass per twenty results, reset by another penalty', () => {
  let host = caught
  for (let i = 0; i < 410; i++) host = withPass(host, 'one', 1)
  expect(mostPassesAt(host, 'one', 2)).toBe(20)
  expect(mostPassesAt(withCatch(host, 'one', 2, 'app one'), 'one', 2)).toBe(0)
})

it('a penalty extends to other apps only with two accusers, and expires', () => {
  expect(mostPassesAt(withCatch(caught, 'two', 1, 'app one'), 'other', 2)).toBe(Infinity)
  const twice = withCatch(caught, 'two', 1, 'app two')
  expect(mostPassesAt(twice, 'other', 2)).toBe(0)
  expect(mostPassesAt(twice, 'one', 2 * STRIKE_WINDOW_MS)).toBe(Infinity)
})

it("penalties in two apps of one member extend to that member's apps only", () => {
  const once = withCatch(newWorkerReputation(hostName('192.0.2.1')), 'one', 0, 'ana')
  expect(mostPassesAt(withCatch(once, 'one', 1, 'ana'), 'other', 2, 'ana')).toBe(Infinity)
  const twice = withCatch(once, 'two', 1, 'ana')
  expect([mostPassesAt(twice, 'other', 2, 'ana'), mostPassesAt(twice, 'other', 2, 'ben')]).toEqual([0, Infinity])
})
