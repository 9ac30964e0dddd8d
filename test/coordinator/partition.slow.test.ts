import { expect, it, onTestFinished, vi } from 'vitest'
import { partitionJob } from '../../src/coordinator/io/partition.ts'
import { deadline } from '../../src/util/deadline.ts'
import { Bench } from './support.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

it('refuses too many chunks before it stores one', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job('j-1', 'PARTITIONING')
  const source = [await bench.put(Array.from({ length: 1_200_000 }, (_, i) => `${i}\n`).join(''))]
  const params = { ...job.record.spec.params, partitioner: { count: 1, format: 'lines' } }
  job.record.spec = { ...job.record.spec, partitioner: { builtin: 'lines' }, params, source }
  const put = vi.spyOn(bench.io.blobs, 'put')
  await expect(partitionJob(bench.io, job, 0, deadline(120_000))).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  expect(put).not.toHaveBeenCalled()
})
