import { expect, it, onTestFinished } from 'vitest'
import { resolveJobRequest } from '../../../src/coordinator/io/submit.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { Bench } from '../support.ts'
import buildWhenChanged from '../../support/build.ts'

buildWhenChanged()

it('rejects jobs for a block with a missing file until it is pushed again', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { spec } = simulatedJob('j-aaaaaaaaaaaaaaaa')
  const file = await bench.put('pass')
  const manifest = { ...spec.app.manifest, entrypoint: file.path }
  const { tag } = await bench.io.blocks.push({ manifest, files: [file], register: true })
  const request = { ...spec, source: [], app: tag, partitioner: 'passthrough', assembler: 'passthrough' }
  await bench.io.blobs.delete(file.sha256)
  await expect(resolveJobRequest(bench.io, request)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
  await bench.put('pass')
  await expect(resolveJobRequest(bench.io, request)).resolves.toBeDefined()
})
