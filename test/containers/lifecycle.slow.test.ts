import { readdirSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { containerAppDir } from '../../src/runtime/containers/image-app-dir.ts'
import { deadline } from '../../src/util/deadline.ts'
import { Api, ended, type StartedNode, startNode } from '../support/nodes.ts'
import { containersOf, openRig, type Rig, SOCKET, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { archiveOf, busyboxLayer, makeImage, tar, type TestImage } from './support/image.ts'
import { PrivateEngine } from './support/private-engine.ts'

const MIB = 1024 * 1024

describe.skipIf(CONTAINER_SKIP_REASON !== undefined)('container lifecycle', () => {
  let dir: string
  let image: TestImage
  let rig: Rig
  const nodes: StartedNode[] = []

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-lifecycle-'))
    image = makeImage([await busyboxLayer()])
    rig = await openRig()
  })
  afterAll(async () => {
    for (const node of nodes) await node.stop('SIGKILL')
    await rig.close()
    await rm(dir, { recursive: true, force: true })
  })

  it('nothing is left of a worker killed with kill -9, and its chunk runs again at its next start', async () => {
    const engine = await rig.engine()
    const coordinator = await startNode('coordinator', join(dir, 'coordinator'), ['--engine', SOCKET ?? ''])
    nodes.push(coordinator)
    const api = await Api.of(coordinator.dataDir)
    await api.call('PUT', '/v1/dev/images?name=box:1', await archiveOf(image, 'box:1'))
    const flags = [
      '--engine',
      SOCKET ?? '',
      '--peer',
      coordinator.addresses[0] ?? '',
      '--allow-process-isolation',
      '--containers-of-others',
      '--slots',
      '1'
    ]
    const doomed = await startNode('worker', join(dir, 'worker'), flags)
    nodes.push(doomed)
    const ref = await api.upload(Buffer.from('[ -e /tmp/go ] || sleep 4; echo done > $TASK_RESULTS_DIR/done'))
    const { hash } = (await api.call('POST', '/v1/dev/blocks', {
      manifest: {
        name: 'slow',
        version: '1.0',
        type: 'app',
        description: '',
        entrypoint: 'main.sh',
        platform: 'docker',
        platform_config: { container: 'box:1' },
        device_requirements: {},
        determinism: 'bitwise'
      },
      files: [{ path: 'main.sh', ...ref }],
      register: false
    })) as { hash: string }
    const { id } = (await api.submit({
      name: 'slow',
      app: `sha256:${hash}`,
      params: {},
      files: [],
      config: { replicas: 1 }
    })) as { id: string }
    await vi.waitUntil(async () => (await running(engine, doomed.peerId)) > 0)
    await doomed.stop('SIGKILL')
    await vi.waitUntil(async () => (await running(engine, doomed.peerId)) === 0, { timeout: 20_000 })
    // Simulate a container left by a host crash.
    const Labels = { 'nightshift.node': doomed.peerId, 'nightshift.task': 't-left' }
    const [known] = await engine.api.listImages()
    await engine.api.createContainer({ Image: known?.Id ?? '', Cmd: ['sleep', '600'], Labels })
    const again = await startNode('worker', join(dir, 'worker'), flags)
    nodes.push(again)
    expect(again.peerId).toBe(doomed.peerId)
    expect(again.log()).toMatch(/Removed the container of t-left, left by a node that was killed/)
    expect(await api.waitFor(id, ended, 180_000)).toMatchObject({ state: 'COMPLETED' })
    await again.stop()
    await coordinator.stop()
    await vi.waitUntil(async () => (await running(engine, doomed.peerId)) === 0, { timeout: 10_000 })
  })

  it.each([
    ['no containers to an untrusted coordinator', false],
    ["containers to its owner's coordinator", true]
  ])('without --containers-of-others a worker offers %s, and names the option', async (_, isOwn) => {
    const coordinator = await startNode('coordinator', join(dir, `asking-${isOwn}`), ['--no-containers'])
    onTestFinished(async () => await coordinator.stop())
    const worker = await startNode('worker', join(dir, `closed-${isOwn}`), [
      ...['--engine', SOCKET ?? '', '--peer', coordinator.addresses[0] ?? ''],
      ...(isOwn ? ['--own', coordinator.peerId] : [])
    ])
    onTestFinished(async () => await worker.stop())
    const api = await Api.of(coordinator.dataDir)
    const machines = async (): Promise<string> => JSON.stringify(await api.call('GET', '/v1/computing/machines'))
    await expect.poll(machines, { timeout: 60_000 }).toContain('"wasm"')
    expect((await machines()).includes('"docker"')).toBe(isOwn)
    expect(worker.log()).toContain('--containers-of-others')
  })

  it('closing an executor cancels its tasks and removes their containers', async () => {
    const short = await openRig()
    const task = short.run(image, 'sleep 60')
    await vi.waitUntil(async () => (await containersOf(await short.engine(), 'nightshift.task')) > 0)
    await short.executor.close()
    expect((await task).outcome).toMatchObject({ ok: false, code: 'CANCELLED' })
    expect(await containersOf(await short.engine(), 'nightshift.task')).toBe(0)
    await short.close()
  })

  it("stops listing an image's /app when its task is cancelled", async () => {
    const withApp = makeImage([await busyboxLayer(), await tar([{ name: 'app/own', content: 'own' }])])
    expect((await rig.run(withApp, 'true')).outcome.ok).toBe(true)
    const Image = `localhost/nightshift/image:${withApp.image.config.sha256}`
    const probe = await (await rig.engine()).api.createContainer({ Image, Cmd: ['true'] })
    onTestFinished(async () => {
      await probe.remove()
    })
    await expect(containerAppDir(probe, AbortSignal.abort())).rejects.toMatchObject({ code: 'ABORT_ERR' })
  })

  it('the next container is made while the current one runs', async () => {
    const one = await openRig({ slots: 1 })
    try {
      await one.run(image, 'true')
      const engine = await one.engine()
      const untilTasksAre = async (states: string): Promise<void> => {
        await vi.waitUntil(
          async () => {
            const tasks = await engine.api.listContainers({
              all: true,
              filters: JSON.stringify({ label: ['nightshift.task'] })
            })
            return (
              tasks
                .map(({ State }) => State)
                .sort()
                .join() === states
            )
          },
          { timeout: 30_000 }
        )
      }
      const abort = new AbortController()
      const first = one.run(image, 'sleep 60', { signal: abort.signal, limits: { wallMs: 90_000 } })
      await untilTasksAre('running')
      const second = one.run(image, 'echo second > /results/second')
      await untilTasksAre('created,running')
      abort.abort()
      expect((await first).outcome).toMatchObject({ code: 'CANCELLED' })
      expect((await second).files.get('second')).toBe('second\n')
    } finally {
      await one.close()
    }
  })

  it('evicts the least recently used images over the quota', async () => {
    const layer = await busyboxLayer()
    const marked = await Promise.all(
      ['a', 'b', 'c'].map(async mark =>
        makeImage([layer, await tar([{ name: 'mark', content: Buffer.alloc(8 * MIB, mark) }])], {
          reference: `docker.io/library/${mark}:1`
        })
      )
    )
    const small = await openRig({ rules: { ...DEFAULT_IMAGE_RULES, quotaBytes: 25 * MIB } })
    try {
      for (const one of marked) expect((await small.run(one, 'true')).outcome.ok).toBe(true)
      const tags = (
        await (
          await small.engine()
        ).api.listImages({ filters: JSON.stringify({ reference: ['localhost/nightshift/image'] }) })
      ).flatMap(({ RepoTags }) => RepoTags ?? [])
      const has = (one: TestImage | undefined): boolean =>
        tags.some(tag => tag.endsWith(one?.image.config.sha256 ?? 'none'))
      expect([has(marked[0]), has(marked[2])]).toEqual([false, true])
      expect((await small.run(marked[0] as TestImage, 'true')).outcome.ok).toBe(true)
    } finally {
      await small.close()
    }
  })

  it('reloads an image that was removed externally', async () => {
    const gone = makeImage([await busyboxLayer(), await tar([{ name: 'mark', content: 'gone' }])])
    expect((await rig.run(gone, 'true')).outcome.ok).toBe(true)
    await (
      await rig.engine()
    ).api
      .getImage(`localhost/nightshift/image:${gone.image.config.sha256}`)
      .remove({ force: true })
    expect((await rig.run(gone, 'true')).outcome.ok).toBe(true)
  })
})

describe.skipIf((CONTAINER_SKIP_REASON ?? PrivateEngine.whyNot()) !== undefined)('an engine outage', () => {
  let dir: string
  let engine: PrivateEngine
  const nodes: StartedNode[] = []
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-engine-'))
    engine = await PrivateEngine.start(join(dir, 'engine'))
  })
  afterAll(async () => {
    for (const node of nodes.reverse()) await node.stop()
    await engine.stop()
    await rm(dir, { recursive: true, force: true })
  })

  it('fails running tasks and withdraws the platform until a self-test passes', async () => {
    const coordinator = await startNode('coordinator', join(dir, 'coordinator'), ['--no-containers'])
    nodes.push(coordinator)
    const api = await Api.of(coordinator.dataDir)
    const worker = await startNode('worker', join(dir, 'worker'), [
      '--engine',
      engine.socket,
      '--peer',
      coordinator.addresses[0] ?? '',
      '--allow-process-isolation',
      '--containers-of-others'
    ])
    nodes.push(worker)
    const platforms = async (): Promise<readonly string[]> =>
      ((await api.call('GET', '/v1/computing/machines')) as { machines: { platforms: string[] }[] }).machines[0]
        ?.platforms ?? []
    await vi.waitUntil(async () => (await platforms()).includes('docker'))

    const rig = await openRig({ socket: engine.socket })
    const image = makeImage([await busyboxLayer()])
    const results = (): readonly string[] =>
      readdirSync(join(rig.scratchDir, 'results'), { encoding: 'utf8', recursive: true }).filter(
        path => basename(path) === 'x'
      )
    const task = rig.run(image, 'echo x > /results/x; echo started; sleep 60', {
      onLog: () => {
        void engine.kill()
      }
    })
    expect((await task).outcome).toMatchObject({ ok: false, failureClass: 'node', code: 'ENGINE_GONE' })
    expect(results(), 'the container lives on, so its folder stays').toHaveLength(1)
    await vi.waitUntil(async () => !(await platforms()).includes('docker'))

    await engine.restart()
    await vi.waitUntil(async () => (await platforms()).includes('docker'))
    await rig.executor.selfTest(deadline(60_000))
    expect(results()).toEqual([])
    expect((await rig.run(image, 'true')).outcome.ok).toBe(true)
    await rig.close()
    expect(await engine.containers()).toBe(0)
  })
})

async function running(
  engine: { api: { listContainers: (options: object) => Promise<readonly unknown[]> } },
  node: string
): Promise<number> {
  return (
    await engine.api.listContainers({ all: true, filters: JSON.stringify({ label: [`nightshift.node=${node}`] }) })
  ).length
}
