import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import { HashSet } from '../../src/util/hash-set.ts'
import { SLOW } from '../support/full.ts'

const hash = (i: number): string => createHash('sha256').update(String(i)).digest('hex')

it.runIf(SLOW)('reports membership correctly in under 50 bytes per hash', () => {
  const before = process.memoryUsage().arrayBuffers
  const set = new HashSet()
  for (let i = 0; i < 100_000; i++) set.add(hash(i))
  for (let i = 0; i < 100_000; i += 10) set.add(hash(i))
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(100_000 * 50)
  for (let i = 0; i < 100_000; i++) expect(set.has(hash(i))).toBe(true)
  for (let i = 100_000; i < 110_000; i++) expect(set.has(hash(i))).toBe(false)
  expect(set.has('0'.repeat(64))).toBe(false)
})

it('holds hashes that were crafted to collide', () => {
  // In a single bucket these would take 10^11 probes.
  const crafted = (i: number): string => i.toString(16).padStart(6, '0').padEnd(13, '0').repeat(5).slice(0, 64)
  const [set, hashes] = [new HashSet(), Array.from({ length: 300_000 }, (_, i) => crafted(i))]
  for (const one of hashes) set.add(one)
  expect(hashes.every(one => set.has(one))).toBe(true)
})

it('does not consistently confuse hashes with a crafted common prefix', () => {
  const twin = hash(1).slice(0, 13) + hash(2).slice(13)
  const sets = Array.from({ length: 32 }, () => new HashSet())
  for (const set of sets) set.add(hash(1))
  expect(sets.every(set => set.has(hash(1)))).toBe(true)
  expect(sets.every(set => set.has(twin))).toBe(false)
})
