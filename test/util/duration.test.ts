import { expect, it } from 'vitest'
import { parseDuration } from '../../src/util/duration.ts'

it.each([
  ['90s', 90_000],
  ['1.5h', 5_400_000],
  ['1h30m', 5_400_000],
  ['1 h 30 min', 5_400_000],
  [' 1 week ', 604_800_000],
  ['.5D', 43_200_000],
  ['250ms', 250]
])('reads %j', (text, expected) => {
  expect([parseDuration(text), parseDuration(text, 's')]).toEqual([expected, expected])
})

it('takes a bare number only where it has a unit for it', () => {
  expect([parseDuration('90', 's'), parseDuration('1m30', 's'), parseDuration('90')]).toEqual([90_000, 90_000, NaN])
})

it.each(['', 'h', '-1h', '1x', '1h 5xyz', '1,5h', '1.2.3', '1 2', '1h;'])('refuses %j', text => {
  expect(parseDuration(text, 's')).toBeNaN()
})
