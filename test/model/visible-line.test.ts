import { expect, it } from 'vitest'
import { visibleLine } from '../../src/model/invitation.ts'
import { nameKey } from '../../src/model/lab-page.ts'

it.each([
  ['Persian', 'می\u200cخواهم'],
  ['Sinhala', 'ශ්\u200dරී ලංකා'],
  ['a family', '👨\u200d👩\u200d👧'],
  ['the flag of Scotland', '🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}']
])('keeps the joiners of %s', (_, text) => {
  expect(visibleLine(text)).toBe(text)
})

it('drops controls, overrides and joiners that join nothing', () => {
  expect(visibleLine('\u200d a\u202e\u0007b\u200c\u200c\n')).toBe('ab\u200c')
  expect(visibleLine('\u200c\u200d')).toBe('')
})

it('takes a name with a joiner for the same name', () => {
  expect(nameKey('Mal\u200dlory')).toBe(nameKey('mallory'))
})
