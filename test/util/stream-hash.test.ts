import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { expect, it } from 'vitest'
import { hashStream } from '../../src/util/stream-hash.ts'

const MIB = 1024 ** 2
const DATA = createHash('shake128', { outputLength: 4 * MIB }).digest()

const sha256sum = (input: Uint8Array): string => execFileSync('sha256sum', { input }).toString().slice(0, 64)

/** Passes every part in the same buffer. */
async function hashInParts(data: Buffer, partBytes: number): Promise<string> {
  const part = Buffer.alloc(partBytes)
  return await hashStream(async add => {
    for (let at = 0; at < data.length; at += partBytes) await add(part.subarray(0, data.copy(part, 0, at)))
  })
}

it.each([0, 1, MIB - 1, MIB, MIB + 1, 2 * MIB, 4 * MIB])('hashes %i bytes as sha256sum does', async size => {
  const data = DATA.subarray(0, size)
  for (const partBytes of [65_519, 3 * MIB]) expect(await hashInParts(data, partBytes)).toBe(sha256sum(data))
})

it('keeps concurrent streams apart, also while others stall and fail', async () => {
  const stall = Promise.withResolvers<void>()
  const stalled = Array.from({ length: 4 }, async () => {
    await hashStream(async add => {
      await add(DATA)
      await stall.promise
    })
  })
  const inputs = Array.from({ length: 12 }, (_, index) => DATA.subarray(index * 300_001))
  const hashAll = async () => await Promise.all(inputs.map(async data => await hashInParts(data, 100_000)))
  expect(await hashAll()).toEqual(inputs.map(sha256sum))
  const reason = new Error('the source broke')
  stall.reject(reason)
  expect(await Promise.allSettled(stalled)).toEqual(stalled.map(() => ({ status: 'rejected', reason })))
  expect(await hashAll()).toEqual(inputs.map(sha256sum))
})
