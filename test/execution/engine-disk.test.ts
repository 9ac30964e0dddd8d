import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { EngineImageStore } from '../../src/execution/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../src/execution/containers/engine.ts'
import { freeBytes } from '../../src/util/files/disk-reserve.ts'
import { makeImage, tar } from '../containers/support/image.ts'
import { scratch } from './support/tasks.ts'

it('Podman gets no image where the disk has no room for the copy that it makes first', async () => {
  const dataDir = scratch()
  const { image, parts } = makeImage([await tar([{ name: 'a', content: 'a' }])])
  const unpacked = 0.6 * (await freeBytes(dataDir))
  const load = async (name: string): Promise<void> => {
    const loadImage = async (archive: Readable): Promise<Readable> =>
      Readable.from([(await buffer(archive)).subarray(0, 0)])
    const store = new EngineImageStore({ api: { loadImage }, info: { name, dataDir } } as unknown as ContainerEngine)
    const content = {
      from: 'c',
      config: parts.get(image.config.sha256) ?? new Uint8Array(),
      diffIds: [''],
      layer: ({ sha256 }: { readonly sha256: string }) => Readable.from([parts.get(sha256)]),
      unpackedBytes: () => unpacked
    }
    await store.load(image, content, new AbortController().signal)
  }
  await load('docker')
  await expect(load('podman')).rejects.toThrow(/disk of this machine is full/)
})
