import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deliverOutputs } from '../../src/coordinator/io/remote-data.ts'
import { OUTPUTS } from '../../src/coordinator/tables.ts'
import type { RemoteStore } from '../../src/sources/remote-stores.ts'
import { heapBytes } from '../support/memory.ts'
import { Bench } from './support.ts'

it('has one long list of a user in memory while a server is slow, and little beside it', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const file = await bench.put('')
  const stop = new AbortController()
  const begun = new Set<string>()
  const openPlace = async ({ id }: { readonly id: string }) => {
    const write = async (): Promise<void> => {
      begun.add(id)
      await vi.waitUntil(() => stop.signal.aborted, 20_000)
    }
    return { name: id, store: { write } as unknown as RemoteStore }
  }
  const jobs = []
  for (const [id, outputs] of Object.entries({ 'j-a': 20_000, 'j-b': 20_000, 'j-c': 1 })) {
    const job = await bench.job(id, 'DELIVERING')
    Object.assign(job.record, { outputs, spec: { ...job.record.spec, dataDestination: {} } })
    const files = Array.from({ length: outputs }, (_, i) => ({ ...file, path: String(i) }))
    await bench.io.store.batch([OUTPUTS.put(id, files)])
    jobs.push(job)
  }
  const before = heapBytes()
  const steps = Promise.allSettled(
    jobs.map(async job => await deliverOutputs({ ...bench.io, openPlace }, job, stop.signal))
  )
  await vi.waitUntil(() => begun.size >= 2, 20_000)
  await delay(100)
  const [taken, running] = [heapBytes() - before, [...begun].sort()]
  stop.abort()
  await steps
  expect(running).toEqual(['j-a', 'j-c'])
  expect(taken).toBeLessThan(10 * 1024 ** 2)
})
