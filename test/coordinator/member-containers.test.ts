import { expect, it, onTestFinished, vi } from 'vitest'
import { runReference } from '../../src/coordinator/io/reference-run.ts'
import { resolveJobRequest, resolveReplacementApp } from '../../src/coordinator/io/submit.ts'
import type { Chunk, JobRecord } from '../../src/coordinator/job-state.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { CONTAINERS_NOT_OPTED_IN } from '../../src/runtime/containers/exposure.ts'
import { cancelledFailure, withoutRun } from '../../src/runtime/failures.ts'
import type { BlockKind } from '../../src/model/block.ts'
import type { Executor } from '../../src/model/task.ts'
import { rulesOf } from '../../src/worker/owner/settings.ts'
import { makeImage } from '../containers/support/image.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { SimulatedNetwork } from '../simulation/network.ts'
import { Bench } from './support.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

const ID = 'j-aaaaaaaaaaaaaaaa'

/** A coordinator with a container executor, whose owner runs blocks that members may have pushed. */
async function openBench() {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  vi.spyOn(bench.io.images, 'ensure').mockResolvedValue(makeImage([]).image)
  const run = vi.fn<Executor['run']>().mockResolvedValue(withoutRun(cancelledFailure()))
  const ioWith = (exposure: Executor['exposure']) => ({
    ...bench.io,
    executors: new Map([['docker', { exposure, run } as unknown as Executor]])
  })
  const { spec } = simulatedJob(ID)
  const push = async (name: string, by?: string, type: BlockKind = 'app'): Promise<string> => {
    const file = await bench.put('pass')
    const container = { platform: 'docker', platform_config: { container: 'a/b:1' } } as const
    const manifest = { ...spec.app.manifest, ...container, name, type, entrypoint: file.path }
    return (await bench.io.blocks.push({ manifest, files: [file], register: true, by })).tag
  }
  const submit = async (exposure: Executor['exposure'], app: string, assembler = 'passthrough'): Promise<JobRecord> =>
    await resolveJobRequest(
      ioWith(exposure),
      { ...spec, source: [], app, partitioner: 'passthrough', assembler },
      { id: ID }
    )
  return { bench, run, ioWith, push, submit }
}

it("a member's container needs approval even in the owner's job", async () => {
  const { ioWith, push, submit } = await openBench()
  const [own, app, engine] = [await push('own'), await push('app', 'eve'), await push('engine', 'eve', 'assembler')]
  const refusal = { code: 'NS_E_FORBIDDEN' }
  await expect(submit(CONTAINERS_NOT_OPTED_IN, app)).rejects.toMatchObject(refusal)
  await expect(submit(CONTAINERS_NOT_OPTED_IN, own, engine)).rejects.toMatchObject(refusal)
  const job = newJob(await submit(CONTAINERS_NOT_OPTED_IN, own))
  await expect(resolveReplacementApp(ioWith(CONTAINERS_NOT_OPTED_IN), job, { app })).rejects.toMatchObject(refusal)
  await expect(submit(undefined, app, engine)).resolves.toBeDefined()
  await expect(submit(CONTAINERS_NOT_OPTED_IN, await push('app'))).resolves.toBeDefined()
})

it("a coordinator without a sandbox refuses a member's job", async () => {
  const { bench, push } = await openBench()
  const executors = new Map([['host', { isolation: 'process' } as Executor]])
  const io = { ...bench.io, executors, unsandboxedForOwner: true }
  const engines = { partitioner: 'passthrough', assembler: 'passthrough' }
  const request = { ...simulatedJob(ID).spec, ...engines, source: [], app: await push('app', 'eve') }
  const asMember = { id: ID, user: 'eve' }
  await expect(resolveJobRequest(io, request, asMember)).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  await expect(resolveJobRequest(io, request, { id: ID })).resolves.toBeDefined()
  await expect(resolveJobRequest({ ...io, unsandboxedForOwner: false }, request, asMember)).resolves.toBeDefined()
})

it("a member's container stops running once approval is revoked", async () => {
  const { bench, run, ioWith, push, submit } = await openBench()
  const job = newJob(await submit(undefined, await push('app', 'eve')))
  job.chunks.push({ input: await bench.put('input') } as unknown as Chunk)
  bench.io.state.jobs.set(ID, job)
  for (const exposure of [undefined, CONTAINERS_NOT_OPTED_IN])
    await runReference(
      ioWith(exposure),
      job,
      bench.io.blobs,
      { attempt: { jobId: ID, chunk: 0, epoch: 1 } },
      new AbortController().signal
    )
  expect(run).toHaveBeenCalledOnce()
})

it.each([
  ['of the owner', undefined, 1],
  ['of a member', 'eve', 0]
])("a worker restricted to its owner's containers checks who pushed the block: container %s", async (_, by, runs) => {
  const { push, submit } = await openBench()
  const { spec } = await submit(undefined, await push('app', by))
  const network = new SimulatedNetwork(1, { platforms: [] })
  network.addWorker('home', { taskMs: 100 })
  network.quiet(1000)
  const offered = {
    platforms: ['docker'],
    runtimes: [],
    egress: false,
    exposure: CONTAINERS_NOT_OPTED_IN.text,
    isPrivate: true
  }
  network.onWorker('home', { kind: 'offered', offered })
  const job = simulatedJob(ID, { replicas: 1 })
  network.submit({ ...job, spec: { ...spec, config: job.spec.config } }, 1)
  network.quiet(10_000)
  expect(network.ran.get('home') ?? 0).toBe(runs)
})

it('a stalled job reports a missing opt-in before it reports a pause', async () => {
  const { push, submit } = await openBench()
  const { spec } = await submit(undefined, await push('app', undefined))
  const network = new SimulatedNetwork(1, { platforms: [] })
  network.addWorker('lent', { taskMs: 100 })
  network.quiet(1000)
  const offered = { platforms: ['docker'], runtimes: [], egress: false }
  network.onWorker('lent', {
    kind: 'offered',
    offered: { ...offered, exposure: CONTAINERS_NOT_OPTED_IN.text, exposureRemedy: CONTAINERS_NOT_OPTED_IN.remedy }
  })
  network.onWorker('lent', {
    kind: 'owner',
    news: { rules: rulesOf({ profile: 'always' }), command: { kind: 'pause', release: false } }
  })
  const job = simulatedJob(ID, { replicas: 1 })
  network.submit({ ...job, spec: { ...spec, config: job.spec.config } }, 1)
  network.quiet(10_000)
  const reason = () => network.coordinator.jobs.get(ID)?.record.reason
  expect(reason()?.code).toBe('PLATFORM_NOT_OFFERED')
  expect(reason()?.text).toContain('--containers-of-others')
  network.onWorker('lent', { kind: 'offered', offered })
  network.quiet(10_000)
  expect(reason()?.code).toBe('NO_MATCHING_WORKER')
  expect(reason()?.text).toContain('node resume')
})
