import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import zlib from 'node:zlib'
import { afterAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { EngineImageStore } from '../../../src/runtime/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { ImageTree } from '../../../src/runtime/images/image-tree.ts'
import { decompressor, verifiedLayer } from '../../../src/runtime/images/layers.ts'
import { withImageMemoryBudget } from '../../../src/runtime/images/memory-budget.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { type Entry, makeImage, tar } from '../../containers/support/image.ts'
import { scratch } from '../support/tasks.ts'

// Test files share a module cache, so isolate the mocked modules.
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

const MIB = 1024 ** 2

// Gives an image memory budget of 40 MiB.
vi.mock('node:v8', async original => ({
  ...(await original<object>()),
  getHeapStatistics: () => ({ heap_size_limit: 80 * 1024 ** 2 })
}))

const partOf = (bytes: Buffer) => ({ sha256: createHash('sha256').update(bytes).digest('hex'), size: bytes.length })

/** Resolves when the whole budget is free. */
async function allFree(): Promise<void> {
  const takeAll = (keep: (characters: number) => void): Promise<void> => Promise.resolve(keep(20 * MIB - 128))
  await vi.waitFor(async () => await withImageMemoryBudget(new AbortController().signal, takeAll))
}

beforeEach(allFree)

/** Reserves all but `bytes` of the budget, in parts too small to be evicted. */
function reserveAllBut(bytes: number): void {
  const ended = new Promise<void>(resolve => onTestFinished(() => resolve()))
  const part = 32 * 1024
  for (let taken = bytes; taken < 40 * MIB; taken += part)
    void withImageMemoryBudget(new AbortController().signal, async keep => {
      keep((part - 256) / 2)
      await ended
    })
}

/** Loads an image with one symlink per name. */
async function load(store: DirectoryImageStore, from: string, names: readonly string[]): Promise<void> {
  const layer = await tar(names.map(name => ({ name, type: 'symlink', linkname: 'x' })))
  const config = Buffer.from(JSON.stringify({ from }))
  const part = partOf(layer)
  await store.load(
    { reference: 'x', architecture: 'amd64', config: partOf(config), layers: [part] },
    {
      from,
      sender: from,
      config,
      diffIds: [`sha256:${part.sha256}`],
      layer: () => Readable.from([layer]),
      keep: () => {},
      chargeInode: () => {},
      isTrusted: false,
      unpackedBytes: () => 0
    },
    new AbortController().signal
  )
}

const files = (count: number): string[] => Array.from({ length: count }, (_, n) => `${n}`)
const folders = (count: number): string[] => files(count / 30).map(name => `${name}/${'d/'.repeat(29)}x`)

it.each([
  ['files', files],
  ['folders', folders]
])('image %s from all hosts share a memory budget, and the largest load is evicted', async (_, namesOf) => {
  // Enough for about 500 names.
  reserveAllBut(128 * 1024)
  const store = await DirectoryImageStore.open(scratch())
  const build = vi.spyOn(ImageTree.prototype, 'build')
  onTestFinished(() => build.mockRestore())
  let resume = (): void => undefined
  build.mockImplementationOnce(async function (this: ImageTree, dir, signal) {
    await new Promise<void>(resolve => (resume = resolve))
    return await this.build(dir, signal)
  })
  const large = load(store, 'one host', namesOf(360))
  await vi.waitFor(() => expect(build).toHaveBeenCalled())
  await load(store, 'another', namesOf(180))
  resume()
  await expect(large).rejects.toThrow('more files than this machine has memory for')
  // Both loads have released their memory.
  await load(store, 'one host', namesOf(360))
  expect(await store.list()).toHaveLength(2)
})

/** Returns a function that starts an engine load and resolves when it awaits the last layer. Errors go to `failed`. */
async function engineImages(
  failed: string[],
  stalls = true
): Promise<(from: string, layer: Buffer, padding?: number) => unknown> {
  const api = {
    listImages: () => Promise.resolve([]),
    getImage: () => ({ inspect: () => Promise.reject(Object.assign(new Error('none'), { statusCode: 404 })) }),
    loadImage: async (archive: Readable) => Readable.from([await buffer(archive)])
  }
  const dir = scratch()
  const store = new EngineImageStore(
    { api, info: { name: 'docker', dataDir: dir } } as unknown as ContainerEngine,
    scratch()
  )
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: () => {} })
  const end = new AbortController()
  const loads: Promise<unknown>[] = []
  onTestFinished(async () => {
    end.abort()
    await Promise.all(loads)
    images.close()
  })
  const last = await tar([])
  return async (from, layer, padding = 0) => {
    const { image, imagePart } = makeImage([layer, last], { config: { number: loads.length } })
    const config = Buffer.concat([await buffer(await imagePart(image.config)), Buffer.alloc(padding, ' ')])
    await new Promise<void>(resolve => {
      const source: Parameters<TaskImages['acquire']>[1] = async (part, signal) => {
        if (part === image.layers[0] || (!stalls && part === image.layers[1])) return await imagePart(part)
        if (part !== image.layers[1]) return Readable.from([config])
        resolve()
        if (!signal.aborted) await once(signal, 'abort')
        throw signal.reason
      }
      const load = images.acquire({ ...image, config: partOf(config) }, source, AbortSignal.any([end.signal]), from)
      loads.push(load.catch((error: Error) => failed.push(`${from}: ${error.message}`)).then(() => resolve()))
    })
  }
}

const long = (count: number, entry: Omit<Entry, 'name'>, chars: number): Entry[] =>
  files(count).map(name => ({ name: name.padEnd(chars, 'n'), ...entry }))

it.each<[string, readonly Entry[], number]>([
  ['links', long(300, { type: 'symlink', linkname: 'x'.repeat(99) }, 99), 0],
  ['folders', long(450, { type: 'directory' }, 200), 0],
  ['config', [], MIB]
])('charges the %s of an engine image to the memory budget', async (_, entries, padding) => {
  reserveAllBut(MIB / 8)
  const failed: string[] = []
  const begin = await engineImages(failed, false)
  await begin('host', await tar(entries), padding)
  await vi.waitFor(() => expect(failed).toEqual([expect.stringMatching(/has memory for/)]))
})

it('evicts a host with many small images before one with a single larger image', async () => {
  const failed: string[] = []
  const begin = await engineImages(failed)
  reserveAllBut(2 * MIB)
  await begin('honest', await tar([]), MIB / 8)
  for (let i = 0; i < 24; i++) await begin('flood', await tar([]), MIB / 16)
  expect(new Set(failed.map(text => text.split(':')[0]))).toEqual(new Set(['flood']))
})

it('charges zstd decoders while they are open', async () => {
  const open = (): Readable => decompressor(Buffer.from('28b52ffd', 'hex')) as unknown as Readable
  await once(open().destroy(), 'close')
  const [first, second] = [open(), open()]
  await expect(once(first, 'close')).rejects.toThrow('has memory for')
  await once(second.destroy(), 'close')
  const layer = zlib.zstdCompressSync(await tar([]))
  const pieces = Readable.from([layer.subarray(0, 8), layer.subarray(8)])
  for await (const _ of verifiedLayer(partOf(layer), '', pieces, { bytes: MIB })) break
  await allFree()
})
