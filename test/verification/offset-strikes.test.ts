import { expect, it } from 'vitest'
import {
  bansOf,
  isBanned,
  newWorkerReputation,
  STRIKE_WINDOW_MS,
  withPass,
  withStrike,
  type WorkerReputation
} from '../../src/verification/worker-reputation.ts'
import { SeededRandom } from '../simulation/random.ts'

const DAY = 86_400_000

function afterRightResults(count: number, reputation = newWorkerReputation('w'), at = 0): WorkerReputation {
  return Array.from({ length: count }).reduce<WorkerReputation>(before => withPass(before, 'app:1', at), reputation)
}

function strikesUntilBan(reputation: WorkerReputation, accuserOf: (strike: number) => string, at = 0): number {
  let strikes = 0
  for (; bansOf(reputation, at).length === 0; strikes++) reputation = withStrike(reputation, at, accuserOf(strikes))
  return strikes
}

it.each([
  [0, 2],
  [499, 2],
  [500, 3],
  [2000, 6],
  [10_000, 6]
])('bans a worker with %i right results at strike %i', (right, strikes) => {
  const reputation = afterRightResults(right)
  expect(strikesUntilBan(reputation, () => 'app a')).toBe(strikes)
  expect(strikesUntilBan(reputation, strike => `app ${strike}`)).toBe(strikes)
})

it('does not let right results offset strikes twice', () => {
  const struck = withStrike(withStrike(afterRightResults(500), 0, 'app a'), 0, 'app a')
  expect(isBanned(struck, 0, 'app a')).toBe(false)
  expect(strikesUntilBan(struck, () => 'app a', STRIKE_WINDOW_MS + 1)).toBe(2)
})

it('bans none of 20 machines that err once in 10,000 for half a year, even if every error is found', () => {
  const random = new SeededRandom(1)
  const resultsPerDay = 400
  let strikes = 0
  for (let machine = 0; machine < 20; machine++) {
    let reputation = newWorkerReputation('w')
    for (let done = 0; done < 180 * resultsPerDay;) {
      const right = Math.ceil(-Math.log(1 - random.fraction()) * 10_000)
      done += right
      const at = (done / resultsPerDay) * DAY
      reputation = withStrike(afterRightResults(Math.min(right, 2500), reputation, at), at, 'app a')
      strikes++
      expect(bansOf(reputation, at)).toEqual([])
    }
  }
  expect(strikes).toBeGreaterThan(100)
})
