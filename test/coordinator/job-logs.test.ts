import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { JobAccess } from '../../src/coordinator/access/jobs.ts'
import { JobLogs } from '../../src/coordinator/io/job-logs.ts'
import { DiskReserve } from '../../src/fs/disk-reserve.ts'
import { Bench } from './support.ts'

async function tempDir(): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-logs-'))
  onTestFinished(async () => {
    await rm(dir, { recursive: true, force: true })
  })
  return dir
}

it('respects the disk reserve and reports a full disk once', async () => {
  const dir = await tempDir()
  const errors: unknown[] = []
  const logs = new JobLogs(dir, error => errors.push(error), undefined, new DiskReserve(dir, Infinity))
  for (const jobId of ['j-a', 'j-b']) logs.add({ jobId, chunk: 0, epoch: 1 }, 'worker', 'stdout', 'x')
  await logs.close()
  expect(errors).toEqual([expect.objectContaining({ code: 'NS_E_DISK' })])
  expect(await readdir(dir)).toEqual([])
})

it('enforces the log size limit for many short entries', async () => {
  const dir = await tempDir()
  const errors: unknown[] = []
  const logs = new JobLogs(dir, error => errors.push(error), 100_000)
  for (let i = 0; i < 10_000; i++) logs.add({ jobId: 'j-a', chunk: 0, epoch: 1 }, 'worker', 'stdout', 'x')
  await logs.close()
  const written = await readFile(join(dir, 'j-a.ndjson'), 'utf8')
  expect(written.length).toBeGreaterThan(90_000)
  expect(written.length).toBeLessThan(110_000)
  expect(errors).toEqual([])
})

it('throttles reads when following a log', async () => {
  const bench = await Bench.open()
  const end = new AbortController()
  onTestFinished(async () => {
    end.abort()
    await bench.close()
  })
  const { logs } = bench.io
  const { record } = await bench.job('j-a', 'RUNNING')
  const read = vi.spyOn(logs, 'read')
  const begun = performance.now()
  const texts: string[] = []
  const following = (async () => {
    for await (const { text } of new JobAccess(bench.io).log(record.id, { follow: true }, end.signal)) texts.push(text)
  })()
  const printed = Array.from({ length: 100 }, (_, i) => String(i))
  for (const text of printed) {
    const written = new Promise<void>(resolve => logs.fresh.add(record.id, resolve))
    logs.add({ jobId: record.id, chunk: 0, epoch: 1 }, 'worker', 'stdout', text)
    await written
  }
  await vi.waitFor(() => expect(texts).toEqual(printed))
  expect(read.mock.calls.length).toBeLessThan(3 + (performance.now() - begun) / 100)
  end.abort()
  await following
})

it('aborts a log search when the client disconnects', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { logs } = bench.io
  const { record } = await bench.job('j-a', 'RUNNING')
  for (let i = 0; i < 100; i++) logs.add({ jobId: record.id, chunk: 0, epoch: 1 }, 'worker', 'stdout', 'x')
  const gone = new AbortController()
  const read = logs.read.bind(logs)
  let lines = 0
  vi.spyOn(logs, 'read').mockImplementation(async function* (...wanted) {
    for await (const line of read(...wanted)) {
      if (++lines === 10) gone.abort()
      yield line
    }
  })
  const search = new JobAccess(bench.io).log(record.id, { chunk: 1, follow: false }, gone.signal)
  expect(await search[Symbol.asyncIterator]().next()).toMatchObject({ done: true })
  expect(lines).toBe(10)
})

it('aborts a task listing when the client disconnects', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { record } = await bench.job('j-a', 'RUNNING', await bench.put('a'))
  const list = new JobAccess(bench.io).attempts(record.id, { offset: 0, limit: 1 }, AbortSignal.abort('gone'))
  await expect(list).rejects.toBe('gone')
})
