import { hash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { fateOf, type ResultFacts, type ResultFate } from '../../src/coordinator/io/buckets/result-fate.ts'
import { Staging } from '../../src/coordinator/io/buckets/staging.ts'
import { WindowFiles } from '../../src/coordinator/io/buckets/window-files.ts'
import { WindowResults } from '../../src/coordinator/io/buckets/window-results.ts'
import { writeOutputs } from '../../src/coordinator/io/content/output-list.ts'
import { deliverOutputs } from '../../src/coordinator/io/deliver.ts'
import { fetchInput } from '../../src/coordinator/io/fetch-input.ts'
import { type Chunk, type Job, newChunk } from '../../src/coordinator/job-state.ts'
import { RESULTS } from '../../src/coordinator/tables.ts'
import { locationOf } from '../../src/model/address.ts'
import type { JobSpec } from '../../src/model/job.ts'
import { MIB } from '../../src/model/units.ts'
import { streamOf } from '../support/bytes.ts'
import { assertCovered } from '../support/properties.ts'
import { MemoryBucket } from './memory-bucket.ts'
import { Bench } from './support.ts'

const { signal } = new AbortController()
const sha256Of = (content: Uint8Array): string => hash('sha256', content)

async function openBench(): Promise<Bench> {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  return bench
}

async function bucketJob(bench: Bench, input: string, out: string, config: Partial<JobSpec['config']> = {}) {
  // each job has the destination to itself
  for (const { record } of bench.io.state.jobs.values()) record.spec = { ...record.spec, dataDestination: undefined }
  const job = await bench.job(`j-${bench.io.state.jobs.size}`, 'SUBMITTED')
  const { spec } = job.record
  job.record.spec = {
    ...spec,
    partitioner: { builtin: 'passthrough' },
    assembler: { builtin: 'passthrough' },
    source: [],
    dataSource: locationOf(`s3://data/${input}`),
    dataDestination: locationOf(`s3://data/${out}`),
    config: { ...spec.config, ...config }
  }
  return job
}

describe('the window of a direct job', () => {
  const IDLE = { role: 'other', isLarge: true, isPinned: false, isOnWorker: true, isDiskLow: false } as const
  it.each<readonly [ResultFacts['chunk'], Partial<ResultFacts>, ResultFate]>([
    ['settled', { role: 'accepted' }, 'stage'],
    ['settled', { role: 'accepted', isLarge: false }, 'store'],
    ['settled', { role: 'equivalent' }, 'stage'],
    ['settled', { role: 'equivalent', isLarge: false }, 'keep'],
    ['settled', {}, 'delete'],
    ['settled', { isPinned: true }, 'keep'],
    ['arriving', { isDiskLow: true }, 'keep'],
    ['undecided', {}, 'keep'],
    ['undecided', { isDiskLow: true }, 'delete'],
    ['undecided', { isDiskLow: true, isOnWorker: false }, 'stage'],
    ['undecided', { isDiskLow: true, isPinned: true }, 'keep']
  ])('decides for a result of a %s chunk with %j to %s it', (chunk, facts, fate) => {
    expect(fateOf({ ...IDLE, chunk, ...facts })).toBe(fate)
  })

  const ACTIONS = ['fetch', 'compute', 'accept', 'revoke', 'pay', 'tidy', 'wait', 'outage', 'restart'] as const
  const step = fc.record({
    action: fc.oneof(fc.constantFrom(...ACTIONS), fc.constantFrom('fetch', 'accept', 'revoke', 'tidy')),
    index: fc.constantFrom(0, 0, 0, 1),
    value: fc.nat(2),
    flag: fc.boolean()
  })

  it('loses no accepted result, whatever happens while it tidies', async () => {
    const bench = await openBench()
    let checked = 0
    const property = fc.property(fc.array(step, { minLength: 30, maxLength: 50 }), async steps => {
      const bucket = new MemoryBucket()
      const io = bucket.attachTo(bench.io)
      const job = await bucketJob(bench, 'in/', 'out/')
      const { record, chunks } = job
      Object.assign(record, { state: 'RUNNING', chunkCount: 2, direct: { writers: 'none' } })
      for (const index of [0, 1]) chunks.push(newChunk(index, { sha256: '', size: 0 }, 1))
      // the blob store outlasts a run, so each has other contents
      const contents = [100, MIB, MIB + 1].map(size => Buffer.alloc(size, record.id))
      const staging = new Staging(io, record)
      const files = new WindowFiles(join(io.reserve.dir, 'windows', record.id), io.reserve)
      let results = new WindowResults(io, job, files, staging)
      const accepted = new Map<number, Buffer>()
      const tidying = new Map<number, Promise<unknown>>()
      let gate = Promise.withResolvers<void>()
      bucket.gate = gate.promise

      /** Uploads are slow, so that the chunks change between a decision and its deletions. */
      async function finishTidying(): Promise<void> {
        gate.resolve()
        await Promise.all(tidying.values())
        gate = Promise.withResolvers()
        bucket.gate = gate.promise
      }

      async function storedCopy(index: number, sha256: string): Promise<Uint8Array | undefined> {
        const file = results.find(sha256, index)
        const inWindow = file && (await readFile(file.hostPath).catch(() => undefined))
        if (inWindow !== undefined) return inWindow
        if (await io.blobs.has(sha256)) return (await io.blobs.content(sha256)) as Uint8Array
        return bucket.objects.get((await staging.find(sha256))?.key ?? '')?.content
      }

      for (const { action, index, value, flag } of steps) {
        const [chunk, content] = [chunks[index] as Chunk, contents[value] as Buffer]
        const sha256 = sha256Of(content)
        const bring = async (pin: (sha256: string) => void, expect?: string): Promise<void> => {
          pin(sha256)
          if ((await storedCopy(index, sha256)) === undefined)
            await results.put(index, streamOf(content), expect === undefined ? {} : { expect }, pin)
        }
        if (action === 'fetch' || action === 'compute')
          await results.withPins(index, async pin => await bring(pin, action === 'fetch' ? sha256 : undefined))
        else if (action === 'accept' && !accepted.has(index)) {
          chunk.state = 'VERIFIED'
          await results.withPins(index, async pin => await bring(pin, sha256))
          await io.store.batch([RESULTS.put([record.id, index], [{ path: 'out', sha256, size: content.length }])])
          chunk.storedAt = 1
          accepted.set(index, content)
        } else if (action === 'pay' && accepted.has(index)) chunk.state = 'DECIDED'
        else if (action === 'revoke' && accepted.delete(index)) {
          chunks[index] = { ...newChunk(index, chunk.input, 1), epoch: chunk.epoch + 1 }
          await io.store.batch([RESULTS.delete([record.id, index])])
        } else if (action === 'tidy') {
          for (const { chunk } of results.due(flag).filter(({ chunk }) => !tidying.has(chunk))) {
            const done = results.tidy(chunk, flag, signal).catch(() => undefined)
            tidying.set(
              chunk,
              done.finally(() => tidying.delete(chunk))
            )
          }
          if (value > 0) while (tidying.size > bucket.waitingWrites) await delay(1)
        } else if (action === 'outage') bucket.writesLeft = flag ? 0 : Infinity
        else if (action === 'wait' || action === 'restart') await finishTidying()
        if (action === 'restart') await (results = new WindowResults(io, job, files, staging)).recovered
        if (action !== 'wait' && action !== 'restart') continue
        for (const [index, content] of accepted) {
          expect(content.equals((await storedCopy(index, sha256Of(content))) ?? Buffer.alloc(0))).toBe(true)
          checked++
        }
      }
      await finishTidying()
      gate.resolve()
      bucket.writesLeft = Infinity
      for (const { chunk } of results.due(false)) await results.tidy(chunk, false, signal)
      for (const [index, content] of accepted) {
        expect(results.find(sha256Of(content), index)).toBeUndefined()
        expect(await storedCopy(index, sha256Of(content))).toHaveLength(content.length)
      }
      expect(bucket.deleted).toEqual([])
    })
    // a result is accepted while the pass that has decided to delete it uploads another
    const race = (['fetch', 'compute', 'tidy', 'accept'] as const).map((action, i) => ({
      action,
      index: 0 as const,
      value: i === 1 ? 2 : 1,
      flag: true
    }))
    await assertCovered(property, { numRuns: 20, examples: [[race]] }, () => checked > 20)
  })
})

describe('a destination', () => {
  const names = fc.uniqueArray(fc.constantFrom('a', 'b', 'c', 'd/e', 'out/a', 'out/f'), { minLength: 1 })
  const delivery = fc.record({ outputs: names, edited: fc.option(names), writes: fc.constantFrom(0, 1, 2, Infinity) })
  const places = fc.constantFrom(['x/', 'x/'], ['x/', 'x/out'], ['x/d/', 'x/'], ['x/[ab]', 'x'], ['x/a', 'x/'])

  it('loses no object of the user, and no input, over deliveries that fail and rename their outputs', async () => {
    const bench = await openBench()
    let removed = 0
    const deliveries = fc.array(delivery, { minLength: 2, maxLength: 5 })
    const property = fc.property(places, names, fc.boolean(), deliveries, async (place, own, direct, rounds) => {
      const bucket = new MemoryBucket()
      const io = bucket.attachTo(bench.io)
      for (const name of ['a', 'd/e', ...own]) bucket.put(`x/${name}`, Buffer.from(`user ${name}`))
      const job = await bucketJob(bench, place[0], place[1], { direct })
      const { record } = job
      const input = await fetchInput(io, job, signal)
      Object.assign(record, { direct: input.direct, state: 'DELIVERING', failed: 1, chunkCount: 2 })
      const base = place[0].replace(/[^/]*$/, '')
      const inputs = input.files.map(({ path }) => [base + path, bucket.objects.get(base + path)] as const)
      const prefix = place[1].replace(/\/?$/, '/')
      for (const [round, { outputs, edited, writes }] of rounds.entries()) {
        const files = []
        for (const path of outputs) {
          const content = Buffer.from(`job ${record.id} ${round} ${path}`)
          const file = { path, sha256: sha256Of(content), size: content.length }
          bucket.writesLeft = Infinity
          await (io.storage.of(job).staging?.upload(file, () => streamOf(content), signal) ?? io.blobs.put(content))
          files.push(file)
        }
        await writeOutputs(io, record.id, files, signal)
        record.outputs = files.length
        bucket.writesLeft = writes
        const ofUser = [...bucket.objects].filter(([, { content }]) => content.toString().startsWith('user '))
        const error = await deliverOutputs(io, job, signal).catch((error: unknown) => error)
        if (error !== undefined) expect(error).toMatchObject({ code: 'NS_E_OUTPUT_UNWRITABLE' })
        else
          for (const { path, sha256 } of files)
            expect(sha256Of(bucket.objects.get(prefix + path)?.content ?? Buffer.alloc(0))).toBe(sha256)
        for (const [key, object] of [...inputs, ...ofUser]) expect(bucket.objects.get(key)).toBe(object)
        for (const path of edited ?? [])
          if (inputs.every(([key]) => key !== prefix + path)) bucket.put(prefix + path, Buffer.from('user edit'))
      }
      const deleted = bucket.deleted.filter(({ key }) => !key.includes('.nightshift-staging/'))
      expect(deleted.filter(({ content }) => !content.toString().startsWith('job '))).toEqual([])
      removed += deleted.length
    })
    await assertCovered(property, { numRuns: 100 }, () => removed > 3)
  })

  async function onSmallDisk(): Promise<{ bench: Bench; bucket: MemoryBucket; fetch: (job: Job) => Promise<unknown> }> {
    const [bench, bucket] = [await openBench(), new MemoryBucket()]
    vi.spyOn(bench.io.reserve, 'spareBytes').mockResolvedValue(50)
    for (let i = 0; i < 6; i++) bucket.put(`in/${i}.bin`, Buffer.alloc(10, i))
    return { bench, bucket, fetch: async job => await fetchInput(bucket.attachTo(bench.io), job, signal) }
  }

  it('with a retention is used for staging only when asked, and with a warning', async () => {
    const { bench, bucket, fetch } = await onSmallDisk()
    expect(await fetch(await bucketJob(bench, 'in/', 'out/'))).toMatchObject({ direct: {} })
    bucket.isRetained = true
    const refusal = { code: 'NS_E_DISK', remedy: expect.stringContaining('retention') }
    await expect(fetch(await bucketJob(bench, 'in/', 'out/'))).rejects.toMatchObject(refusal)
    const asked = await fetch(await bucketJob(bench, 'in/', 'out/', { direct: true }))
    expect(asked).toMatchObject({ direct: {}, notice: expect.stringContaining('retention') })
  })

  it('is not needed for staging if another job has stored the input, under any address', async () => {
    const { bench, fetch } = await onSmallDisk()
    const earlier = await bench.job('j-failed', 'FAILED')
    const source = Array.from({ length: 6 }, (_, i) => ({ path: `in/${i}.bin`, size: 10, sha256: 'a'.repeat(64) }))
    earlier.record.spec = { ...earlier.record.spec, source, dataSource: locationOf('s3://data/') }
    expect(await fetch(await bucketJob(bench, 'in/*.bin', 'out/'))).not.toHaveProperty('direct')
  })
})
