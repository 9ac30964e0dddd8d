import { expect, it } from 'vitest'
import '../../src/network/libp2p/decoder-limits.ts'

it.each([
  ['http://é/', true],
  ['http://Ã\u009f/', false]
])('URL.canParse(%j) agrees with new URL on every call', (url, isValid) => {
  const answers = new Set<boolean>()
  for (let i = 0; i < 50_000; i++) answers.add(URL.canParse(url))
  expect([...answers]).toEqual([isValid])
})
