import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { SETUP_LABEL } from '../../../src/runtime/containers/engine-archive.ts'
import { EngineImageStore } from '../../../src/runtime/containers/engine-image-store.ts'
import { type ContainerEngine, containerdRootDir, type EngineInfo } from '../../../src/runtime/containers/engine.ts'
import type { ReadyImage } from '../../../src/runtime/containers/image-store.ts'
import type { TaskFailure } from '../../../src/runtime/failures.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import * as disk from '../../../src/fs/disk-reserve.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { getImage, scratch } from '../support/tasks.ts'

const MIB = 1024 * 1024

it('requires disk space for an image and for the temporary copy that Podman makes', async () => {
  const dataDir = scratch()
  const { image, parts } = makeImage([await tar([{ name: 'a', content: 'a' }])])
  const free = await disk.freeBytes(dataDir)
  const load = async (info: Partial<EngineInfo>, share: number): Promise<void> => {
    const loadImage = async (archive: Readable): Promise<Readable> =>
      Readable.from([(await buffer(archive)).subarray(0, 0)])
    const store = new EngineImageStore({ api: { loadImage, getImage }, info } as unknown as ContainerEngine, scratch())
    const content = {
      from: 'c',
      sender: 'c',
      config: parts.get(image.config.sha256) ?? new Uint8Array(),
      diffIds: [''],
      layer: ({ sha256 }: { readonly sha256: string }) => Readable.from([parts.get(sha256)]),
      keep: () => {},
      chargeInode: () => {},
      isTrusted: true,
      unpackedBytes: () => share * free
    }
    await store.load(image, content, new AbortController().signal)
  }
  await load({ name: 'docker', dataDir, containerdDir: dataDir }, 0.6)
  await expect(load({ name: 'podman', dataDir }, 0.6)).rejects.toThrow(/disk of this machine is full/)
  const apart = { name: 'docker', dataDir: join(dataDir, 'elsewhere'), containerdDir: dataDir } as const
  await expect(load(apart, 1.5)).rejects.toThrow(/disk of this machine is full/)
})

it.each([
  ['version = 2\nroot = "/big/images" # moved\n', '/big/images'],
  ["  root='/big'\r\n[grpc]\n", '/big'],
  ['#root = "/big"\n[plugins]\n  root = "/run/other"\n', '/var/lib/containerd'],
  [undefined, '/var/lib/containerd']
])('containerd with the settings %j keeps images in %s', async (settings, folder) => {
  const file = join(scratch(), 'config.toml')
  if (settings !== undefined) writeFileSync(file, settings)
  expect(await containerdRootDir(file)).toBe(folder)
})

describe.each([
  ['with vfs', { name: 'docker', copiesLayers: true }, 2, 1],
  ['a rootless Podman', { name: 'podman', rootless: true }, 1, 2],
  ['with overlays', { name: 'docker', rootless: true }, 0, 1]
])('an engine, %s,', (_, info, copies, kept) => {
  const storeWith = (bytes: () => number, dataDir: string): EngineImageStore => {
    const api = {
      getImage: () => ({
        inspect: () =>
          Promise.resolve({ Id: 'id', Size: bytes(), Config: { Labels: { [SETUP_LABEL]: '{"volumes":[]}' } } })
      }),
      listImages: () => Promise.resolve([{ RepoTags: ['localhost/nightshift/image:key'], Size: bytes(), Created: 0 }])
    }
    return new EngineImageStore({ api, info: { ...info, dataDir } } as unknown as ContainerEngine, scratch())
  }

  it('creates a container only if its image copies fit on disk', async () => {
    const dataDir = scratch()
    const free = await disk.freeBytes(dataDir)
    let share = 0
    const store = storeWith(() => share * free, dataDir)
    const imageOf = async (part: number): Promise<ReadyImage> => {
      share = part
      return (await store.find('key'))!
    }
    const create = async (image: ReadyImage): Promise<boolean> =>
      await store
        .whileCopied(image, new AbortController().signal, () => Promise.resolve(true))
        .catch((error: TaskFailure) => error.failure.code !== 'DISK_FULL')
    expect(await create(await imageOf(1.5))).toBe(copies === 0)
    expect(await create(await imageOf(0.7))).toBe(copies < 2)
    const small = await imageOf(0.1)
    expect(await Promise.all(Array.from({ length: 16 }, async () => await create(small)))).not.toContain(false)
  })

  it('includes persistent copies in the image size', async () => {
    expect(await storeWith(() => 1000, '').list()).toMatchObject([{ bytes: kept * 1000 }])
  })
})

it('refuses an image with more files than the engine has free inodes', async () => {
  const dataDir = scratch()
  const isDiskLow = vi.spyOn(disk, 'isDiskLow').mockImplementation((_dir, _bytes, files = 0) => files > 100)
  onTestFinished(() => isDiskLow.mockRestore())
  const { image, imagePart } = makeImage([await tar([{ name: `${'d/'.repeat(100)}a`, content: 'a' }])])
  const loadImage = async (archive: Readable): Promise<Readable> => Readable.from([await buffer(archive)])
  const api = { loadImage, getImage, listImages: () => Promise.resolve([]) }
  const store = new EngineImageStore({ api, info: { dataDir } } as unknown as ContainerEngine, scratch())
  const images = await TaskImages.open({
    store,
    rules: DEFAULT_IMAGE_RULES,
    names: undefined,
    dir: dataDir,
    log: vi.fn()
  })
  onTestFinished(() => images.close())
  await expect(images.acquire(image, imagePart, new AbortController().signal)).rejects.toMatchObject({
    failure: { code: 'DISK_FULL' }
  })
})

it('stops streaming a layer when the engine disk is full', async () => {
  const dataDir = scratch()
  const { image } = makeImage([Buffer.alloc(64 * MIB)], { gzip: false })
  const loadImage = async (archive: Readable): Promise<Readable> => Readable.from([await buffer(archive)])
  const store = new EngineImageStore({ api: { loadImage }, info: { dataDir } } as unknown as ContainerEngine, scratch())
  let sent = 0
  const layer = async function* (): AsyncGenerator<Uint8Array> {
    for (; sent < 64; sent++) yield await Promise.resolve(Buffer.alloc(MIB))
  }
  const content = {
    from: 'c',
    sender: 'c',
    config: Buffer.from('{}'),
    diffIds: [''],
    layer,
    keep: () => {},
    chargeInode: () => {},
    isTrusted: true,
    unpackedBytes: () => Infinity
  }
  await expect(store.load(image, content, new AbortController().signal)).rejects.toThrow(/disk of this machine is full/)
  expect(sent).toBeLessThan(16)
})
