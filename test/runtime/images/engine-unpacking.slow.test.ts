import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { SETUP_LABEL } from '../../../src/runtime/containers/engine-archive.ts'
import { EngineImageStore } from '../../../src/runtime/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { scratch } from '../support/tasks.ts'

const NOT_FOUND = Object.assign(new Error('no such image'), { statusCode: 404 })
const ID = 'f'.repeat(64)

/** Fakes Docker with the containerd store, which tags an image before unpacking and keeps the tag on failure. */
async function openEngine() {
  const { image, imagePart } = makeImage([await tar([{ name: 'a', content: 'a' }])])
  const key = image.config.sha256
  const tag = `localhost/nightshift/image:${key}`
  const loads: { archive: string; answer: (text: string) => void }[] = []
  const engine = { hasName: false, answersAtOnce: false, loads, endedEarly: 0 }
  const Config = { Labels: { [SETUP_LABEL]: '{"volumes":[]}' } }
  const api = {
    listImages: () => Promise.resolve([]),
    getImage: (name: string) => ({
      inspect: () => {
        const isFound = engine.hasName && [tag, `sha256:${ID}`].includes(name)
        return isFound ? Promise.resolve({ Id: `sha256:${ID}`, RepoTags: [tag], Config }) : Promise.reject(NOT_FOUND)
      },
      remove: () => Promise.resolve((engine.hasName = false))
    }),
    loadImage: async (stream: Readable, { abortSignal }: { abortSignal?: AbortSignal }) => {
      const archive = (await buffer(stream)).toString('latin1')
      abortSignal?.throwIfAborted()
      if (!archive.includes('manifest.json')) throw new Error(`broken archive ${++engine.endedEarly}`)
      engine.hasName = true
      const answered = new Promise<string>(answer => void loads.push({ archive, answer }))
      return Readable.from([engine.answersAtOnce ? '' : await answered])
    }
  }
  const dir = scratch()
  const info = { name: 'docker', dataDir: dir, architecture: 'riscv64' }
  const store = new EngineImageStore({ api, info } as unknown as ContainerEngine, scratch())
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: () => {} })
  onTestFinished(() => images.close())
  const acquire = async (from: string, signal = new AbortController().signal, begun = Promise.resolve()) =>
    await images.acquire(image, async part => await begun.then(async () => await imagePart(part)), signal, from)
  /** Resolves when the engine has received the whole archive. */
  const send = async (from: string, signal?: AbortSignal) => {
    const count = engine.loads.length
    const ready = acquire(from, signal)
    return { ready, ...(await vi.waitUntil(() => engine.loads[count], { interval: 5 })) }
  }
  return { engine, images, store, key, send, acquire }
}

// The engine would unpack it again for each container, with no disk space check.
describe('an image that an engine has not unpacked', () => {
  it('is not found during unpacking', async () => {
    const { store, key, send } = await openEngine()
    const { ready, answer } = await send('a')
    expect(await store.find(key)).toBeUndefined()
    expect(await store.find(ID)).toBeUndefined()
    answer('')
    await ready
    expect(await store.find(key)).toBeDefined()
  })

  it('is removed when the engine reports an unpack error', async () => {
    const { engine, send } = await openEngine()
    const { ready, answer } = await send('a')
    answer('{"stream":"Loaded image: name\\n"}\r\n{"stream":"Error unpacking image name: no \\"such\\" file\\n"}\r\n')
    await expect(ready).rejects.toThrow(/rejected it: .*such.* file/)
    expect(engine.hasName).toBe(false)
  })

  it('cannot result from an architecture mismatch', async () => {
    const { ready, archive, answer } = await (await openEngine()).send('a')
    answer('')
    await ready
    expect(archive).toContain('"architecture":"riscv64"')
  })
})

// Docker would keep the first copy untagged, outside any quota.
describe('an image is not loaded twice', () => {
  it('when an earlier transfer from another host finishes later', async () => {
    const { engine, send, acquire } = await openEngine()
    let resume = (): void => {}
    const late = acquire('b', undefined, new Promise(resolve => (resume = resolve)))
    const { ready, answer } = await send('a')
    answer('')
    await ready
    engine.answersAtOnce = true
    resume()
    await late
    expect(engine.loads).toHaveLength(1)
  })

  it('when its host retries after a recall', async () => {
    const { engine, send, acquire } = await openEngine()
    const recall = new AbortController()
    const { ready, answer } = await send('a', recall.signal)
    recall.abort()
    await expect(ready).rejects.toThrow('aborted')
    const again = acquire('a')
    await setImmediate()
    engine.answersAtOnce = true
    answer('')
    await again
    expect(engine.loads).toHaveLength(1)
  })
})

it('ends a failed archive cleanly, as Docker keeps aborted uploads for a day', async () => {
  const { engine, images } = await openEngine()
  const { image, imagePart } = makeImage([await tar([{ name: 'b', content: 'b' }])])
  const source: typeof imagePart = async part =>
    part === image.config ? await imagePart(part) : await Promise.reject(new Error('its sender has left'))
  await expect(images.acquire(image, source, new AbortController().signal, 'a', 'a', true)).rejects.toThrow(/has left/)
  await vi.waitFor(() => expect(engine.endedEarly).toBe(1))
})
