import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { expect, it, onTestFinished } from 'vitest'
import { heapBytes } from '../../support/memory.ts'
import { localNetwork } from '../../support/network.ts'

// Member quotas count what `memoryOf` measures, so nothing may be retained in a larger representation.

const MANIFEST = { name: 'a', version: '1.0', platform: 'wasm', entrypoint: 'a.wasm' }

async function archiveOf(manifest: object, template?: string): Promise<{ readonly data: string }> {
  const tar = pack()
  tar.entry({ name: 'manifest.json' }, JSON.stringify(manifest))
  tar.entry({ name: 'app/a.wasm' }, 'a')
  if (template !== undefined) tar.entry({ name: 'template.json' }, template)
  tar.finalize()
  return { data: (await buffer(tar)).toString('base64') }
}

/** Heap bytes retained per call, after as many warm-up calls. */
async function retainedBytesPerCall(times: number, call: (i: number) => Promise<unknown>): Promise<number> {
  for (let i = 0; i < times; i++) await call(i)
  const before = heapBytes()
  for (let i = 0; i < times; i++) await call(times + i)
  return (heapBytes() - before) / times
}

it('retains no memory for duplicate keys in an archived template', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  const list = Array.from({ length: 100 }, () => `{${'"9000":0,'.repeat(1000)}"9000":0}`).join()
  const push = async (i: number): Promise<unknown> => {
    const template = `{"id":"t${i}","app":"a","params":{"app":{"list":[${list}]}}}`
    return await api.call('POST', '/v1/dev/apps', await archiveOf(MANIFEST, template))
  }
  expect(await retainedBytesPerCall(3, push)).toBeLessThan(3_000_000)
})

it.each([
  ['draft', false],
  ['job', true]
])('does not store the integer keys of a %s as a dense array', async (_, run) => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  const numbers = { 1000: 0, 2000: 0, 3200: 0 }
  await api.call('POST', '/v1/dev/apps', await archiveOf({ ...MANIFEST, ...numbers, platform_config: numbers }))
  const place = { ...numbers, dataSourceDescriptor: 'bypass', params: numbers }
  const job = { app: 'a', run, config: { ...numbers, budget: '0' }, dataSource: place, dataDestination: place }
  const create = async (): Promise<unknown> => await api.call('POST', '/v1/computing/jobs', job)
  expect(await retainedBytesPerCall(100, create)).toBeLessThan(45_000)
})
