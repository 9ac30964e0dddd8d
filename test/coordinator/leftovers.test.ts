import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { tidyContent } from '../../src/coordinator/io/content/job-content.ts'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import { fetchResultFiles } from '../../src/coordinator/io/result-files.ts'
import { MADE } from '../../src/coordinator/tables.ts'
import type { Turn } from '../../src/coordinator/turn.ts'
import { Bench } from './support.ts'

const never = new AbortController().signal

let bench: Bench
beforeEach(async () => {
  bench = await Bench.open()
})
afterEach(async () => await bench.close())

it.each(['fetched', 'made'])('deletes a file that was %s, and came after the removal of its job', async how => {
  const { io } = bench
  const file = await bench.put('slow')
  await io.blobs.delete(file.sha256)
  await bench.job('j-old', 'RUNNING')
  const stop = new AbortController()
  const put = io.blobs.put
  const slowPut: typeof put = async (data, options) => {
    const lock = async (sha256: string): Promise<void> => {
      await options?.lock?.(sha256)
      stop.abort()
      io.state.jobs.delete('j-old')
      io.locks.releaseJob('j-old')
      await io.store.batch([])
      await tidyContent(io, never)
    }
    return await put(data, { ...options, lock })
  }
  vi.spyOn(io.blobs, 'put').mockImplementationOnce(slowPut)
  bench.fetch = async (_, __, into) => {
    await into.put(Buffer.from('slow'))
  }
  if (how === 'fetched')
    await fetchResultFiles(io, { jobId: 'j-old', chunk: 0, value: 'v', files: [file], from: ['w'] }, stop.signal)
  else {
    const step = io.locks.openStep('j-old', io.blobs)
    step.close()
    await step.put(Buffer.from('slow'))
  }
  expect(await bench.has(file)).toBe(true)
  await vi.waitFor(async () => {
    await tidyContent(io, never)
    expect(await bench.has(file)).toBe(false)
  })
})

it('deletes an old receipt, unless it is the input of a job', async () => {
  const [needed, unneeded] = [await bench.put('needed'), await bench.put('unneeded')]
  await bench.job('j-new', 'RUNNING', needed)
  const runner = new EffectRunner(bench.io)
  const effects = [needed, unneeded].map(({ sha256 }) => ({ kind: 'drop-receipt', sha256 }))
  await runner.run({ sends: [], effects } as unknown as Turn)
  await vi.waitFor(async () => expect(await bench.has(unneeded)).toBe(false), { timeout: 10_000 })
  await runner.close()
  expect(await bench.has(needed)).toBe(true)
})

it('deletes what a job has stored in vain, also where its steps are stopped during the pass', async () => {
  const { io } = bench
  await bench.job('j-old', 'CANCELLED')
  const step = io.locks.openStep('j-old', io.blobs)
  const file = await step.put(Buffer.from('in vain'))
  step.close()
  await vi.waitFor(async () => expect((await MADE.values(io.store).next()).done).toBe(false))
  vi.spyOn(io.images, 'list').mockImplementationOnce(async () => {
    io.locks.releaseJob('j-old')
    return []
  })
  await tidyContent(io, never)
  expect(await bench.has(file)).toBe(false)
})
