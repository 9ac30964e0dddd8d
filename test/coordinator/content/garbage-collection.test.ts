import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { storeReceipt } from '../../../src/coordinator/io/job-receipt.ts'
import { fetchResultFiles } from '../../../src/coordinator/io/result-files.ts'
import { OUTPUTS } from '../../../src/coordinator/tables.ts'
import { textHash } from '../../../src/verification/sealed-file.ts'
import { Bench } from '../support.ts'

const never = new AbortController().signal

let bench: Bench
beforeEach(async () => {
  bench = await Bench.open()
})
afterEach(async () => await bench.close())

it.each(['fetched', 'made'])('deletes a file %s after its job was removed', async how => {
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
      await collectContentGarbage(io, never)
    }
    return await put(data, { ...options, lock })
  }
  vi.spyOn(io.blobs, 'put').mockImplementationOnce(slowPut)
  bench.fetch = async (_, __, into) => {
    await into.put(Buffer.from('slow'))
  }
  if (how === 'fetched')
    await fetchResultFiles(
      io,
      io.blobs,
      { jobId: 'j-old', chunk: 0, value: 'v', files: [file], from: ['w'] },
      stop.signal
    )
  else {
    const step = io.locks.openStep('j-old', io.blobs)
    step.close()
    await step.put(Buffer.from('slow'))
  }
  expect(await bench.has(file)).toBe(true)
  await vi.waitFor(async () => {
    await collectContentGarbage(io, never)
    expect(await bench.has(file)).toBe(false)
  })
})

const HOUR_MS = 3_600_000

it('deletes only unreferenced content left by a crash', async () => {
  const { io } = bench
  const large = 'x'.repeat(100_000)
  const texts = ['input', 'result', 'output', 'input of a failed job', 'small', large]
  const [input, result, output, ofFailed] = await Promise.all(texts.map(async text => await bench.put(text)))
  if (input === undefined || result === undefined || output === undefined) throw new Error('nothing was stored')
  await bench.job('j-open', 'RUNNING', input, [result])
  await bench.job('j-failed', 'FAILED', ofFailed)
  await bench.job('j-done', 'COMPLETED')
  await io.store.batch([OUTPUTS.put('j-done', [output])])
  await bench.borrow({ sha256: textHash('in'), size: 2 }, input.sha256, 0)
  await collectContentGarbage(io, never)
  const left: string[] = []
  for await (const sha256 of io.blobs.hashes()) left.push(sha256)
  expect(left.sort()).toEqual(texts.slice(0, 4).map(textHash).sort())
})

it('keeps content for as long as a step holds it', async () => {
  const { io } = bench
  await bench.job('j-1', 'PARTITIONING')
  const step = io.locks.openStep('j-1', io.blobs)
  const [first, second] = [await step.put(Buffer.from('first')), await step.put(Buffer.from('second'))]
  const afterAnHour = async (): Promise<readonly boolean[]> => {
    bench.now += HOUR_MS
    await collectContentGarbage(io, never)
    return [await bench.has(first), await bench.has(second)]
  }
  step.handOff([first])
  expect(await afterAnHour()).toEqual([false, true])
  step.close()
  expect(await afterAnHour()).toEqual([false, false])
})

it('keeps content referenced by a queued event', async () => {
  const input = await bench.put('input')
  vi.spyOn(bench.io, 'caughtUp').mockImplementationOnce(async () => {
    await bench.job('j-1', 'RUNNING', input)
  })
  await collectContentGarbage(bench.io, never)
  expect(await bench.has(input)).toBe(true)
})

it("keeps a receipt being written while its job's locks are released", async () => {
  const { io } = bench
  const { record } = await bench.job('j-1', 'CANCELLED')
  record.endedAt = bench.now
  vi.spyOn(io.blobs, 'sync').mockImplementationOnce(async () => {
    io.locks.releaseJob('j-1')
    await collectContentGarbage(io, never)
  })
  await storeReceipt(io, 'j-1', never)
  const [made] = bench.posted
  if (made?.kind !== 'receipt-made') throw new Error('no receipt was made')
  expect(await bench.has(made.receipt)).toBe(true)
  // The job never recorded the receipt.
  await collectContentGarbage(io, never)
  expect(await bench.has(made.receipt)).toBe(false)
})

it('skips the content scan while idle', async () => {
  const { io } = bench
  await collectContentGarbage(io, never)
  const hashes = vi.spyOn(io.blobs, 'hashes')
  await collectContentGarbage(io, never)
  expect(hashes).not.toHaveBeenCalled()
  io.locks.releaseJob('j-1')
  await collectContentGarbage(io, never)
  expect(hashes).toHaveBeenCalled()
})

it("keeps a job's image until the job is final, even if the tag has moved", async () => {
  const [config, layer] = [await bench.put('config'), await bench.put('layer')]
  const { record } = await bench.job('j-1', 'FAILED')
  const image = { reference: 'moved:1', architecture: 'amd64', config, layers: [layer] }
  record.spec = { ...record.spec, images: { app: image } }
  await collectContentGarbage(bench.io, never)
  expect([await bench.has(config), await bench.has(layer)]).toEqual([true, true])
  record.state = 'CANCELLED'
  bench.io.locks.releaseJob('j-1')
  await collectContentGarbage(bench.io, never)
  expect(await bench.has(layer)).toBe(false)
})
