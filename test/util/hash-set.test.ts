import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import { HashSet } from '../../src/util/hash-set.ts'

const hash = (i: number): string => createHash('sha256').update(String(i)).digest('hex')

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
