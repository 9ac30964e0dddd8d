import { expect, it } from 'vitest'
import '../../src/network/libp2p/library-bounds.ts'

it.each([
  ['http://é/', true],
  ['http://Ã\u009f/', false]
])('a node says of %j at each call what "new URL" would', (url, isValid) => {
  const answers = new Set<boolean>()
  for (let i = 0; i < 50_000; i++) answers.add(URL.canParse(url))
  expect([...answers]).toEqual([isValid])
})
