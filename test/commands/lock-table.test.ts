import { describe, expect, it } from 'vitest'
import { LockTable } from '../../src/commands/scheduler/locks.ts'

/** Each command holds the lock of its own number, and all but the first wait for the one before them. */
function chain(length: number, pinned: readonly number[]) {
  const granted: number[] = []
  const locks = new LockTable(({ seq }) => void granted.push(seq))
  const acquire = (path: number, seq: number): readonly number[] =>
    locks.acquire(String(path), { seq }, other => pinned.includes(other)).map(loser => loser.seq)
  for (let seq = 1; seq <= length; seq++) expect(acquire(seq, seq)).toEqual([])
  for (let seq = 2; seq <= length; seq++) expect(acquire(seq - 1, seq)).toEqual([])
  granted.length = 0
  return { locks, acquire, granted }
}

describe('a request that closes a cycle of waiting commands', () => {
  it.each([[[]], [[2]], [[1, 2]]])('ends its own run, if the commands %j have connected', pinned => {
    expect(chain(2, pinned).acquire(2, 1)).toEqual([1])
  })

  it('ends the run that has not connected, and gets its lock', () => {
    const { locks, acquire, granted } = chain(2, [1])
    expect([acquire(2, 1), granted]).toEqual([[2], []])
    locks.releaseAll(2)
    expect(granted).toEqual([1])
  })

  it('spares commands that have connected, and those outside the cycle', () => {
    expect(chain(4, [1, 3]).acquire(3, 1)).toEqual([2])
  })
})
