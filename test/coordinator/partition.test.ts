import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { countChunks, partitionJob } from '../../src/coordinator/io/partition.ts'
import { addChunks } from '../../src/coordinator/jobs.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { inputPathOf } from '../../src/model/result-names.ts'
import { deadline } from '../../src/util/deadline.ts'
import { noSpace } from '../../src/fs/disk-reserve.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { Bench } from './support.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

const side = Array(1000).fill(0)

it.each([
  ['replicate', { n: 1_000_000 }],
  ['params', { grid: { x: side, y: side } }]
])('yields to the event loop while counting chunks of "%s"', async (builtin, partitioner) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { user, spec } = simulatedJob('j-1')
  const planned = { ...spec, partitioner: { builtin }, params: { ...spec.params, partitioner } }
  // The deadline fires only if the count yields.
  const signal = deadline(100)
  await expect(countChunks(bench.io, { user, spec: planned }, undefined, signal)).rejects.toMatchObject({
    name: 'TimeoutError'
  })
})

it('fails without an unhandled rejection when a chunk cannot be stored', async () => {
  const bench = await Bench.open()
  const unheard = vi.fn()
  process.on('unhandledRejection', unheard)
  onTestFinished(async () => {
    process.off('unhandledRejection', unheard)
    await bench.close()
  })
  const job = await bench.job('j-1', 'PARTITIONING')
  const { spec } = job.record
  const params = { ...spec.params, partitioner: { n: 10 } }
  job.record.spec = { ...spec, partitioner: { builtin: 'replicate' }, params, source: [await bench.put('a line')] }
  vi.spyOn(bench.io.blobs, 'put').mockRejectedValue(noSpace('the coordinator'))
  await expect(partitionJob(bench.io, job, 0, deadline(60_000))).rejects.toMatchObject({ code: 'NS_E_DISK' })
  expect(unheard).not.toHaveBeenCalled()
})

it('refuses whole-file chunks on a full disk because their records need space', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job('j-1', 'PARTITIONING')
  job.record.spec = { ...job.record.spec, partitioner: { builtin: 'passthrough' }, source: [await bench.put('a line')] }
  vi.spyOn(bench.io.reserve, 'admit').mockRejectedValue(noSpace('the coordinator'))
  await expect(partitionJob(bench.io, job, 0, deadline(60_000))).rejects.toMatchObject({ code: 'NS_E_DISK' })
  expect(bench.posted).toEqual([])
})

it('limits concurrent plans per user without blocking other users', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { spec } = simulatedJob('j-1')
  const planned = { ...spec, partitioner: { builtin: 'passthrough' }, source: [await bench.put('a line')] }
  let [reading, most] = [0, 0]
  vi.spyOn(bench.io.blobs, 'open').mockImplementation(async function* () {
    most = Math.max(most, ++reading)
    yield await delay(10, Buffer.from('a line'))
    reading--
  })
  const users = ['eve', 'eve', 'eve', 'eve', 'eve', 'bob']
  await Promise.all(users.map(async user => await countChunks(bench.io, { user, spec: planned }, 1, deadline(60_000))))
  expect(most).toBe(3)
})

it.each([
  ['lines', { count: 1, format: 'lines' }, ['a.txt', 'a.txt', 'b.txt', 'b.txt']],
  ['rows', { count: 1, format: 'csv', header: true }, ['a.txt', 'b.txt']],
  ['bytes', { size: 2 }, ['a.txt', 'a.txt', 'b.txt', 'b.txt']],
  ['replicate', { n: 2 }, ['a.txt', 'a.txt', 'b.txt', 'b.txt']],
  ['passthrough', {}, ['a.txt', 'b.txt']],
  ['files', { n: 2 }, [undefined]]
])('knows the input file of each chunk of "%s"', async (builtin, partitioner, expected) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job('j-1', 'PARTITIONING')
  const file = await bench.put('1\n2\n')
  const source = ['a.txt', 'b.txt'].map(path => ({ ...file, path }))
  const { spec } = job.record
  job.record.spec = { ...spec, partitioner: { builtin }, params: { ...spec.params, partitioner }, source }
  await partitionJob(bench.io, job, 0, deadline(60_000))
  const turn = new Turn(bench.io.state, 0)
  for (const event of bench.posted) if (event.kind === 'chunks') addChunks(turn, job, event)
  expect(job.chunks.map(chunk => inputPathOf(job.record.spec, chunk))).toEqual(expected)
})
