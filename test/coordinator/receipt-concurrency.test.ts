import { expect, it, onTestFinished, vi } from 'vitest'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import type { Turn } from '../../src/coordinator/turn.ts'
import { Bench } from './support.ts'

it.each([
  [50_000, 1],
  [1, 4]
])('limits per-user concurrency for receipts with %i output files', async (outputs, max) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const ids = ['j-a', 'j-b', 'j-c', 'j-d', 'j-e', 'j-removed', 'j-other']
  for (const id of ids) {
    const { record } = await bench.job(id, 'CANCELLED')
    Object.assign(record, { outputs, user: id === 'j-other' ? 'bob' : 'eve' })
  }
  const put = bench.io.blobs.put.bind(bench.io.blobs)
  let [making, concurrent] = [0, 0]
  vi.spyOn(bench.io.blobs, 'put').mockImplementation(async (...args) => {
    concurrent = Math.max(concurrent, ++making)
    return await put(...args).finally(() => making--)
  })
  const runner = new EffectRunner(bench.io)
  await runner.run({ sends: [], effects: ids.map(jobId => ({ kind: 'make-receipt', jobId })) } as unknown as Turn)
  bench.io.state.jobs.delete('j-removed')
  await vi.waitUntil(() => bench.posted.length >= 6)
  await runner.close()
  expect(concurrent).toBe(max + 1)
  expect(bench.posted).toHaveLength(6)
})
