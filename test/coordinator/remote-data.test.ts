import { Readable } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { deliverOutputs } from '../../src/coordinator/io/deliver.ts'
import { fetchInput } from '../../src/coordinator/io/fetch-input.ts'
import { OUTPUTS } from '../../src/coordinator/tables.ts'
import { type Bucket, bucketStore } from '../../src/data/sources/bucket.ts'
import type { RemoteStore } from '../../src/data/sources/store-types.ts'
import { heapBytes } from '../support/memory.ts'
import { Bench } from './support.ts'

it('holds one long output list per user in memory while the destination is slow', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const file = await bench.put('')
  const stop = new AbortController()
  const begun = new Set<string>()
  const openPlace = async ({ id }: { readonly id: string }) => {
    const write = async (): Promise<void> => {
      begun.add(id)
      await vi.waitUntil(() => stop.signal.aborted)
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
  await vi.waitUntil(() => begun.size >= 2)
  await delay(100)
  const [taken, running] = [heapBytes() - before, [...begun].sort()]
  stop.abort()
  await steps
  expect(running).toEqual(['j-a', 'j-c'])
  expect(taken).toBeLessThan(10 * 1024 ** 2)
})

it.each([
  [8 * 1024 ** 2, 16],
  [64 * 1024 ** 2, 4]
])('limits concurrent uploads of %i bytes per user without blocking small ones', async (size, max) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const file = await bench.put('')
  const stop = new AbortController()
  const begun: number[] = []
  const write: RemoteStore['write'] = async (_path, _data, size) => {
    begun.push(size)
    await vi.waitUntil(() => stop.signal.aborted)
  }
  const openPlace = async () => ({ name: 'slow', store: { write } as RemoteStore })
  const steps = []
  for (const [i, bytes] of [...Array<number>(6).fill(size), 1].entries()) {
    const job = await bench.job(`j-${i}`, 'DELIVERING')
    Object.assign(job.record, { outputs: 4, spec: { ...job.record.spec, dataDestination: {} } })
    const files = ['a', 'b', 'c', 'd'].map(path => ({ ...file, path, size: bytes }))
    await bench.io.store.batch([OUTPUTS.put(`j-${i}`, files)])
    steps.push(deliverOutputs({ ...bench.io, openPlace }, job, stop.signal).catch(() => undefined))
  }
  await vi.waitUntil(() => begun.includes(1) && begun.length >= max + 4)
  const count = begun.filter(bytes => bytes === size).length
  stop.abort()
  await Promise.all(steps)
  expect(count).toBe(max)
})

it('renames output files that would form a git repository in the bucket', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const file = await bench.put('')
  const written: string[] = []
  const write: RemoteStore['write'] = async path => {
    written.push(path)
  }
  const job = await bench.job('j-a', 'DELIVERING')
  Object.assign(job.record, { outputs: 3, spec: { ...job.record.spec, dataDestination: {} } })
  const files = ['.git/config', 'a.txt', 'bare/HEAD'].map(path => ({ ...file, path }))
  await bench.io.store.batch([OUTPUTS.put('j-a', files)])
  const openPlace = async () => ({ name: 'bucket', store: { write } as RemoteStore })
  await deliverOutputs({ ...bench.io, openPlace }, job, new AbortController().signal)
  expect(written.sort()).toEqual(['.git.off/config', 'a.txt', 'bare/HEAD.off'])
})

it('limits long input listings per user without blocking short ones', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const stop = new AbortController()
  const listed: number[] = []
  const steps = []
  for (const [i, length] of [3000, 3000, 3000, 1].entries()) {
    const list: Bucket['list'] = async function* () {
      yield Array.from({ length }, (_, i) => ({ key: String(i), size: 1, version: 'a'.repeat(1000) }))
      listed.push(length)
      await vi.waitUntil(() => stop.signal.aborted)
    }
    const bucket = { list, refusalOf: _ => undefined } as Bucket
    const store = bucketStore({ kind: 's3', bucket: 'b', path: '', region: 'r' }, bucket)
    const job = await bench.job(`j-${i}`, 'SUBMITTED')
    Object.assign(job.record, { spec: { ...job.record.spec, dataSource: {} } })
    const io = { ...bench.io, openPlace: async () => ({ name: 'slow', store }) }
    steps.push(fetchInput(io, job, stop.signal).catch(() => undefined))
  }
  await vi.waitUntil(() => listed.length >= 3)
  await delay(200)
  const found = [...listed].sort((a, b) => a - b)
  stop.abort()
  await Promise.all(steps)
  expect(found).toEqual([1, 3000, 3000])
})

async function fetchedPaths(...paths: readonly string[]): Promise<readonly string[]> {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job('j-a', 'SUBMITTED')
  Object.assign(job.record, { spec: { ...job.record.spec, dataSource: {} } })
  const list: RemoteStore['list'] = async () =>
    paths.map(path => ({ path, open: () => Readable.from([Buffer.from(path)]) }))
  const openPlace = async () => ({ name: 'the place', store: { list } as RemoteStore })
  const { files } = await fetchInput({ ...bench.io, openPlace }, job, new AbortController().signal)
  return files.map(({ path }) => path)
}

it('normalizes input paths to NFC, as engines do', async () => {
  expect(await fetchedPaths('e\u0301.txt')).toEqual(['\u00e9.txt'])
})

it.each([
  ['a', 'a'],
  ['\u00e9', 'e\u0301']
])('rejects an input with the duplicate paths %s and %s', async (first, second) => {
  await expect(fetchedPaths(first, 'b', second)).rejects.toMatchObject({
    code: 'NS_E_INPUT_UNREADABLE',
    message: `the place has ${first} twice, maybe in two spellings`
  })
})
