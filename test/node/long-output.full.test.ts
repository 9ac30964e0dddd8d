import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { mirroredValues } from '../../src/storage/mirror-files.ts'
import { nodesOfEachTest } from '../support/nodes-of-test.ts'
import { Api, ended } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'

const nodes = nodesOfEachTest()

const FILES = 3500
const ASSEMBLER = `
import os
os.chdir(os.environ['OUTPUT_DIR'])
for i in range(${FILES}): open(f'{i:0250}', 'w').close()
`

it('stores a long output list in small records and deletes them with the job', async () => {
  const { dataDir } = await nodes.start('coordinator', 'coordinator', ['--no-containers'])
  const api = await Api.of(dataDir)
  const { hash } = (await api.call('POST', '/v1/dev/blocks', {
    manifest: {
      ...{ name: 'many', version: '1.0', type: 'assembler', description: '', entrypoint: 'main.py' },
      ...{ platform: 'python-wasm', platform_config: {}, device_requirements: {}, determinism: 'bitwise' }
    },
    files: [{ path: 'main.py', ...(await api.upload(Buffer.from(ASSEMBLER))) }],
    register: false
  })) as { hash: string }
  const { id } = (await api.submit({
    name: 'many',
    app: await pushWasm(api, 'noop', await compileWat(NOOP)),
    partitioner: 'replicate',
    assembler: `sha256:${hash}`,
    params: { partitioner: { n: 1 }, app: {}, assembler: {} },
    config: { trust: 'local' }
  })) as { id: string }
  expect(await api.waitFor(id, ended, 120_000)).toMatchObject({ state: 'COMPLETED', outputs: FILES })
  expect((await api.outputs(id)).map(({ path }) => Number(path))).toEqual(Array.from({ length: FILES }, (_, i) => i))

  const records = async () => [...(await mirroredValues(join(dataDir, 'mirror'), 'outputs/')).values()]
  expect(Math.max(...(await records()).map(text => text.length))).toBeLessThan(400_000)
  await api.call('DELETE', `/v1/computing/jobs/${id}`)
  await vi.waitFor(async () => expect(await records()).toHaveLength(0), { timeout: 30_000, interval: 500 })
})
