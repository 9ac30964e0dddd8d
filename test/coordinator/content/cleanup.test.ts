import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { gzipSync } from 'node:zlib'
import { Readable } from 'node:stream'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { ContentAccess } from '../../../src/coordinator/access/content.ts'
import { EffectRunner } from '../../../src/coordinator/io/effect-runner.ts'
import {
  imageBlobStore,
  eraseRemovedJobs,
  removeJobContent,
  collectContentGarbage
} from '../../../src/coordinator/io/content/job-content.ts'
import { partitionJob } from '../../../src/coordinator/io/partition.ts'
import { fetchResultFiles } from '../../../src/coordinator/io/result-files.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { CHUNKS, JOB_SPECS, JOBS, OUTPUTS, UNCLEANED } from '../../../src/coordinator/tables.ts'
import type { Turn } from '../../../src/coordinator/turn.ts'
import type { Block } from '../../../src/model/block.ts'
import type { BlobRef } from '../../../src/model/services.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { bytesOf } from '../../support/bytes.ts'
import { Bench } from '../support.ts'

const never = new AbortController().signal

describe('job cleanup', () => {
  let bench: Bench
  beforeEach(async () => {
    bench = await Bench.open()
  })
  afterEach(async () => {
    await bench.close()
  })

  it('deletes unshared content regardless of its age', async () => {
    const input = await bench.put('input')
    const kept = bench.io.locks.openStep('j-old', bench.io.blobs)
    const result = { path: 'out.bin', ...(await kept.put(Buffer.from('result'))) }
    kept.close()
    const job = await bench.job('j-old', 'COMPLETED', input, [result])
    await removeJobContent(bench.io, [job], never)
    expect([await bench.has(input), await bench.has(result)]).toEqual([false, false])
  })

  it('keeps receipts and the output of a concurrently ending job, even if listed as results', async () => {
    const bytes = Buffer.from('output')
    const output = { path: 'out.bin', size: bytes.length, sha256: createHash('sha256').update(bytes).digest('hex') }
    const receipt = await bench.put('receipt')
    const job = await bench.job('j-old', 'COMPLETED', await bench.put('input'), [output, receipt])
    const other = await bench.job('j-other', 'COMPLETED')
    other.record.receipt = receipt
    const get = bench.io.store.get.bind(bench.io.store)
    // The first read after the live set is computed.
    vi.spyOn(bench.io.store, 'get').mockImplementationOnce(async key => {
      const step = bench.io.locks.openStep('j-other', bench.io.blobs)
      await step.put(bytes)
      step.close()
      await bench.io.store.batch([OUTPUTS.put('j-other', [output])])
      bench.io.locks.releaseJob('j-other')
      return await get(key)
    })
    await removeJobContent(bench.io, [job], never)
    expect([await bench.has(output), await bench.has(receipt)]).toEqual([true, true])
  })

  it('deletes dangling slices of the input and preserves those still in use', async () => {
    const input = await bench.put('abc')
    const borrow = async (start: number): Promise<BlobRef> => {
      const ref = { sha256: createHash('sha256').update('abc'.charAt(start)).digest('hex'), size: 1 }
      await bench.borrow(ref, input.sha256, start)
      return ref
    }
    // Cancelled during partitioning, so none of its chunks references the slices.
    const [unneeded, named, asked] = [await borrow(0), await borrow(1), await borrow(2)]
    const { blobs, locks } = bench.io
    const job = await bench.job('j-old', 'CANCELLED', input)
    await bench.job('j-new', 'RUNNING', named)
    await locks.lock(asked.sha256)
    await removeJobContent(bench.io, [job], never)
    expect([await bench.has(input), await bench.has(unneeded)]).toEqual([false, false])
    expect(String(await bytesOf(blobs.open(named.sha256)))).toBe('b')
    expect(String(await bytesOf(blobs.open(asked.sha256)))).toBe('c')
  })

  it('computes the live set once for jobs that end together', async () => {
    const inputs = await Promise.all(['one', 'two', 'three'].map(async text => await bench.put(text)))
    const runner = new EffectRunner(bench.io)
    const range = vi.spyOn(bench.io.store, 'range')
    for (const [i, input] of inputs.entries()) await bench.job(`j-${i}`, 'CANCELLED', input)
    const effects = inputs.map((_, i) => ({ kind: 'stop', jobId: `j-${i}` }))
    await runner.run({ sends: [], effects } as unknown as Turn)
    await vi.waitFor(async () => {
      expect(await Promise.all(inputs.map(async input => await bench.has(input)))).toEqual([false, false, false])
    })
    await runner.close()
    expect(range.mock.calls.filter(([{ gte }]) => gte === OUTPUTS.key(''))).toHaveLength(1)
  })

  it('keeps live content that an evicted image lists as a layer', async () => {
    // An empty tar archive.
    const tar = Buffer.alloc(512)
    const needed = await bench.put(tar.toString())
    await bench.job('j-new', 'RUNNING', needed)
    const digestOf = (bytes: Buffer): string => `sha256:${createHash('sha256').update(bytes).digest('hex')}`
    const partOf = (bytes: Buffer): object => ({ digest: digestOf(bytes), size: bytes.length })
    const rootfs = { diff_ids: [digestOf(tar)] }
    const registry = createServer(({ url = '' }, response) => {
      const [, , name = '', kind, digest] = url.split('/')
      const config = Buffer.from(JSON.stringify({ architecture: 'amd64', os: 'linux', author: name, rootfs }))
      const layer = name === 'first' ? tar : gzipSync(tar)
      if (kind === 'manifests') response.end(JSON.stringify({ config: partOf(config), layers: [partOf(layer)] }))
      else response.end(digest === digestOf(config) ? config : layer)
    }).listen(0, '127.0.0.1')
    await once(registry, 'listening')
    try {
      const host = `127.0.0.1:${(registry.address() as AddressInfo).port}`
      const { images } = bench.io
      const first = await images.ensure(`${host}/first`, { signal: never })
      // The cache holds one image.
      await images.ensure(`${host}/second`, { signal: never })
      expect((await images.list()).map(({ image }) => image.reference)).toEqual([`${host}/second:latest`])
      bench.now += 3_600_000
      await collectContentGarbage(bench.io, never)
      expect([await bench.has(needed), await bench.has(first.config)]).toEqual([true, false])
    } finally {
      registry.closeAllConnections()
      registry.close()
    }
  })

  it('keeps an evicted layer that a running pull shares', async () => {
    const content = imageBlobStore(bench.io.blobs, bench.io)
    const layer = await content.put(Buffer.from('a layer'))
    bench.now += 3_600_000
    await content.delete(layer.sha256)
    expect(await content.has(layer.sha256)).toBe(true)
    await collectContentGarbage(bench.io, never)
    expect(await bench.has(layer)).toBe(true)
  })

  it('keeps a result that another job is fetching until that job ends', async () => {
    const [input, shared, second] = [await bench.put('input'), await bench.put('shared'), await bench.put('second')]
    const old = await bench.job('j-old', 'COMPLETED', input, [shared])
    const young = await bench.job('j-new', 'RUNNING', await bench.put('other'))
    await bench.io.blobs.delete(second.sha256)
    let arrived: () => void = () => undefined
    const inFlight = new Promise<void>(resolve => {
      arrived = resolve
    })
    let deliver: () => void = () => undefined
    const mayArrive = new Promise<void>(resolve => {
      deliver = resolve
    })
    bench.fetch = async (_, __, into) => {
      arrived()
      await mayArrive
      await into.put(Buffer.from('second'))
    }
    const fetching = fetchResultFiles(
      bench.io,
      bench.io.blobs,
      { jobId: 'j-new', chunk: 0, value: 'aa', from: ['w1'], files: [shared, { ...second, path: 'b' }] },
      never
    )
    await inFlight
    await removeJobContent(bench.io, [old], never)
    deliver()
    await fetching
    expect(bench.posted).toMatchObject([{ kind: 'results-stored', stored: true }])
    expect([await bench.has(shared), await bench.has(second), await bench.has(input)]).toEqual([true, true, false])
    const ended: Job = { ...young, record: { ...young.record, state: 'CANCELLED' } }
    bench.io.locks.releaseJob('j-new')
    await bench.io.locks.delete(shared.sha256, bench.io.blobs)
    await removeJobContent(bench.io, [ended], never)
    expect(await bench.has(shared)).toBe(false)
  })

  it('fetches result files from the next worker after a timeout', async () => {
    const file = { path: 'a', sha256: createHash('sha256').update('right').digest('hex'), size: 5 }
    const asked: string[] = []
    bench.fetch = async (peer, _, into, signal) => {
      asked.push(peer)
      if (peer === 'drips') vi.advanceTimersByTime(120_000)
      signal.throwIfAborted()
      await into.put(Buffer.from('right'))
    }
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    try {
      await fetchResultFiles(
        bench.io,
        bench.io.blobs,
        { jobId: 'j-1', chunk: 0, value: 'aa', from: ['drips', 'w2'], files: [file] },
        never
      )
    } finally {
      vi.useRealTimers()
    }
    expect(asked).toEqual(['drips', 'w2'])
    expect(bench.posted).toMatchObject([{ kind: 'results-stored', stored: true, unavailableAt: ['drips'] }])
  })

  it('hedges a slow result fetch with the next worker', async () => {
    const file = { path: 'a', sha256: createHash('sha256').update('right').digest('hex'), size: 5 }
    bench.fetch = async (peer, _, into, signal) => {
      if (peer === 'w2') {
        await into.put(Buffer.from('right'))
        return
      }
      await new Promise(resolve => setImmediate(resolve))
      vi.advanceTimersByTime(10_000)
      await once(signal, 'abort')
      throw new Error('aborted')
    }
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    try {
      await fetchResultFiles(
        bench.io,
        bench.io.blobs,
        { jobId: 'j-1', chunk: 0, value: 'aa', from: ['slow', 'w2'], files: [file] },
        never
      )
    } finally {
      vi.useRealTimers()
    }
    expect(bench.posted).toMatchObject([{ kind: 'results-stored', stored: true, unavailableAt: [] }])
  })

  it.each([
    ['at once', Buffer.from('the same')],
    ['in parts', Readable.from([Buffer.alloc(20_000, 'x')])]
  ])('stores content that arrives %s while the same blob is being deleted', async (_, data) => {
    const { io } = bench
    const twin = await bench.put(data instanceof Buffer ? 'the same' : 'x'.repeat(20_000))
    let goOn: () => void = () => undefined
    const deleting = io.locks.delete(twin.sha256, {
      ...io.blobs,
      delete: async sha256 => {
        await new Promise<void>(resolve => {
          goOn = resolve
        })
        await io.blobs.delete(sha256)
      }
    })
    const step = io.locks.openStep('j-new', io.blobs)
    const stored = step.put(data)
    goOn()
    await deleting
    expect((await stored).sha256).toBe(twin.sha256)
    expect(await bench.has(twin)).toBe(true)
  })

  it('keeps chunks whose partition is not persisted yet', async () => {
    const chunk = await bench.put('the same input')
    const old = await bench.job('j-old', 'COMPLETED', chunk)
    const young = await bench.job('j-new', 'PARTITIONING')
    await partitionJob(
      bench.io,
      { ...young, record: { ...young.record, spec: { ...young.record.spec, source: [{ ...chunk, path: 'in.txt' }] } } },
      1,
      never
    )
    const inputs = bench.posted.flatMap(event => (event.kind === 'chunks' ? event.inputs : []))
    expect(inputs.map(({ sha256 }) => sha256)).toEqual([chunk.sha256])
    await removeJobContent(bench.io, [old], never)
    expect(await bench.has(chunk)).toBe(true)
  })

  it('erases a removed job, resumes after an abort and keeps shared content', async () => {
    const [shared, output, log] = [await bench.put('shared'), await bench.put('output'), 'what it printed']
    const job = await bench.job('j-old', 'FAILED', await bench.put('input'), [shared])
    const input = job.chunks[0]?.input ?? output
    await bench.job('j-new', 'RUNNING', await bench.put('other'), [shared])
    bench.io.logs.add({ jobId: 'j-old', chunk: 0, epoch: 1 }, 'w1', 'stdout', log)
    const { store, state } = bench.io
    const spec = job.record.spec
    await store.batch([JOBS.put('j-old', job.record), JOB_SPECS.put('j-old', spec), OUTPUTS.put('j-old', [output])])
    await eraseRemovedJobs(bench.io, never)
    state.jobs.delete('j-old')
    // The removal is not durable yet: a crash would restore the job.
    await eraseRemovedJobs(bench.io, never)
    expect(await bench.has(input)).toBe(true)
    await store.batch([JOBS.delete('j-old')])
    await expect(eraseRemovedJobs(bench.io, AbortSignal.abort(new Error('stopped')))).rejects.toThrow('stopped')
    await eraseRemovedJobs(bench.io, never)
    expect([await bench.has(input), await bench.has(output), await bench.has(shared)]).toEqual([false, false, true])
    const left: string[] = []
    for await (const [key] of store.range({ gte: '', lt: '~' })) if (key.includes('j-old')) left.push(key)
    expect(left).toEqual([])
    for await (const line of bench.io.logs.read('j-old', 0)) expect(line).toBeUndefined()
  })

  it('keeps the input of failed chunks after a partial delivery', async () => {
    const input = await bench.put('input')
    const job = await bench.job('j-old', 'COMPLETED', input)
    const [chunk] = job.chunks
    if (chunk === undefined) throw new Error('the job has no chunk')
    await bench.io.store.batch([CHUNKS.put(['j-old', 0], { ...chunk, state: 'FAILED' })])
    Object.assign(job.record, { failed: 1 })
    await removeJobContent(bench.io, [job], never)
    expect(await bench.has(input)).toBe(true)
  })

  it('deletes an unused upload after a day, and the input of an ended job once unlocked', async () => {
    const content = new ContentAccess(bench.io)
    const upload = async (text: string): Promise<BlobRef> =>
      await content.upload('local', Readable.from([Buffer.from(text)]), { maxBytes: 100, signal: never })
    const [planned, input, running] = [await upload('planned'), await upload('input'), await upload('running')]
    await bench.job('j-new', 'RUNNING', running)
    const job = await bench.job('j-old', 'COMPLETED', input)
    job.record.spec = { ...job.record.spec, source: [{ path: 'input', ...input }] }
    await removeJobContent(bench.io, [job], never)
    const afterMinutes = async (minutes: number): Promise<readonly boolean[]> => {
      bench.now += minutes * 60_000
      await collectContentGarbage(bench.io, never)
      return [await bench.has(planned), await bench.has(input), await bench.has(running)]
    }
    expect(await afterMinutes(1)).toEqual([true, true, true])
    expect(await afterMinutes(10)).toEqual([true, false, true])
    expect(await afterMinutes(24 * 60)).toEqual([false, false, true])
  })

  it('keeps content reserved for another job since this one began', async () => {
    const content = new ContentAccess(bench.io)
    const input = await bench.put('input')
    const job = await bench.job('j-old', 'COMPLETED', input)
    bench.now += 1000
    expect(await content.reserve('local', input.sha256)).toBe(5)
    // The next job's other uploads are slow.
    bench.now += 3_600_000
    await removeJobContent(bench.io, [job], never)
    await collectContentGarbage(bench.io, never)
    expect(await bench.has(input)).toBe(true)
    bench.now += 24 * 3_600_000
    await collectContentGarbage(bench.io, never)
    expect(await bench.has(input)).toBe(false)
  })

  it('deletes an untagged, unreferenced app a day after its push', async () => {
    const content = new ContentAccess(bench.io)
    const push = async (name: string, register: boolean): Promise<BlobRef & { readonly block: Block }> => {
      const file = await content.upload('local', Readable.from([Buffer.from(name)]), { maxBytes: 100, signal: never })
      const manifest = { ...simulatedJob('j-any').spec.app.manifest, name, entrypoint: 'main.py' }
      const files = [{ ...file, path: 'main.py' }]
      const { hash } = await bench.io.blocks.push({ manifest, files, register })
      return { ...file, block: await bench.io.blocks.find(`sha256:${hash}`) }
    }
    const [tagged, loose, ofJob] = [await push('tagged', true), await push('loose', false), await push('job', false)]
    const planned = await push('draft', false)
    bench.referencedBlocks.add(planned.block.hash)
    const job = await bench.job('j-old', 'COMPLETED')
    job.record.spec = { ...job.record.spec, app: ofJob.block }
    const afterHours = async (hours: number): Promise<readonly boolean[]> => {
      bench.now += hours * 3_600_000
      await collectContentGarbage(bench.io, never)
      return await Promise.all([tagged, loose, ofJob, planned].map(async ref => await bench.has(ref)))
    }
    expect(await afterHours(23)).toEqual([true, true, true, true])
    expect(await afterHours(2)).toEqual([true, false, true, true])
    bench.io.state.jobs.delete('j-old')
    expect(await afterHours(0)).toEqual([true, false, false, true])
  })

  it('keeps an app tagged during collection and refuses to tag a deleted one', async () => {
    const { blocks, store } = bench.io
    const file = await bench.put('pass')
    const push = async (name: string): Promise<{ readonly hash: string; readonly tag: string }> => {
      const manifest = { ...simulatedJob('j-any').spec.app.manifest, name, entrypoint: file.path }
      return await blocks.push({ manifest, files: [file], register: false })
    }
    const [early, late] = [await push('early'), await push('late')]
    bench.now += 25 * 3_600_000
    const get = store.get.bind(store)
    // The first read after the tags are loaded.
    vi.spyOn(store, 'get').mockImplementationOnce(async key => {
      await blocks.register(early)
      return await get(key)
    })
    await collectContentGarbage(bench.io, never)
    await expect(blocks.register(late)).rejects.toMatchObject({ code: 'NS_E_BLOCK_UNKNOWN' })
    expect(await blocks.list()).toMatchObject([{ tag: early.tag }])
    expect(await bench.has(file)).toBe(true)
  })

  it('aborts on shutdown and resumes at the next start', async () => {
    const input = await bench.put('input')
    const job = await bench.job('j-old', 'COMPLETED', input)
    await bench.io.store.batch([UNCLEANED.put('j-old', true)])
    await expect(removeJobContent(bench.io, [job], AbortSignal.abort(new Error('stopped')))).rejects.toThrow('stopped')
    expect(await bench.has(input)).toBe(true)
    await collectContentGarbage(bench.io, never)
    expect(await bench.has(input)).toBe(false)
    expect(await UNCLEANED.get(bench.io.store, 'j-old')).toBeUndefined()
  })
})
