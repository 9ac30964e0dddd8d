import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { afterAll, expect, it, onTestFinished, vi } from 'vitest'
import { FolderImageStore } from '../../src/execution/containers/folder-image-store.ts'
import { ImageTree } from '../../src/images/image-tree.ts'
import { scratch } from './support/tasks.ts'

// test files share the modules that they load, and these are for this one alone
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

// a machine with room for about 500 names
vi.mock('node:v8', async original => ({
  ...(await original<object>()),
  getHeapStatistics: () => ({ heap_size_limit: 256 * 1024 })
}))

/** Loads an image with a link of each name. */
async function load(store: FolderImageStore, from: string, names: readonly string[]): Promise<void> {
  const tar = pack()
  for (const name of names) tar.entry({ name, type: 'symlink', linkname: 'x' })
  tar.finalize()
  const [layer, config] = [await buffer(tar), Buffer.from(JSON.stringify({ from }))]
  const partOf = (bytes: Buffer) => ({ sha256: createHash('sha256').update(bytes).digest('hex'), size: bytes.length })
  const part = partOf(layer)
  await store.load(
    { reference: 'x', architecture: 'amd64', config: partOf(config), layers: [part] },
    { from, config, diffIds: [`sha256:${part.sha256}`], layer: () => Readable.from([layer]), unpackedBytes: () => 0 },
    new AbortController().signal
  )
}

const files = (count: number): string[] => Array.from({ length: count }, (_, n) => `${n}`)
const folders = (count: number): string[] => files(count / 30).map(name => `${name}/${'d/'.repeat(29)}x`)

it.each([
  ['files', files],
  ['folders', folders]
])('the %s of images from all hosts share their memory, and the largest gives way', async (_, namesOf) => {
  const store = await FolderImageStore.open(scratch())
  const build = vi.spyOn(ImageTree.prototype, 'build')
  onTestFinished(() => build.mockRestore())
  let goOn = (): void => undefined
  build.mockImplementationOnce(async function (this: ImageTree, dir, signal) {
    await new Promise<void>(resolve => (goOn = resolve))
    return await this.build(dir, signal)
  })
  const large = load(store, 'one host', namesOf(360))
  await vi.waitFor(() => expect(build).toHaveBeenCalled(), 20_000)
  await load(store, 'another', namesOf(180))
  goOn()
  await expect(large).rejects.toThrow('more files than this machine has memory for')
  // neither keeps any of it
  await load(store, 'one host', namesOf(360))
  expect(await store.list()).toHaveLength(2)
})
