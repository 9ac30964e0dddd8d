import { describe, expect, it } from 'vitest'
import { Collection, withBigints } from '../../src/kernel/collection.ts'
import type { Write } from '../../src/model/services.ts'

class MemoryStore {
  readonly #values = new Map<string, string>()

  write(...writes: readonly Write[]): void {
    for (const { key, value } of writes) {
      if (value === undefined) this.#values.delete(key)
      else this.#values.set(key, value)
    }
  }

  async get(key: string): Promise<string | undefined> {
    return await Promise.resolve(this.#values.get(key))
  }

  async *range({ gte, lt }: { readonly gte: string; readonly lt: string }) {
    await Promise.resolve()
    for (const [key, value] of [...this.#values].sort(([a], [b]) => (a < b ? -1 : 1)))
      if (key >= gte && key < lt) yield [key, value] as const
  }
}

interface Account {
  readonly amount: bigint
  readonly count: number
}

const ACCOUNTS = new Collection<Account>('account', withBigints('amount'))
const CHUNKS = new Collection<string>('chunk')

async function all<T>(values: AsyncIterable<T>): Promise<T[]> {
  const read: T[] = []
  for await (const value of values) read.push(value)
  return read
}

describe('a collection', () => {
  it('round-trips values, including bigints, and deletes them', async () => {
    const store = new MemoryStore()
    store.write(ACCOUNTS.put('a', { amount: 2n ** 80n, count: 1 }))
    expect(await ACCOUNTS.get(store, 'a')).toEqual({ amount: 2n ** 80n, count: 1 })
    store.write(ACCOUNTS.delete('a'))
    expect(await ACCOUNTS.get(store, 'a')).toBeUndefined()
  })

  it('scans a key prefix in numeric order', async () => {
    const store = new MemoryStore()
    for (const index of [300, 2, 17]) store.write(CHUNKS.put(['job', index], `chunk ${index}`))
    store.write(CHUNKS.put(['job2', 1], 'another job'), ACCOUNTS.put('job', { amount: 0n, count: 0 }))
    expect(await all(CHUNKS.values(store, 'job'))).toEqual(['chunk 2', 'chunk 17', 'chunk 300'])
    expect(await all(CHUNKS.values(store))).toHaveLength(4)
  })

  it('yields keys that can be passed to get', async () => {
    const store = new MemoryStore()
    store.write(CHUNKS.put(['job', 5], 'five'))
    for await (const [key, value] of CHUNKS.entries(store)) expect(await CHUNKS.get(store, key)).toBe(value)
  })
})
