import { setTimeout as delay } from 'node:timers/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { assembleJob, OutputCollector } from '../../src/coordinator/io/assemble.ts'
import { Bench } from './support.ts'

let bench: Bench
beforeEach(async () => {
  bench = await Bench.open()
})
afterEach(async () => {
  await bench.close()
})

it('rejects output whose paths exceed the memory limit', async () => {
  const outputs = new OutputCollector(bench.io, 'j-a', new AbortController().signal, 2000)
  const write = async (i: number): Promise<void> => {
    await outputs.write(`${'long/'.repeat(100)}${i}`, (async function* () {})())
  }
  for (let i = 0; i < 3; i++) await write(i)
  await expect(write(3)).rejects.toThrow(expect.objectContaining({ code: 'NS_E_TOO_LARGE' }))
  expect(outputs.files()).toHaveLength(3)
  outputs.end()
})

it('rejects output with too many directories', async () => {
  const outputs = new OutputCollector(bench.io, 'j-a', new AbortController().signal)
  const write = async (i: number): Promise<void> =>
    await outputs.write(`${i}/${'a/'.repeat(499)}x`, (async function* () {})())
  await Promise.all(Array.from({ length: 2000 }, async (_, i) => await write(i)))
  expect(outputs.files()).toHaveLength(2000)
  await write(2000)
  expect(() => outputs.files()).toThrow(expect.objectContaining({ code: 'NS_E_TOO_LARGE' }))
  outputs.end()
})

it('loads one long result list per user at a time without blocking short ones', async () => {
  const file = await bench.put('')
  let reading = 0
  vi.spyOn(bench.io.blobs, 'size').mockImplementation(async () => {
    reading++
    await vi.waitUntil(() => stop.signal.aborted, { interval: 5 })
    return undefined
  })
  const stop = new AbortController()
  const steps: Promise<unknown>[] = []
  for (const [id, count] of Object.entries({ 'j-a': 1200, 'j-b': 1200, 'j-c': 1200, 'j-d': 1 })) {
    const files = Array.from({ length: count }, (_, i) => ({ ...file, path: `${'long/'.repeat(200)}${i}` }))
    const job = await bench.job(id, 'ASSEMBLING', file, files)
    job.record.spec = { ...job.record.spec, assembler: { builtin: 'passthrough' } }
    steps.push(assembleJob(bench.io, job, stop.signal).catch(() => undefined))
  }
  await vi.waitUntil(() => reading >= 2)
  await delay(200)
  stop.abort()
  await Promise.all(steps)
  expect(reading).toBe(2)
})
