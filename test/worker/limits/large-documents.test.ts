import { afterEach, beforeEach, expect, it } from 'vitest'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { MAX_DOCUMENT_BYTES } from '../../../src/runtime/images/manifests.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import type { BlobRef } from '../../../src/model/services.ts'
import { scratch } from '../../runtime/support/tasks.ts'
import { TwoStores } from '../support.ts'

// Parsing a maximum-size document can block a node for a second, and the failed task costs its coordinator nothing.

let stores: TwoStores
beforeEach(async () => {
  stores = await TwoStores.open()
})
afterEach(async () => {
  await stores.close()
})

async function largeDocuments(bytes: number): Promise<readonly BlobRef[]> {
  return await Promise.all(['a', 'b', 'c', 'd'].map(async text => await stores.there.put(Buffer.alloc(bytes, text))))
}

it.each([
  ['rate-limits large task specifications per untrusted host', 'host', 2],
  ['reads all specifications of the own coordinator', 'coordinator', 4]
])('%s, without blocking other hosts', async (_, charged, read) => {
  const specs = await largeDocuments(LIMITS.specBytes)
  const asked: string[] = []
  stores.onFetch = ({ sha256 }) => Promise.resolve(void asked.push(sha256))
  const attempts = await Promise.all(specs.map(async (spec, chunk) => await stores.attempt(chunk, spec)))
  const recall = new AbortController()
  const runs = attempts.map(async attempt => await stores.run({ ...attempt, charged }, recall.signal))
  await Promise.all(runs.slice(0, read))
  const other = { ...(await stores.attempt(9, await stores.spec())), coordinator: 'other', charged: 'other host' }
  expect(await stores.run(other)).toMatchObject({ ok: true })
  recall.abort()
  await Promise.all(runs)
  expect(specs.filter(({ sha256 }) => asked.includes(sha256))).toHaveLength(read)
})

it('rate-limits large image configs per host', async () => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: () => {} })
  const recall = new AbortController()
  const asked: string[] = []
  const load = async (config: BlobRef, host: string): Promise<unknown> => {
    const image = { reference: 'x', architecture: 'amd64', config, layers: [config] }
    const source = ({ sha256 }: BlobRef) => {
      asked.push(host)
      return Promise.resolve(stores.there.open(sha256))
    }
    return await images.acquire(image, source, recall.signal, host, config.sha256).catch((error: unknown) => error)
  }
  const loads = (await largeDocuments(MAX_DOCUMENT_BYTES)).map(async config => await load(config, 'host'))
  // Which two go first depends on disk timing.
  const first = await Promise.race(loads.map(async (one, i) => await one.then(() => i)))
  await Promise.race(loads.toSpliced(first, 1))
  await load(await stores.there.put(Buffer.from('{}')), 'other host')
  recall.abort()
  await Promise.all(loads)
  images.close()
  expect(asked).toEqual(['host', 'host', 'other host'])
})
