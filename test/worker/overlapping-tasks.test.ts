import { once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { JobBundles } from '../../src/worker/job-bundles.ts'
import { TwoStores } from './support.ts'

describe('a worker with overlapping untrusted tasks', () => {
  let stores: TwoStores
  beforeEach(async () => {
    stores = await TwoStores.open()
  })
  afterEach(async () => {
    await stores.close()
  })

  it('reuses only small apps on a full disk', async () => {
    let diskMiB = 4
    const content = { fetch: () => Promise.resolve(), release: () => undefined }
    const bundles = new JobBundles(stores.there, () => ({ memoryMiB: 1024, diskMiB, outputBytes: 1 }), content)
    const use = async (host: number, size: number, run = () => Promise.resolve()): Promise<void> => {
      const files = [{ path: 'app.wasm', ...(await stores.there.put(Buffer.alloc(size))) }]
      const task = { coordinator: `c${host}`, charged: `192.0.2.${host}`, spec: await stores.spec({ files }) }
      await bundles.use(task, new AbortController().signal, run)
    }
    const whileAllRun = async (): Promise<void> => {
      await use(1, 1_000_000)
      diskMiB = 1
      await expect(use(1, 1_000_000)).rejects.toThrow('not enough disk space')
      await use(4, 1000)
    }
    const apps = [1_000_000, 1_000_000, 1_000_000, 1000]
    await apps.reduce((inner, size, i) => async () => await use(i + 1, size, inner), whileAllRun)()
  })

  it('measures slot time lost waiting for content', async () => {
    let now = 0
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now)
    onTestFinished(() => clock.mockRestore())
    const [spec, recall] = [await stores.spec(), new AbortController()]
    const attempts = await Promise.all([0, 1, 2, 3].map(async chunk => await stores.attempt(chunk, spec)))
    stores.onFetch = async (_, signal) => {
      if (!signal.aborted) await once(signal, 'abort')
      signal.throwIfAborted()
    }
    const results = attempts.map(async attempt => await stores.run(attempt, recall.signal))
    now += 1000
    recall.abort()
    // There are two slots.
    expect((await Promise.all(results)).map(({ held }) => held?.idleMs)).toEqual([500, 500, 500, 500])
  })

  it.each([
    ['share the transfer of an image', false, ['joins', 'joins', 'leaves']],
    ['keep no transfer of an image going by turns on a nearly full disk', true, ['joins', 'leaves', 'joins']]
  ])('lets tasks of a host %s', async (_, isNearlyFull, expected) => {
    const part = { sha256: 'a'.repeat(64), size: 1 }
    const image = { reference: 'x', config: part, layers: [part], architecture: 'amd64' }
    const spec = await stores.spec({ platform: 'docker', container: { image, network: 'none', gpus: [] } })
    const seen: string[] = []
    stores.isNearlyFull = isNearlyFull
    stores.fetchImage = async (_, __, { signal }) => {
      seen.push('joins')
      await once(signal, 'abort')
      seen.push('leaves')
      throw new Error('recalled')
    }
    const start = async (chunk: number, { signal }: AbortController): Promise<{ done: Promise<unknown> }> => {
      const attempt = await stores.attempt(chunk, spec, '')
      const announced = { ...attempt.announced, platform: 'docker' }
      return { done: stores.run({ ...attempt, announced, charged: '192.0.2.1' }, signal) }
    }
    const [first, second] = [new AbortController(), new AbortController()]
    const runs = [await start(0, first)]
    await vi.waitFor(() => expect(seen).toHaveLength(1))
    runs.push(await start(1, second))
    // The app is cached and the input is empty, so there is no disk I/O to wait for.
    await setImmediate()
    first.abort()
    await vi.waitFor(() => expect(seen).toEqual(expected))
    second.abort()
    await Promise.all(runs.map(async ({ done }) => await done))
  })
})
