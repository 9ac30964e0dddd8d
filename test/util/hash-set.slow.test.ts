import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import { HashSet } from '../../src/util/hash-set.ts'

const hash = (i: number): string => createHash('sha256').update(String(i)).digest('hex')

it('reports membership correctly in under 50 bytes per hash', () => {
  const before = process.memoryUsage().arrayBuffers
  const set = new HashSet()
  for (let i = 0; i < 100_000; i++) set.add(hash(i))
  for (let i = 0; i < 100_000; i += 10) set.add(hash(i))
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(100_000 * 50)
  for (let i = 0; i < 100_000; i++) expect(set.has(hash(i))).toBe(true)
  for (let i = 100_000; i < 110_000; i++) expect(set.has(hash(i))).toBe(false)
  expect(set.has('0'.repeat(64))).toBe(false)
})
