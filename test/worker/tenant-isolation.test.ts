import { createHash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { DirectoryImageStore } from '../../src/runtime/containers/directory-image-store.ts'
import { TaskImages } from '../../src/runtime/containers/task-images.ts'
import type { Image, ImagePart } from '../../src/model/machine.ts'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import type { TaskResult } from '../../src/worker/state.ts'
import { scratch } from '../runtime/support/tasks.ts'
import { TwoStores } from './support.ts'

// Peers behind the same relay, proxy or NAT count as one host.

let stores: TwoStores
let images: TaskImages
beforeEach(async () => {
  stores = await TwoStores.open()
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: () => undefined })
  stores.fetchImage = async (image, from, { imagePart, signal }, sender) => {
    await images.acquire(image, imagePart, signal, from, sender)
    return () => images.release(image)
  }
})
afterEach(async () => {
  images.close()
  await stores.close()
})

/** All these images share one layer. */
async function imageOf(comment: string): Promise<Image> {
  const tar = pack()
  tar.entry({ name: 'secret', mtime: new Date(0) }, 'of its owner')
  tar.finalize()
  const layer = await buffer(tar)
  const rootfs = { diff_ids: [`sha256:${createHash('sha256').update(layer).digest('hex')}`] }
  const config = await stores.there.put(
    Buffer.from(JSON.stringify({ architecture: 'amd64', os: 'linux', comment, rootfs }))
  )
  return { reference: 'x', architecture: 'amd64', config, layers: [await stores.there.put(layer)] }
}

async function run(coordinator: string, image: Image): Promise<TaskResult> {
  const spec = await stores.spec({ platform: 'docker', container: { image, network: 'none', gpus: [] } })
  const attempt = await stores.attempt(0, spec)
  const announced = { ...attempt.announced, platform: 'docker' }
  return await stores.run({ ...attempt, coordinator, charged: 'relay', announced })
}

it.each([
  ['an image', 'private'],
  ['a layer', 'made by the thief']
])('does not share %s with a coordinator on the same host that only knows its hash', async (_, comment) => {
  const image = await imageOf('private')
  expect(await run('owner', image)).toMatchObject({ ok: true })
  const secret = [image.config, ...image.layers].map(({ sha256 }) => sha256)
  stores.onFetch = ({ sha256 }) =>
    secret.includes(sha256) ? Promise.reject(new Error('it does not have that')) : Promise.resolve()
  expect(await run('thief', await imageOf(comment))).toMatchObject({
    ok: false,
    message: expect.stringContaining('it does not have that') as string
  })
  expect(stores.tasks).toHaveLength(1)
  expect(await run('owner', image)).toMatchObject({ ok: true })
})

it('a forged image with the same config does not poison the genuine one', async () => {
  const image = await imageOf('public')
  const forgedImage = { ...image, layers: [await stores.there.put(Buffer.alloc(1024))] }
  const { signal } = new AbortController()
  const source = async ({ sha256 }: ImagePart) => await Promise.resolve(stores.there.open(sha256))
  // The forged image is still loading when the genuine one is requested.
  const found = vi.spyOn(DirectoryImageStore.prototype, 'find')
  onTestFinished(() => found.mockRestore())
  found.mockResolvedValueOnce(undefined).mockResolvedValueOnce(undefined)
  const loads = await Promise.allSettled(
    [forgedImage, image].map(async it => await images.acquire(it, source, signal, 'c'))
  )
  expect(loads.map(({ status }) => status)).toEqual(['rejected', 'fulfilled'])
})

it('gives two coordinators separate runners for the same app', async () => {
  const task = await stores.attempt(0, await stores.spec())
  for (const coordinator of ['one', 'another']) await stores.run({ ...task, coordinator, charged: 'relay' })
  expect(new Set(stores.tasks.map(({ bundleKey }) => bundleKey)).size).toBe(2)
})

it('gives two users of one coordinator separate runners', async () => {
  const task = await stores.attempt(0, await stores.spec())
  for (const whose of [{}, { member: 'one' }, { member: 'another' }]) await stores.run({ ...task, ...whose })
  expect(new Set(stores.tasks.map(({ bundleKey }) => bundleKey)).size).toBe(3)
})
