import { expect, it, onTestFinished, vi } from 'vitest'
import { JobAccess } from '../../src/coordinator/access/jobs.ts'
import { REMOVED } from '../../src/coordinator/tables.ts'
import { Bench } from '../coordinator/support.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

const ID = `j-${'a'.repeat(16)}`

async function submission(bench: Bench) {
  const file = await bench.put('pass')
  const { spec } = simulatedJob(ID)
  const manifest = { ...spec.app.manifest, entrypoint: file.path }
  const app = `sha256:${(await bench.io.blocks.push({ manifest, files: [file], register: false })).hash}`
  return { ...spec, source: [], app, partitioner: 'passthrough', assembler: 'passthrough' }
}

/** Submits a job and runs `meanwhile` during its validation. */
async function submitLate(meanwhile: (bench: Bench) => Promise<unknown>) {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { blocks } = bench.io
  const request = vi.fn(async () => undefined)
  Object.assign(bench.io, { request })
  const wanted = await submission(bench)
  vi.spyOn(blocks, 'find').mockImplementationOnce(async name => {
    await meanwhile(bench)
    return await blocks.find(name)
  })
  const answer = await new JobAccess(bench.io).submit(wanted, { id: ID }).catch((error: unknown) => error)
  return { answer, request }
}

it('rejects a job whose id was used and removed during validation', async () => {
  const { answer, request } = await submitLate(async ({ io }) => await io.store.batch([REMOVED.put(ID, 0)]))
  expect(request).not.toHaveBeenCalled()
  expect(answer).toMatchObject({ code: 'NS_E_JOB_STATE' })
})

it('rejects a job whose id has an unflushed removal', async () => {
  const { answer, request } = await submitLate(async ({ io }) =>
    Object.assign(io, { flushed: async () => await io.store.batch([REMOVED.put(ID, 0)]) })
  )
  expect(request).not.toHaveBeenCalled()
  expect(answer).toMatchObject({ code: 'NS_E_JOB_STATE' })
})

it('does not resubmit a job that appeared during validation', async () => {
  const { answer, request } = await submitLate(async bench => await bench.job(ID, 'FAILED'))
  expect(request).not.toHaveBeenCalled()
  expect(answer).toMatchObject({ id: ID })
})

it('serializes submissions with the same id', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const request = vi.fn(async () => await bench.job(ID, 'FAILED'))
  Object.assign(bench.io, { request })
  const wanted = await submission(bench)
  const checked: (() => void)[] = []
  vi.spyOn(bench.io.reserve, 'record').mockImplementation(async (_, write) => {
    await new Promise<void>(resolve => {
      if (checked.push(resolve) === 2) for (const goOn of checked) goOn()
    })
    return await write()
  })
  const jobs = new JobAccess(bench.io)
  await Promise.all([jobs.submit(wanted, { id: ID }), jobs.submit(wanted, { id: ID })])
  expect(request).toHaveBeenCalledOnce()
})
