import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { imageBlobStore } from '../../../src/coordinator/io/content/job-content.ts'
import { tarArchive } from '../../../src/data/engines/archives.ts'
import { ImageLibrary } from '../../../src/runtime/images/library.ts'
import { Bench } from '../../coordinator/support.ts'

const digestOf = (bytes: Uint8Array): string => `sha256:${createHash('sha256').update(bytes).digest('hex')}`
/** A tar archive without files. */
const LAYER = Buffer.alloc(1024)
const configOf = (author: string): Buffer =>
  Buffer.from(
    JSON.stringify({
      architecture: 'amd64',
      os: 'linux',
      author,
      rootfs: { type: 'layers', diff_ids: [digestOf(LAYER)] }
    })
  )

function libraryOf(bench: Bench, now: () => number, quotaBytes = 3000): ImageLibrary {
  return new ImageLibrary({
    blobs: imageBlobStore(bench.io.blobs, bench.io),
    store: bench.io.store,
    architecture: 'amd64',
    maxBytes: 10_000,
    quotaBytes,
    needed: () => new Set(),
    now,
    log: () => undefined
  })
}

function ownArchive(signal: AbortSignal): AsyncIterable<Uint8Array> {
  const files = {
    'config.json': configOf('owner'),
    'layer.tar': LAYER,
    'manifest.json': Buffer.from('[{"Config":"config.json","Layers":["layer.tar"]}]')
  }
  const entries = Object.entries(files).map(([path, bytes]) => ({
    path,
    size: bytes.length,
    open: async function* () {
      yield bytes
    }
  }))
  return tarArchive(entries, signal)
}

/** Starts a registry that serves one small image under every name. Returns its address. */
async function registryFor(bench: Bench, beforeAnswer = async (): Promise<unknown> => undefined): Promise<string> {
  const blobs = new Map([LAYER, configOf('registry')].map(bytes => [digestOf(bytes), bytes]))
  const [layer, config] = [...blobs].map(([digest, { length: size }]) => ({ digest, size }))
  const registry = createServer(({ url = '' }, response) => {
    const answer = blobs.get(url.split('/').at(-1) ?? '') ?? JSON.stringify({ config, layers: [layer] })
    void beforeAnswer().then(() => response.end(answer))
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  onTestFinished(async () => {
    registry.close()
    await bench.close()
  })
  return `127.0.0.1:${(registry.address() as AddressInfo).port}`
}

it.each([true, false])('a registry cannot claim a local blob as a layer (guest: %s)', async isForGuest => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    vi.unstubAllGlobals()
    await bench.close()
  })
  const { sha256, size } = await bench.put('the salary of ada')
  const config = configOf('eve')
  const manifest = {
    config: { digest: digestOf(config), size: config.length },
    layers: [{ digest: `sha256:${sha256}`, size }]
  }
  vi.stubGlobal('fetch', async (url: URL | string) => {
    if (String(url).endsWith(sha256)) return new Response(null, { status: 404 })
    return new Response(String(url).includes('/blobs/') ? config.toString() : JSON.stringify(manifest))
  })
  const { signal } = new AbortController()
  const library = libraryOf(bench, () => 0)
  await expect(library.ensure('1.1.1.1/app', { isForGuest, signal })).rejects.toThrow(sha256.slice(0, 12))
  expect(await library.list()).toEqual([])
})

it('an interrupted pull reuses completed layers, even for a guest', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    vi.unstubAllGlobals()
    await bench.close()
  })
  const layers = [LAYER, Buffer.alloc(2048)]
  const rootfs = { diff_ids: layers.map(digestOf) }
  const config = Buffer.from(JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs }))
  const partOf = (bytes: Buffer): object => ({ digest: digestOf(bytes), size: bytes.length })
  let served = [config, LAYER]
  vi.stubGlobal('fetch', async (url: URL | string) => {
    if (!String(url).includes('/blobs/')) return Response.json({ config: partOf(config), layers: layers.map(partOf) })
    const found = served.find(bytes => String(url).endsWith(digestOf(bytes)))
    return found === undefined ? new Response(null, { status: 503 }) : new Response(found.toString())
  })
  const library = libraryOf(bench, () => 0)
  const options = { isForGuest: true, signal: new AbortController().signal }
  await expect(library.ensure('1.1.1.1/app', options)).rejects.toThrow('503')
  served = [config, ...layers.slice(1)]
  expect((await library.ensure('1.1.1.1/app', options)).layers).toHaveLength(2)
})

it('limits the image count and shares records between concurrent readers', async () => {
  const bench = await Bench.open()
  const name = `${await registryFor(bench)}/app`
  let now = 0
  const image = await libraryOf(bench, () => ++now).ensure(name, new AbortController())
  await bench.io.store.batch(
    Array.from({ length: 2000 }, (_, tag) => {
      const stored = { image: { ...image, reference: `${name}:${tag}` }, origin: 'registry', usedAt: 0 }
      return { key: `image/${name}:${tag}`, value: JSON.stringify(stored) }
    })
  )
  const library = libraryOf(bench, () => ++now, 20 * 1024 ** 3)
  await library.ensure(`${name}:last`, new AbortController())
  const [one, other] = await Promise.all([library.list(), library.list()])
  expect(one.length).toBeLessThanOrEqual(1000)
  expect(one[0]).toBe(other[0])
  expect(await libraryOf(bench, () => ++now).list()).toEqual(one)
})

it('retries a failed read of the image list', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const library = libraryOf(bench, () => 0)
  vi.spyOn(bench.io.store, 'range').mockImplementationOnce(() => {
    throw new Error('too many open files')
  })
  await expect(library.list()).rejects.toThrow('too many open files')
  expect(await library.list()).toEqual([])
})

it('never evicts an imported image for pulled ones', async () => {
  const bench = await Bench.open()
  const registry = await registryFor(bench)
  let now = 0
  const library = libraryOf(bench, () => ++now)
  const { signal } = new AbortController()
  await library.import(ownArchive(signal), 'own:1', signal)
  for (const tag of [1, 2, 3]) await library.ensure(`${registry}/app:${tag}`, { signal })
  const names = (await library.list()).map(({ image }) => image.reference.replace(/^.*\//, ''))
  expect(names.sort()).toEqual(['app:3', 'own:1'])
})

it.each([
  ['new', false],
  ['here already', true]
])('pulling an image that is %s does not overwrite a concurrent import', async (_, isHere) => {
  const bench = await Bench.open()
  const library = libraryOf(bench, () => 0)
  const { signal } = new AbortController()
  let meanwhile = async (): Promise<unknown> => undefined
  const name = `${await registryFor(bench, async () => await meanwhile())}/app`
  if (isHere) await library.ensure(name, { signal })
  meanwhile = async () => await library.import(ownArchive(signal), name, signal)
  await library.ensure(name, { signal })
  const own = [{ origin: 'import', image: { config: { sha256: digestOf(configOf('owner')).slice(7) } } }]
  expect(await library.list()).toMatchObject(own)
  expect(await libraryOf(bench, () => 0).list()).toMatchObject(own)
})

it.each([
  ['its config', { config: 2 ** 50, layer: LAYER.length }],
  ['a cached layer', { config: configOf('registry').length, layer: 0 }]
])('verifies the declared size of %s, which drives eviction', async (_, sizes) => {
  const bench = await Bench.open()
  const bytes = configOf('registry')
  const manifest = {
    config: { digest: digestOf(bytes), size: sizes.config },
    layers: [{ digest: digestOf(LAYER), size: sizes.layer }]
  }
  const registry = createServer(({ url = '' }, response) => {
    response.end(url.includes('/manifests/') ? JSON.stringify(manifest) : bytes)
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  onTestFinished(async () => {
    registry.close()
    await bench.close()
  })
  const library = libraryOf(bench, () => 0)
  await library.import(ownArchive(new AbortController().signal), 'own', new AbortController().signal)
  const pulled = library.ensure(`127.0.0.1:${(registry.address() as AddressInfo).port}/app`, new AbortController())
  await expect(pulled).rejects.toThrow(/does not have the \d+ bytes/)
})
