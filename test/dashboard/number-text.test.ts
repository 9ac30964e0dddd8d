import { expect, it } from 'vitest'
import { decimalText, readNumber } from '../../src/dashboard/number-text.ts'

it.each([
  ['0.001', 0.001],
  ['0,001', 0.001],
  [' 2,5 ', 2.5],
  ['.5', 0.5],
  ['7.', 7],
  ['-3', -3],
  ['1e-6', 0.000001]
])('reads %j', (text, value) => expect(readNumber(text)).toEqual({ value }))

it.each(['1,500', '1.000,5', '1 000', '0x10', '-', '1e999', 'two'])('gives %j no value', text => {
  expect(Object.keys(readNumber(text))).toEqual(['problem'])
})

it('refuses a value outside its rules, and does not clamp it', () => {
  const readings = [readNumber('2', { max: 1 }), readNumber('-1', { min: 0 }), readNumber('1.5', { isInteger: true })]
  for (const reading of readings) expect(Object.keys(reading)).toEqual(['problem'])
  expect(readNumber('')).toEqual({})
})

it('writes an amount without an exponent', () => expect(decimalText(1e-7)).toBe('0.0000001'))
