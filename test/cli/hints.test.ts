import { expect, it } from 'vitest'
import { withDataOption } from '../../src/cli/hints.ts'

it.each([
  '  nightshift job get j-abc§',
  'to raise it: nightshift job update j-abc --budget 0.02§',
  '"nightshift job abort j-abc§ && nightshift job run --reuse j-abc --replicas 1§"; workers of one host count as one',
  "nightshift app test 'my app' --chunk j-abc/3§\n    nightshift job retry j-abc --app 'it'\\''s; mine'§",
  'nightshift job wait j-abc --out dir§   resumes waiting',
  'nightshift job get j-abc --partial§ fetches the rest',
  'nightshift job list§ shows all jobs',
  'ask for "nightshift wallet topup 0.5 --user ada§"',
  'nightshift user change ada --monthly-limit 20§',
  'nightshift job get j-abc --data other',
  'nightshift app test hello --input data.bin',
  'until "nightshift node resume"',
  'nightshift receipt verify receipt.json --outputs out'
])('adds --data at each mark in %j', text => {
  expect(withDataOption(text.replaceAll('§', ''), 'a $& b')).toBe(text.split('§').join(" --data 'a $& b'"))
})
