import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { LIMITS } from '../../src/model/limits.ts'
import type { FailedOutcome, TaskSpec } from '../../src/model/task.ts'
import { localKey } from '../../src/worker/attempts.ts'
import { JobBundles } from '../../src/worker/job-bundles.ts'
import { TwoStores } from './support.ts'

function appFailed(code: FailedOutcome['code'], message: string, wallMs = 1): FailedOutcome {
  const usage = { wallMs, cpuMs: 1, peakMemoryBytes: 1 }
  return { ok: false, failureClass: 'app', code, message, usage, logs: { stdout: '', stderr: '', truncated: false } }
}

describe('TaskRunner', () => {
  let stores: TwoStores
  beforeEach(async () => {
    stores = await TwoStores.open()
  })
  afterEach(async () => {
    await stores.close()
  })

  it.each([
    ['memory', { memoryMiB: 2048 }, 'asks for 2048 MiB of memory, this worker lends 1024'],
    ['results', { outputBytes: 2 ** 40 }, 'asks for 1099511627776 bytes of results'],
    ['logs', { logBytes: 2 ** 30 }, 'asks for 1073741824 bytes of logs']
  ])('rejects a task above its limit for %s, without taking the blame', async (_, limits, text) => {
    const result = await stores.run(await stores.attempt(0, await stores.spec({}, limits)))
    expect(result).toMatchObject({
      ok: false,
      failureClass: 'transport',
      code: 'SPEC_INVALID',
      message: expect.stringContaining(text) as string
    })
    expect(stores.tasks).toEqual([])
  })

  it.each<[string, Partial<TaskSpec>]>([
    ['host programs', { platform: 'host', host: { network: 'none', programs: [], pythonModules: [] } }],
    ['a container', { platform: 'docker' }],
    ['the network', { host: { network: 'egress', programs: [], pythonModules: [] } }]
  ])('rejects a task that needs %s unless announced', async (_, change) => {
    const result = await stores.run(await stores.attempt(0, await stores.spec(change)))
    expect(result).toMatchObject({
      ok: false,
      failureClass: 'transport',
      code: 'SPEC_INVALID',
      message: expect.stringContaining('the job was announced') as string
    })
    expect(stores.tasks).toEqual([])
  })

  it.each([
    ['cores', { cores: 64 }, 'with 4 cores, and its task asks for 64'],
    ['GPUs', { gpus: 2 }, 'with 1 GPUs, and its task asks for 2'],
    ['another GPU', { gpus: ['H200'] }, 'with other GPUs than H200']
  ])('rejects a container that exceeds the announced resources: %s', async (_, change, text) => {
    const part = { sha256: 'a'.repeat(64), size: 1 }
    const image = { reference: 'x', config: part, layers: [part], architecture: 'amd64' }
    const container = { image, network: 'none' as const, gpus: [], ...change }
    const attempt = await stores.attempt(0, await stores.spec({ platform: 'docker', container }))
    const announced = { ...attempt.announced, platform: 'docker', minCores: 4, gpus: ['T4'], gpuCount: 1 }
    expect(await stores.run({ ...attempt, announced })).toMatchObject({
      code: 'SPEC_INVALID',
      message: expect.stringContaining(text) as string
    })
    const little = { ...attempt.announced, minMemoryMiB: 128 }
    expect(await stores.run({ ...(await stores.attempt(1, await stores.spec())), announced: little })).toMatchObject({
      message: expect.stringContaining('with 128 MiB of memory, and its task asks for 512') as string
    })
  })

  it("grants full network access only to the own coordinator's apps that request it", async () => {
    const image = { reference: 'x', config: { sha256: 'a'.repeat(64), size: 1 }, architecture: 'amd64' }
    const isOwnIn = async (own: string, network: 'internet' | 'egress'): Promise<unknown> => {
      stores.own = own
      const container = { image: { ...image, layers: [image.config] }, network, gpus: [] }
      const attempt = await stores.attempt(0, await stores.spec({ platform: 'docker', container }))
      const announced = { ...attempt.announced, platform: 'docker', network }
      expect(await stores.run({ ...attempt, announced })).toMatchObject({ ok: true })
      return stores.tasks.at(-1)?.container?.isOwn
    }
    expect(await isOwnIn('coordinator', 'egress')).toBe(true)
    expect(await isOwnIn('coordinator', 'internet')).toBeUndefined()
    expect(await isOwnIn('', 'egress')).toBeUndefined()
  })

  it('checks the size of a file that another task stores concurrently', async () => {
    const content = Buffer.from('longer than is said')
    const { sha256 } = await stores.there.put(content)
    stores.own = 'coordinator'
    stores.onFetch = async ref => {
      if (ref.sha256 === sha256) await stores.here.put(content)
    }
    const spec = await stores.spec({ files: [{ path: 'app.wasm', sha256, size: 1 }] })
    expect(await stores.run(await stores.attempt(0, spec))).toMatchObject({ code: 'SPEC_INVALID' })
    expect(stores.tasks).toEqual([])
  })

  it('caps output at the free disk space and releases a task that needs more', async () => {
    stores.roomBytes = 500
    stores.outcome = appFailed('OUTPUT_EXCEEDED', 'wrote more than 500 bytes')
    expect(await stores.run(await stores.attempt(0, await stores.spec()))).toMatchObject({
      ok: false,
      givenBack: { code: 'DISK_TOO_SMALL' }
    })
    expect(stores.tasks[0]?.limits.outputBytes).toBe(500)
  })

  it("stops a member's task when its paid time ends, with a remedy", async () => {
    stores.outcome = appFailed('TIMEOUT', 'ran longer than 0.2 s', 200)
    const attempt = await stores.attempt(0, await stores.spec())
    const result = await stores.run({ ...attempt, mostMs: 200, member: 'eve' })
    expect(result).toMatchObject({ message: expect.stringContaining('raise --budget') as string })
    expect(stores.tasks[0]?.limits.wallMs).toBe(200)
  })

  it('measures slot time even if the sandbox reports none', async () => {
    let now = 0
    vi.spyOn(performance, 'now').mockImplementation(() => now)
    const ends: (() => void)[] = []
    stores.app = async () => await new Promise((_, fail) => ends.push(() => fail(new Error('the engine is confused'))))
    const spec = await stores.spec()
    const results = []
    for (const chunk of [0, 1, 2]) {
      results.push(stores.run(await stores.attempt(chunk, spec)))
      await vi.waitFor(() => expect(ends).toHaveLength(chunk + 1))
    }
    const held = []
    for (const [chunk, result] of results.entries()) {
      now += 1000
      ends[chunk]?.()
      held.push((await result).held)
    }
    // The third waited for one of the two slots.
    expect(held.map(it => [it?.waitedMs, it?.slotMs])).toEqual([
      [0, 1000],
      [0, 2000],
      [1000, 2000]
    ])
  })

  it('truncates a failure message to the protocol limit', async () => {
    stores.outcome = appFailed('ENTRYPOINT_INVALID', `imports ${'x'.repeat(LIMITS.reasonChars)}`)
    const result = await stores.run(await stores.attempt(0, await stores.spec()))
    expect(result.ok ? '' : result.message).toHaveLength(LIMITS.reasonChars)
  })

  it('rejects an oversized app before fetching it', async () => {
    const spec = await stores.spec({ files: [{ path: 'app.wasm', size: 200 * 1024 ** 2, sha256: 'a'.repeat(64) }] })
    expect(await stores.run(await stores.attempt(0, spec))).toMatchObject({
      code: 'SPEC_INVALID',
      message: expect.stringContaining('209715200 bytes') as string
    })
    expect(stores.fetched).toEqual([spec.sha256])
  })

  it('rejects a specification with invalid JSON or a false file size', async () => {
    const garbage = await stores.there.put(Buffer.from('{'))
    expect(await stores.run(await stores.attempt(0, garbage))).toMatchObject({
      failureClass: 'transport',
      code: 'SPEC_INVALID'
    })
    const held = await stores.here.put(Buffer.from('held here'))
    stores.given.add('coordinator', held.sha256)
    const spec = await stores.spec({ files: [{ path: 'app.wasm', size: 1, sha256: held.sha256 }] })
    expect(await stores.run(await stores.attempt(0, spec))).toMatchObject({
      failureClass: 'transport',
      code: 'SPEC_INVALID',
      message: expect.stringContaining('has 9 bytes') as string
    })
  })

  it('keys caches by app content, ignoring the claimed bundle key', async () => {
    const other = await stores.there.put(Buffer.from('another app'))
    const specs = [
      await stores.spec(),
      await stores.spec({ bundleKey: 'd'.repeat(64) }),
      await stores.spec({ files: [{ path: 'app.wasm', ...other }] })
    ]
    for (const [chunk, spec] of specs.entries())
      expect(await stores.run(await stores.attempt(chunk, spec))).toMatchObject({ ok: true })
    const [first, renamed, changed] = stores.tasks.map(task => task.bundleKey)
    expect(renamed).toBe(first)
    expect(changed).not.toBe(first)
    expect(['c'.repeat(64), 'd'.repeat(64)]).not.toContain(first)
  })

  it('evicts only unused apps under disk pressure', async () => {
    const [first, second, third] = await Promise.all(
      ['first', 'second', 'third'].map(async name => {
        const file = await stores.there.put(Buffer.alloc(700_000, name))
        return { app: file.sha256, spec: await stores.spec({ files: [{ path: 'app.wasm', ...file }] }) }
      })
    )
    if (first === undefined || second === undefined || third === undefined) throw new Error('there are three')
    stores.diskMiB = 1
    stores.app = async () => {
      // Two other apps run while the first is in use.
      if (stores.tasks.length === 1)
        for (const [i, { spec }] of [second, third].entries()) await stores.run(await stores.attempt(i + 1, spec))
      return {}
    }
    await stores.run(await stores.attempt(0, first.spec))
    await expect.poll(() => stores.unused).toEqual(expect.arrayContaining([second.app, third.app]))
    expect(stores.unused).not.toContain(first.app)
    // The quota drops to zero.
    stores.diskMiB = 0
    stores.runner.evictUnusedBundles()
    await expect.poll(() => stores.unused).toContain(first.app)
  })

  it('limits app disk usage per untrusted host', async () => {
    const task = async (chunk: number, host: string) => {
      const file = await stores.there.put(Buffer.alloc(80_000, host + String(chunk)))
      const spec = await stores.spec({ files: [{ path: 'app.wasm', ...file }] })
      return { ...(await stores.attempt(chunk, spec)), charged: host }
    }
    stores.diskMiB = 1
    let end: () => void = () => undefined
    const ended = new Promise<void>(resolve => {
      end = resolve
    })
    stores.app = async () => {
      await ended
      return {}
    }
    const greedy = await Promise.all([0, 1, 2, 3, 4, 5].map(async chunk => await task(chunk, '192.0.2.1')))
    const results = greedy.map(async one => await stores.run(one))
    await vi.waitFor(() => expect(stores.tasks).toHaveLength(3))
    const other = stores.run(await task(6, '192.0.2.2'))
    await vi.waitFor(() => expect(stores.tasks).toHaveLength(4))
    end()
    expect((await Promise.all([...results, other])).filter(({ ok }) => ok)).toHaveLength(4)
    // Unused apps do not count against the limit.
    expect(await stores.run(await task(7, '192.0.2.1'))).toMatchObject({ ok: true })
  })

  it('applies the per-host disk limit to cached apps', async () => {
    const content = { fetch: () => Promise.resolve(), release: () => undefined }
    const bundles = new JobBundles(stores.there, () => ({ memoryMiB: 1024, diskMiB: 1, outputBytes: 1 }), content)
    const files = [{ path: 'app.wasm', ...(await stores.there.put(Buffer.alloc(200_000))) }]
    const use = async (chunkCount: number, run = () => Promise.resolve()): Promise<void> => {
      const task = { coordinator: 'c', charged: '192.0.2.1', spec: await stores.spec({ files, chunkCount }) }
      await bundles.use(task, new AbortController().signal, run)
    }
    for (const app of [1, 2]) await use(app)
    await use(1, async () => {
      await use(1)
      await expect(use(2)).rejects.toThrow('not enough disk space')
    })
    await use(2)
  })

  it('bounds memory for apps that list one small file thousands of times', async () => {
    const released: string[] = []
    const bundles = new JobBundles(stores.there, () => ({ memoryMiB: 1024, diskMiB: 4000, outputBytes: 1 }), {
      fetch: () => Promise.resolve(),
      release: owner => released.push(owner)
    })
    const file = await stores.there.put(Buffer.alloc(16_384))
    const files = Array.from({ length: 9000 }, (_, i) => ({ path: `${i}`, ...file }))
    const use = async (chunkCount: number, run = () => Promise.resolve()): Promise<void> => {
      const task = { coordinator: 'c', charged: '192.0.2.1', spec: await stores.spec({ files, chunkCount }) }
      await bundles.use(task, new AbortController().signal, run)
    }
    await use(1)
    expect(released).toEqual([])
    await use(2, async () => {
      await expect.poll(() => released).toHaveLength(1)
      await expect(use(3)).rejects.toThrow('not enough memory')
    })
  })

  it('releases an app file stored late, after a recall and a retry', async () => {
    const file = await stores.there.put(Buffer.from('the app'))
    const [attempt, recall] = [await stores.attempt(0, await stores.spec()), new AbortController()]
    const stored = Promise.withResolvers<void>()
    stores.own = 'coordinator'
    stores.onFetch = async ({ sha256 }) => {
      if (sha256 !== file.sha256) return
      if (recall.signal.aborted) throw new Error('it is not given again')
      recall.abort()
      await stored.promise
    }
    await stores.run(attempt, recall.signal)
    await stores.run(attempt)
    await expect.poll(() => stores.unused.splice(0)).toContain(file.sha256)
    stored.resolve()
    await expect.poll(() => stores.unused).toContain(file.sha256)
  })

  it("does not use another coordinator's content on knowledge of its hash alone", async () => {
    const secret = await stores.here.put(Buffer.from('the input of another coordinator'))
    const attempt = await stores.attempt(0, await stores.spec())
    const withSecret = { ...attempt, input: secret }
    expect(await stores.run(withSecret)).toMatchObject({ ok: false, code: 'INPUT_UNAVAILABLE' })
    expect(stores.tasks).toEqual([])
    await stores.there.put(Buffer.from('the input of another coordinator'))
    expect(await stores.run(withSecret)).toMatchObject({ ok: true })
    // The coordinator has now proven possession.
    const fetched = stores.fetched.length
    expect(await stores.run(withSecret)).toMatchObject({ ok: true })
    expect(stores.fetched).toHaveLength(fetched)
  })

  it("does not use another coordinator's content that arrives during the fetch (TOCTOU)", async () => {
    const bytes = Buffer.from('the input of another coordinator')
    const input = await stores.there.put(bytes)
    await stores.there.delete(input.sha256)
    stores.onFetch = async ({ sha256 }) => {
      if (sha256 === input.sha256) await stores.here.put(bytes)
    }
    const attempt = await stores.attempt(0, await stores.spec())
    expect(await stores.run({ ...attempt, input })).toMatchObject({ ok: false, code: 'INPUT_UNAVAILABLE' })
  })

  it('reports delayed content and its arrival', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    try {
      const attempt = await stores.attempt(0, await stores.spec())
      const key = localKey(attempt.coordinator, attempt.id)
      stores.onFetch = async ({ sha256 }) => {
        if (sha256 === attempt.input.sha256) await vi.advanceTimersByTimeAsync(2000)
      }
      stores.app = () => {
        expect(stores.waits).toEqual([
          [key, 'moment'],
          [key, 'late'],
          [key, undefined]
        ])
        return Promise.resolve({})
      }
      expect(await stores.run(attempt)).toMatchObject({ ok: true })
      expect(stores.waits).toHaveLength(3)
    } finally {
      vi.useRealTimers()
    }
  })

  it('does not delete existing content claimed as an image part', async () => {
    const result = await stores.here.put(Buffer.from('the result for another coordinator'))
    stores.app = async (_, io) => {
      await expect(io.imagePart?.(result, io.signal)).rejects.toThrow()
      return {}
    }
    expect(await stores.run(await stores.attempt(0, await stores.spec()))).toMatchObject({ ok: true })
    expect(await stores.here.has(result.sha256)).toBe(true)
    // The caller decides whether it is still needed.
    expect(stores.unused).toEqual([result.sha256])
  })

  it('does not commit to an invalid file list', async () => {
    stores.app = () => Promise.resolve({ a: '1', 'a/b': '2' })
    expect(await stores.run(await stores.attempt(0, await stores.spec()))).toMatchObject({
      ok: false,
      failureClass: 'app',
      code: 'OUTPUT_INVALID'
    })
  })

  it('continues a shared load when its first task is cancelled', async () => {
    const spec = await stores.spec()
    const first = new AbortController()
    let reached: () => void = () => undefined
    const onItsWay = new Promise<void>(resolve => {
      reached = resolve
    })
    let open: () => void = () => undefined
    const gate = new Promise<void>(resolve => {
      open = resolve
    })
    let loadSignal: AbortSignal | undefined
    stores.onFetch = async (ref, signal) => {
      if (ref.sha256 !== spec.sha256) return
      loadSignal = signal
      reached()
      await gate
      signal.throwIfAborted()
    }
    const cancelled = stores.run(await stores.attempt(0, spec), first.signal)
    await onItsWay
    const second = stores.run(await stores.attempt(1, spec))
    first.abort(new Error('recalled'))
    expect(await cancelled).toMatchObject({ ok: false, failureClass: 'transport', code: 'CANCELLED' })
    expect(loadSignal?.aborted).toBe(false)
    open()
    expect(await second).toMatchObject({ ok: true })
    expect(stores.fetched.filter(sha256 => sha256 === spec.sha256)).toHaveLength(1)
  })

  it('aborts a load without waiters and restarts it for the next task', async () => {
    const spec = await stores.spec()
    const only = new AbortController()
    const held = stores.onFetch
    let reached: () => void = () => undefined
    const onItsWay = new Promise<void>(resolve => {
      reached = resolve
    })
    let ended: () => void = () => undefined
    const loadEnded = new Promise<void>(resolve => {
      ended = resolve
    })
    stores.onFetch = async (_, signal) => {
      signal.addEventListener('abort', () => {
        ended()
      })
      reached()
      await loadEnded
      signal.throwIfAborted()
    }
    const cancelled = stores.run(await stores.attempt(0, spec), only.signal)
    await onItsWay
    only.abort(new Error('recalled'))
    expect(await cancelled).toMatchObject({ code: 'CANCELLED' })
    await loadEnded
    stores.onFetch = held
    expect(await stores.run(await stores.attempt(1, spec))).toMatchObject({ ok: true })
  })
})
