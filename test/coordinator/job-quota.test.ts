import { expect, it, onTestFinished } from 'vitest'
import { requireJobQuota as requireRoomIn } from '../../src/coordinator/io/memory-quota.ts'
import { Bench } from './support.ts'

const requireJobQuota: typeof requireRoomIn = (state, job, parts, sharedBytes = Infinity) =>
  requireRoomIn(state, job, parts, sharedBytes)

it('limits chunks per member, but not for the owner', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    await bench.close()
  })
  const { state } = bench.io
  const [first, second] = [await bench.job('j-first', 'RUNNING'), await bench.job('j-second', 'PARTITIONING')]
  first.chunks.length = 1_500_000
  const ofUser = (user: string) => ({ ...second, record: { ...second.record, user } })
  state.jobs.set('j-first', { ...first, record: { ...first.record, user: 'eve' } })
  requireJobQuota(state, ofUser('eve'), 500_000)
  expect(() => {
    requireJobQuota(state, ofUser('eve'), 500_001)
  }).toThrow(expect.objectContaining({ code: 'NS_E_TOO_LARGE' }))
  requireJobQuota(state, ofUser('zoe'), 1_000_000)
  // Eve already uses 450 MB.
  requireJobQuota(state, ofUser('zoe'), 250_000, 600e6)
  expect(() => requireJobQuota(state, ofUser('zoe'), 250_001, 600e6)).toThrow('no memory left')
  // A long path counts as several files.
  const file = { path: 'a'.repeat(1000), size: 1, sha256: '' }
  const spec = { ...first.record.spec, source: Array<typeof file>(10_000).fill(file) }
  state.jobs.set('j-first', { ...first, record: { ...first.record, user: 'eve', spec } })
  expect(() => {
    requireJobQuota(state, ofUser('eve'), 450_000)
  }).toThrow(expect.objectContaining({ code: 'NS_E_TOO_LARGE' }))
  requireJobQuota(state, ofUser(state.config.user), 3_000_000)
})
