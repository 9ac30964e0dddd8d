import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { pack } from 'tar-stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { EngineImageStore } from '../../../src/runtime/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import type { ImageStore } from '../../../src/runtime/containers/image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { ImageTree } from '../../../src/runtime/images/image-tree.ts'
import type { Image, ImagePart } from '../../../src/model/machine.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { OwnerWatch, readOwnerSettings } from '../../../src/node/owner-watch.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { removeTree } from '../../../src/fs/remove-tree.ts'
import { makeImage } from '../../containers/support/image.ts'
import { getImage, MIB, scratch } from '../support/tasks.ts'

interface ImageFixture {
  readonly image: Image
  readonly config: Buffer
  readonly layers: readonly Buffer[]
}

/** Builds an image with one layer per text, which prefixes the names of that layer's files and symlinks. */
async function imageOf(
  texts: readonly string[],
  volumes: readonly string[] = [],
  files = 1,
  links = 0
): Promise<ImageFixture> {
  const layers = await Promise.all(
    texts.map(async text => {
      const tar = pack()
      for (let n = 0; n < files; n++) tar.entry({ name: n === 0 ? text : `${text}${n}` }, text)
      for (let n = 0; n < links; n++) tar.entry({ name: `${text}-${n}`, type: 'symlink', linkname: text })
      tar.finalize()
      return await buffer(tar)
    })
  )
  const config = Buffer.from(
    JSON.stringify({ texts, config: { Volumes: Object.fromEntries(volumes.map(path => [path, {}])) } })
  )
  const image = { reference: 'x', architecture: 'amd64', config: partOf(config), layers: layers.map(partOf) }
  return { image, config, layers }
}

function partOf(bytes: Buffer): ImagePart {
  return { sha256: createHash('sha256').update(bytes).digest('hex'), size: bytes.byteLength }
}

/** @param sentLayers number of layers sent before the transfer fails */
async function load(
  store: ImageStore,
  { image, config, layers }: ImageFixture,
  sentLayers = layers.length,
  from = 'c',
  signal = new AbortController().signal
): Promise<void> {
  const content = {
    from,
    sender: from,
    config,
    diffIds: image.layers.map(({ sha256 }) => `sha256:${sha256}`),
    layer: async function* (_: ImagePart, index: number): AsyncGenerator<Uint8Array> {
      if (index >= sentLayers) throw new Error('the coordinator sends no more')
      yield await Promise.resolve(layers[index] ?? Buffer.alloc(0))
    },
    keep: () => {},
    chargeInode: () => {},
    isTrusted: false,
    unpackedBytes: () => 0
  }
  await store.load(image, content, signal)
}

it('a failed transfer removes its layers but keeps shared ones', async () => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const good = await imageOf(['shared', 'own'])
  await load(store, good)
  await expect(load(store, await imageOf(['shared', 'large', 'missing']), 2)).rejects.toThrow('sends no more')
  const kept = good.image.layers.map(({ sha256 }) => sha256).sort()
  expect(readdirSync(join(dir, 'layers')).sort()).toEqual(kept)
  await store.remove(good.image.config.sha256)
  expect(readdirSync(join(dir, 'layers'))).toEqual([])
})

it('loading or removing an image does not read the configs of other images', async () => {
  const dir = scratch()
  const kept = await imageOf(['shared'])
  await load(await DirectoryImageStore.open(dir), kept)
  const store = await DirectoryImageStore.open(dir)
  writeFileSync(join(dir, 'images', kept.image.config.sha256, 'image.json'), 'who reads this fails')
  await expect(load(store, await imageOf(['shared', 'missing']), 1)).rejects.toThrow('sends no more')
  const other = await imageOf(['shared', 'own'])
  await load(store, other)
  await store.remove(other.image.config.sha256)
  expect(await store.list()).toMatchObject([{ key: kept.image.config.sha256 }])
  expect(readdirSync(join(dir, 'layers'))).toEqual(kept.image.layers.map(({ sha256 }) => sha256))
})

it('concurrent and duplicate loads share layers', async () => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const [one, other] = [await imageOf(['shared', 'own']), await imageOf(['shared', 'other'])]
  await Promise.all([one, one, other, one, other].map(async made => await load(store, made)))
  expect(await store.list()).toHaveLength(2)
  expect(readdirSync(join(dir, 'layers'))).toHaveLength(3)
  expect(readdirSync(join(dir, 'images'))).toHaveLength(2)
  for (const { image } of [one, other]) {
    const found = await store.find(image.config.sha256)
    expect(existsSync(join(found?.id ?? '', 'shared'))).toBe(true)
  }
})

it('builds one image at a time per coordinator', async () => {
  const store = await DirectoryImageStore.open(scratch())
  const images = await Promise.all(['a', 'b', 'c'].map(async name => await imageOf([name, `${name}${name}`])))
  const apply = vi.spyOn(ImageTree.prototype, 'apply')
  const build = vi.spyOn(ImageTree.prototype, 'build')
  await Promise.all(images.map(async made => await load(store, made)))
  const [begun, built] = [apply, build].map(({ mock }) => mock.invocationCallOrder) as [number[], number[]]
  const order = [...begun.map(at => ({ at, is: 'layer' })), ...built.map(at => ({ at, is: 'image' }))]
  const one = ['layer', 'layer', 'image']
  expect(order.sort((a, b) => a.at - b.at).map(({ is }) => is)).toEqual([...one, ...one, ...one])
  vi.restoreAllMocks()
})

it('a queued image load aborts immediately', async () => {
  const store = await DirectoryImageStore.open(scratch())
  const ends: ((bytes: number) => void)[] = []
  const build = vi.spyOn(ImageTree.prototype, 'build')
  build.mockImplementationOnce(async () => await new Promise(end => ends.push(end)))
  const first = load(store, await imageOf(['a']))
  await vi.waitFor(() => expect(ends).toHaveLength(1), 60_000)
  const recalled = load(store, await imageOf(['b']), 1, 'c', deadline(200))
  const outcome = await Promise.race([recalled.catch(() => 'gone'), delay(60_000, 'waits', { ref: false })])
  ends[0]?.(0)
  await Promise.allSettled([first, recalled])
  build.mockRestore()
  expect(outcome).toBe('gone')
})

it('an engine unpacks one image at a time per coordinator, even after an abort', async () => {
  /** Callbacks that complete the pending unpacks. */
  const ends: (() => void)[] = []
  const loadImage = async (archive: Readable): Promise<Readable> => {
    if (!(await buffer(archive)).includes('manifest.json')) throw new Error('the archive is broken')
    await new Promise<void>(end => ends.push(end))
    return Readable.from([])
  }
  const api = { loadImage, getImage }
  const store = new EngineImageStore({ api, info: { dataDir: scratch() } } as unknown as ContainerEngine, scratch())
  const config = Buffer.from(
    JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs: { diff_ids: [`sha256:${'0'.repeat(64)}`] } })
  )
  const made = { ...(await imageOf(['a'])), config }
  const recall = new AbortController()
  const loads = [load(store, made, 1, 'c', recall.signal)]
  await vi.waitFor(() => expect(ends).toHaveLength(1), 60_000)
  const waiting = load(store, made, 1, 'c', recall.signal)
  loads.push(load(store, made), load(store, await imageOf(['b']), 1, 'other'))
  await vi.waitFor(() => expect(ends.length).toBeGreaterThan(1), 60_000)
  await delay(100)
  expect(ends).toHaveLength(2)
  recall.abort()
  await expect(waiting).rejects.toThrow('aborted')
  await delay(100)
  expect(ends).toHaveLength(2)
  ends[0]?.()
  await vi.waitFor(() => expect(ends).toHaveLength(3), 60_000)
  for (const end of ends) end()
  await Promise.all(loads)
})

it('a cached image requires proof of possession', async () => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const { image, config, layers } = await imageOf(['x'])
  await load(store, { image, config, layers })
  const images = await TaskImages.open({
    store,
    rules: DEFAULT_IMAGE_RULES,
    names: undefined,
    dir,
    log: () => undefined
  })
  const { signal } = new AbortController()
  const giving = (bytes: Buffer) => () => Promise.resolve(Readable.from([bytes]))
  const guess = images.acquire(image, giving(Buffer.alloc(config.byteLength)), signal, 'knows the hash')
  await expect(guess).rejects.toThrow('does not match its digest')
  const found = await images.acquire(image, giving(config), signal, 'has the image')
  expect(existsSync(join(found.id, 'x'))).toBe(true)
})

it('a cached layer requires proof of possession', async () => {
  const store = await DirectoryImageStore.open(scratch())
  await load(store, await imageOf(['secret']))
  const guess = await imageOf(['secret', 'own'])
  await expect(load(store, guess, 0, 'knows the hash')).rejects.toThrow('sends no more')
  await load(store, guess, 2, 'has the layer')
  expect(await store.list()).toHaveLength(2)
})

it('image size includes implicit directories', async () => {
  const store = await DirectoryImageStore.open(scratch())
  await load(store, await imageOf([`${'d/'.repeat(100)}x`]))
  expect((await store.list())[0]?.bytes).toBeGreaterThan(100 * 4096)
})

it('image size includes the block overhead of small files', async () => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  await load(store, await imageOf(['x'], [], 1000))
  const taken = execFileSync('du', ['-sk', join(dir, 'layers')], { encoding: 'utf8' })
  expect((await store.list())[0]?.bytes).toBeGreaterThan(Number.parseInt(taken) * 1024)
})

it('image size includes the per-image symlinks of shared layers', async () => {
  const store = await DirectoryImageStore.open(scratch())
  await load(store, await imageOf(['x'], [], 1, 1000))
  await load(store, await imageOf(['x'], ['/v'], 1, 1000))
  for (const { bytes } of await store.list()) expect(bytes).toBeGreaterThan(2 * 1000 * 4096)
})

it('no container starts from an image that is being removed', async () => {
  const store = await DirectoryImageStore.open(scratch())
  const { image, ...content } = await imageOf(['x'])
  await load(store, { image, ...content })
  const removed = store.remove(image.config.sha256)
  expect(await store.find(image.config.sha256)).toBeUndefined()
  await removed
})

it('drops image volumes under /proc, /dev and /sys', async () => {
  const store = await DirectoryImageStore.open(scratch())
  const made = await imageOf(
    ['x'],
    ['/data', '/proc/self/root/oldroot/home', '//proc/self/cwd/x', '/./proc/1/root/x', '/dev/fd/3/x', '/sys/x']
  )
  await load(store, made)
  const found = await store.find(made.image.config.sha256)
  expect(found?.volumes).toEqual(['/data'])
  expect(existsSync(join(found?.id ?? '', 'data'))).toBe(true)
})

/** Returns a function that fetches images whose only layer does not match their config. */
async function fetcherOf(layer: Buffer, onRead: () => Promise<void> | void = () => undefined) {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: vi.fn() })
  let count = 0
  return async (from: string, signal = new AbortController().signal): Promise<void> => {
    const rootfs = { diff_ids: [`sha256:${String(++count).padStart(64, '0')}`] }
    const config = Buffer.from(JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs }))
    const image = { reference: 'x', architecture: 'amd64', config: partOf(config), layers: [partOf(layer)] }
    const read = async function* ({ sha256 }: ImagePart): AsyncGenerator<Uint8Array> {
      const isLayer = sha256 !== image.config.sha256
      if (isLayer) await onRead()
      yield isLayer ? layer : config
    }
    await expect(images.acquire(image, part => Promise.resolve(read(part)), signal, from)).rejects.toThrow()
  }
}

it('verifies one layer at a time per coordinator', async () => {
  const ends: (() => void)[] = []
  const fetch = await fetcherOf(Buffer.alloc(1024), async () => await new Promise<void>(end => ends.push(end)))
  const fetches = [fetch('c')]
  await vi.waitFor(() => expect(ends).toHaveLength(1), 60_000)
  fetches.push(fetch('c'), fetch('other'))
  await vi.waitFor(() => expect(ends.length).toBeGreaterThan(1), 60_000)
  await delay(100)
  expect(ends).toHaveLength(2)
  ends[0]?.()
  await vi.waitFor(() => expect(ends).toHaveLength(3), 60_000)
  for (const end of ends) end()
  await Promise.all(fetches)
})

it('hard links and sparse results do not inflate disk usage', async () => {
  const dataDir = scratch()
  const store = await DirectoryImageStore.open(join(dataDir, 'containers', 'unpacked'))
  const images = await TaskImages.open({
    store,
    rules: DEFAULT_IMAGE_RULES,
    names: undefined,
    dir: dataDir,
    log: vi.fn()
  })
  const tar = pack()
  tar.entry({ name: 'file' }, Buffer.alloc(8 * MIB))
  for (let n = 0; n < 1300; n++) tar.entry({ name: `${n}`, type: 'link', linkname: 'file' })
  tar.finalize()
  const { image, imagePart } = makeImage([await buffer(tar)])
  await images.acquire(image, imagePart, new AbortController().signal)
  writeFileSync(join(dataDir, 'containers', 'result'), '')
  truncateSync(join(dataDir, 'containers', 'result'), 100 * MIB)
  const diskBytes = await measuredDisk(dataDir, images.bytes)
  expect(diskBytes).toBeGreaterThan(8 * MIB)
  expect(diskBytes).toBeLessThan(16 * MIB)
})

it('deeply nested results do not break disk usage measurement', async () => {
  const dataDir = scratch()
  const results = join(dataDir, 'containers', 'results')
  onTestFinished(async () => await removeTree(results))
  execFileSync('mkdir', ['-p', join(results, 'task', 'deep/'.repeat(1000))])
  writeFileSync(join(dataDir, 'content'), Buffer.alloc(MIB))
  expect(await measuredDisk(dataDir, 0)).toBe(MIB)
})

async function measuredDisk(dataDir: string, imageBytes: number): Promise<number> {
  let diskBytes = 0
  const watch = await OwnerWatch.start({
    dataDir,
    settings: await readOwnerSettings(dataDir, {}),
    traffic: () => 0,
    containersBytes: () => imageBytes,
    containersCpuMs: () => 0,
    log: { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() },
    post: ({ seen }) => (diskBytes = seen?.diskBytes ?? 0)
  })
  onTestFinished(async () => await watch.close())
  return await vi.waitUntil(() => diskBytes)
}

it.each([
  { what: 'names that grow sixfold when stored', count: 2, names: 200, variable: 0 },
  { what: 'empty layers', count: 20, names: 0, variable: 0 },
  { what: 'its variables', count: 1, names: 0, variable: 500_000 }
])('image size includes $what', async ({ count, names, variable }) => {
  const dir = scratch()
  const store = await DirectoryImageStore.open(dir)
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: vi.fn() })
  const long = `${'\x01'.repeat(250)}/`.repeat(12)
  const config = { Env: [`A=${'a'.repeat(variable)}`] }
  const layers = Array.from({ length: count }, async (_, i) => {
    const tar = pack()
    for (let n = 0; n < names; n++) tar.entry({ name: `${long}${i}-${n}`, type: 'link', linkname: long })
    tar.finalize()
    return Buffer.concat([await buffer(tar), Buffer.alloc(i * 512)])
  })
  const { image, imagePart } = makeImage(await Promise.all(layers), { config })
  await images.acquire(image, imagePart, new AbortController().signal)
  const taken = execFileSync('du', ['-sk', dir], { encoding: 'utf8' })
  expect(images.bytes).toBeGreaterThan(Number.parseInt(taken) * 1024 * 0.8)
})
