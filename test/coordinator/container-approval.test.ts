import { expect, it, onTestFinished, vi } from 'vitest'
import { runReference } from '../../src/coordinator/io/reference-run.ts'
import type { Chunk } from '../../src/coordinator/job-state.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { CONTAINERS_NOT_OPTED_IN } from '../../src/runtime/containers/exposure.ts'
import { cancelledFailure, withoutRun } from '../../src/runtime/failures.ts'
import type { Executor } from '../../src/model/task.ts'
import { makeImage } from '../containers/support/image.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { Bench } from './support.ts'

it.each([
  ['a member after revocation', 'eve', CONTAINERS_NOT_OPTED_IN, 0],
  ['a member with approval', 'eve', undefined, 1],
  ['its owner', 'local', CONTAINERS_NOT_OPTED_IN, 1]
])('rechecks container approval for a stored job of %s', async (_, user, exposure, runs) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const record = simulatedJob('j-stored')
  const { id, spec } = record
  const app = { ...spec.app, files: [], manifest: { ...spec.app.manifest, platform: 'docker' as const } }
  const job = newJob({ ...record, user, spec: { ...spec, app, images: { [app.hash]: makeImage([]).image } } })
  job.chunks.push({ input: await bench.put('input') } as unknown as Chunk)
  bench.io.state.jobs.set(id, job)
  const run = vi.fn<Executor['run']>().mockResolvedValue(withoutRun(cancelledFailure()))
  const io = { ...bench.io, executors: new Map([['docker', { exposure, run } as unknown as Executor]]) }
  await runReference(
    io,
    job,
    bench.io.blobs,
    { attempt: { jobId: id, chunk: 0, epoch: 1 } },
    new AbortController().signal
  )
  expect(run).toHaveBeenCalledTimes(runs)
})
