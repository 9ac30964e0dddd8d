import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Attempt } from '../../../src/coordinator/attempt.ts'
import { collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { newChunk } from '../../../src/coordinator/job-state.ts'
import { CHUNKS, LONG_LISTS } from '../../../src/coordinator/tables.ts'
import { Bench } from '../support.ts'

let bench: Bench
beforeEach(async () => {
  bench = await Bench.open()
})
afterEach(async () => {
  await bench.close()
})

it('deletes unreferenced files of discarded results while the job runs', async () => {
  const texts = ['input', 'accepted', 'undecided', 'in a long list', 'junk']
  const files = await Promise.all(texts.map(async text => await bench.put(text)))
  const [input, accepted, undecided, inLongList] = files
  await bench.job('j-1', 'RUNNING', input, accepted === undefined ? [] : [accepted])
  const shown = (epoch: number, more: object): Attempt => ({
    ...{ epoch, worker: 'w', trusted: false, price: 0n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 0 },
    state: 'REVEALED',
    result: { value: '', attestation: '', ...more }
  })
  const attempts = [shown(1, { files: [undecided] }), shown(2, { isLong: true })]
  await bench.io.store.batch([
    CHUNKS.put(['j-1', 1], { ...newChunk(1, { sha256: '0'.repeat(64), size: 0 }, 1), attempts }),
    LONG_LISTS.put(['j-1', 1, 2], inLongList === undefined ? [] : [inLongList])
  ])
  await collectContentGarbage(bench.io, new AbortController().signal)
  const areHere = await Promise.all(files.map(async file => await bench.has(file)))
  expect(texts.filter((_, i) => areHere[i] !== true)).toEqual(['junk'])
})
