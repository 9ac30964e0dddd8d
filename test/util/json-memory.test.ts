import { expect, it } from 'vitest'
import { memoryOf } from '../../src/util/json-memory.ts'
import { heapBytes } from '../support/memory.ts'

let names = 0
const many = (count: number, textOf: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => textOf(i)).join()
const newName = (): string => `"k${(names++).toString(36)}"`

it.each([
  ['unique keys', () => many(500, () => `{${many(100, () => `${newName()}:0`)}}`)],
  ['objects with many keys', () => many(1000, () => `{${many(171, i => `"a${i}":0`)}}`)],
  ['numeric keys', () => many(10_000, () => '{"1":0,"2":0,"3":0,"4":0,"5":0,"6":0,"140":0}')],
  ['short strings', () => many(200_000, newName)]
])('estimates the memory used by %s', (_, items) => {
  const text = Buffer.from(`[${items()}]`)
  const before = heapBytes()
  const value: unknown = JSON.parse(text.toString())
  expect(heapBytes() - before).toBeLessThan(2 * memoryOf(value))
})

it('counts repeated keys once', () => {
  const files = Array.from({ length: 1000 }, (_, size) => ({ path: `${size}.txt`, size, sha256: 'a'.repeat(64) }))
  expect(memoryOf(files)).toBeLessThan(220 * files.length)
})
