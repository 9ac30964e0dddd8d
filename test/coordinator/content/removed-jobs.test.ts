import { expect, it, onTestFinished, vi } from 'vitest'
import { EffectRunner } from '../../../src/coordinator/io/effect-runner.ts'
import { eraseRemovedJobs } from '../../../src/coordinator/io/content/job-content.ts'
import { JOB_SPECS } from '../../../src/coordinator/tables.ts'
import type { Turn } from '../../../src/coordinator/turn.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { isKept } from '../../support/memory.ts'
import { Bench } from '../support.ts'

// Removed jobs count against no quota, so the number awaiting cleanup is unbounded.

it('the cleanup queue does not retain a removed job', async () => {
  const bench = await Bench.open()
  const runner = new EffectRunner(bench.io)
  let goOn = (): void => undefined
  const slow = new Promise<[]>(resolve => {
    goOn = () => resolve([])
  })
  const list = vi.spyOn(bench.io.images, 'list').mockReturnValue(slow)
  onTestFinished(async () => {
    goOn()
    await runner.close()
    await bench.close()
  })
  const end = async (jobId: string): Promise<void> => {
    await bench.job(jobId, 'CANCELLED')
    await runner.run({ sends: [], effects: [{ kind: 'stop', jobId }] } as unknown as Turn)
  }
  await end('j-first')
  await vi.waitUntil(() => list.mock.calls.length > 0)
  await end('j-removed')
  const removed = new WeakRef(bench.io.state.jobs.get('j-removed') as object)
  bench.io.state.jobs.delete('j-removed')
  expect(await isKept(removed)).toBe(false)
})

it('loads one input list at a time when erasing removed jobs', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const input = await bench.put('input')
  const ids = ['j-a', 'j-b', 'j-c', 'j-d']
  await bench.io.store.batch(ids.map(id => JOB_SPECS.put(id, { ...simulatedJob(id).spec, source: [input] })))
  const lists: WeakRef<object>[] = []
  // A spy would retain the lists.
  const decode = JOB_SPECS.decode.bind(JOB_SPECS)
  onTestFinished(() => void Reflect.deleteProperty(JOB_SPECS, 'decode'))
  JOB_SPECS.decode = text => {
    const spec = decode(text)
    lists.push(new WeakRef(spec.source))
    return spec
  }
  let kept = 0
  vi.spyOn(bench.io.logs, 'remove').mockImplementationOnce(async () => {
    for (const list of lists) kept += Number(await isKept(list))
  })
  await eraseRemovedJobs(bench.io, new AbortController().signal)
  expect(kept).toBeLessThanOrEqual(2)
  expect(await bench.has(input)).toBe(false)
})
