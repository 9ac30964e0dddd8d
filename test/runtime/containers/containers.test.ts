import { once } from 'node:events'
import { chmod, chown } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Demux } from '../../../src/runtime/containers/container.ts'
import { ContainerExecutor, NO_ENGINE } from '../../../src/runtime/containers/container-executor.ts'
import { type EngineInfo, socketCandidates } from '../../../src/runtime/containers/engine.ts'
import { type ContainerPlan, containerSpec } from '../../../src/runtime/containers/container-spec.ts'
import type { ImageStore } from '../../../src/runtime/containers/image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { entryCommands } from '../../../src/runtime/entry-commands.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import type { Task } from '../../../src/model/task.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { folder } from '../../support/folder.ts'
import { engineThatReports } from '../support/engine-info.ts'
import { scratch } from '../support/tasks.ts'
import { gpuAccess } from '../../support/gpus.ts'

const ENGINE: EngineInfo = {
  name: 'docker',
  version: '20',
  cgroupVersion: 2,
  limitsMemory: true,
  rootless: false,
  remapped: false,
  selinux: false,
  filters: true,
  copiesLayers: false,
  runtimes: ['runc', 'runsc'],
  architecture: 'amd64',
  dataDir: ''
}
const TASK = { limits: { wallMs: 1000, memoryMiB: 256, outputBytes: 1024, outputFiles: 10, logBytes: 1024 } } as Task
const PLAN: ContainerPlan = {
  task: TASK,
  container: {
    image: { reference: 'x', config: { sha256: '', size: 1 }, layers: [], architecture: 'amd64' },
    network: 'none',
    gpus: []
  },
  imageId: 'sha256:1',
  volumes: [],
  imageLabels: [],
  command: ['python3', '/app/main.py'],
  env: { A: '1' },
  mounts: [{ host: '/h', target: '/task', writable: false }],
  user: '65534:65534',
  cores: 0.5,
  labels: { 'nightshift.node': 'n' },
  devices: [],
  niceness: 10,
  init: true
}

describe('containerSpec', () => {
  it('sets every limit and drops all privileges', () => {
    const { HostConfig: host, User } = containerSpec(PLAN, ENGINE)
    expect(User).toBe('65534:65534')
    expect(host).toMatchObject({
      NetworkMode: 'none',
      ReadonlyRootfs: true,
      Privileged: false,
      CapDrop: ['ALL'],
      SecurityOpt: ['no-new-privileges'],
      Init: true,
      IpcMode: 'private',
      CgroupnsMode: 'private',
      CpuShares: 110,
      Memory: 256 * 1024 * 1024,
      MemorySwap: 256 * 1024 * 1024,
      NanoCpus: 500_000_000,
      PidsLimit: 256,
      OomScoreAdj: 500,
      LogConfig: { Type: 'none' },
      RestartPolicy: { Name: '' }
    })
    expect(host?.Mounts).toEqual([
      { Type: 'bind', Source: '/h', Target: '/task', ReadOnly: true, BindOptions: { Propagation: 'rprivate' } }
    ])
    for (const key of [
      'Binds',
      'Devices',
      'DeviceRequests',
      'Runtime',
      'VolumesFrom',
      'CapAdd',
      'PidMode',
      'UsernsMode'
    ])
      expect(host).not.toHaveProperty(key)
  })

  it('mounts image volumes as size-limited tmpfs', () => {
    const { HostConfig: host } = containerSpec({ ...PLAN, volumes: ['/data', '/var/lib/db'] }, ENGINE)
    expect(host?.Tmpfs?.['/data']).toMatch(/size=16m/)
    expect(Object.keys(host?.Tmpfs ?? {})).toContain('/var/lib/db')
  })

  it('normalizes or rejects volume paths, so none ends up on disk', () => {
    const { HostConfig: host } = containerSpec({ ...PLAN, volumes: ['/data/', '/var//lib/./db'] }, ENGINE)
    expect(Object.keys(host?.Tmpfs ?? {})).toEqual(expect.arrayContaining(['/data', '/var/lib/db']))
    const many = Array.from({ length: 17 }, (_, n) => `/${n}`)
    expect(() => containerSpec({ ...PLAN, volumes: many }, ENGINE)).toThrow(/more than 16 volumes/)
    expect(() => containerSpec({ ...PLAN, volumes: ['/data:size=9g'] }, ENGINE)).toThrow(/with a colon/)
  })

  it('blanks image labels, which other host software may act on', () => {
    const imageLabels = ['traefik.enable', 'nightshift.node']
    const { Labels } = containerSpec({ ...PLAN, imageLabels }, ENGINE)
    expect(Labels).toEqual({ 'traefik.enable': '', 'nightshift.node': 'n' })
  })

  const WITH_TOOLKIT = { ...ENGINE, runtimes: ['runc', 'nvidia'] }

  it('passes GPUs as device requests and a runtime by name', () => {
    const { HostConfig: host } = containerSpec(
      { ...PLAN, devices: [0, 2].map(gpuAccess), runtime: 'runsc' },
      WITH_TOOLKIT
    )
    expect(host?.DeviceRequests).toEqual([
      { Driver: '', DeviceIDs: ['GPU-0', 'GPU-2'], Capabilities: [['gpu', 'compute', 'utility', 'video']] }
    ])
    expect(host).toMatchObject({ Runtime: 'runsc' })
  })

  it('hides GPUs that were not requested from the NVIDIA runtime', () => {
    expect(containerSpec(PLAN, ENGINE).Env).toContain('NVIDIA_VISIBLE_DEVICES=void')
  })

  it('disables NVIDIA_MOFED, which would expose network devices', () => {
    const { Env } = containerSpec({ ...PLAN, devices: [gpuAccess(0)], env: { NVIDIA_MOFED: 'enabled' } }, WITH_TOOLKIT)
    expect(Env?.filter(text => text.startsWith('NVIDIA_MOFED='))).toEqual(['NVIDIA_MOFED=disabled'])
  })

  it('joins the firewalled network only for egress', () => {
    const asked = { ...PLAN, container: { ...PLAN.container, network: 'egress' as const } }
    expect(containerSpec({ ...asked, egressNetwork: 'fence' }, ENGINE).HostConfig?.NetworkMode).toBe('fence')
    expect(containerSpec(asked, ENGINE).HostConfig?.NetworkMode).toBe('none')
    expect(containerSpec({ ...PLAN, egressNetwork: 'fence' }, ENGINE).HostConfig?.NetworkMode).toBe('none')
    const own = { ...asked, container: { ...asked.container, isOwn: true } }
    expect(containerSpec({ ...own, egressNetwork: 'fence' }, ENGINE).HostConfig?.NetworkMode).toBe('host')
  })
})

describe("an engine's attach stream", () => {
  it('is demultiplexed identically for any read size', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.record({ err: fc.boolean(), text: fc.string({ maxLength: 30 }) })),
        fc.array(fc.integer({ min: 1, max: 20 }), { minLength: 1 }),
        (pieces, cuts) => {
          const wire = Buffer.concat(
            pieces.map(({ err, text }) => {
              const header = Buffer.from([err ? 2 : 1, 0, 0, 0, 0, 0, 0, 0])
              header.writeUInt32BE(Buffer.byteLength(text), 4)
              return Buffer.concat([header, Buffer.from(text)])
            })
          )
          const seen = { stdout: [] as Uint8Array[], stderr: [] as Uint8Array[] }
          const demux = new Demux((stream, bytes) => {
            seen[stream].push(Buffer.from(bytes))
          })
          for (let at = 0, i = 0; at < wire.length; i++) {
            const size = cuts[i % cuts.length] ?? 1
            demux.push(wire.subarray(at, at + size))
            at += size
          }
          expect(Buffer.concat(seen.stdout).toString()).toBe(
            Buffer.from(
              pieces
                .filter(piece => !piece.err)
                .map(piece => piece.text)
                .join('')
            ).toString()
          )
          expect(Buffer.concat(seen.stderr).toString()).toBe(
            Buffer.from(
              pieces
                .filter(piece => piece.err)
                .map(piece => piece.text)
                .join('')
            ).toString()
          )
        }
      )
    )
  })

  it('handles a million one-byte frames in one read', () => {
    const wire = Buffer.alloc(9 * 1_000_000)
    for (let at = 0; at < wire.length; at += 9) {
      wire[at] = 1
      wire[at + 7] = 1
    }
    let bytes = 0
    new Demux((_, piece) => {
      bytes += piece.byteLength
    }).push(wire)
    expect(bytes).toBe(1_000_000)
  })
})

describe('an image', () => {
  it('is fetched again for a task that comes while a cancelled transfer ends', async () => {
    const { image, imagePart } = makeImage([await tar([{ name: 'file', content: 'x' }])])
    const loads: AbortSignal[] = []
    const store: ImageStore = {
      find: () => Promise.resolve(loads.length < 2 ? undefined : { id: 'whole', volumes: [] }),
      load: async (_, __, signal) => {
        if (loads.push(signal) > 1) return
        await once(signal, 'abort')
        await delay(10)
        signal.throwIfAborted()
      },
      list: () => Promise.resolve([]),
      remove: () => Promise.resolve(true)
    }
    const images = await TaskImages.open({
      store,
      rules: DEFAULT_IMAGE_RULES,
      names: undefined,
      dir: tmpdir(),
      log: () => undefined
    })
    const first = new AbortController()
    const cancelled = images.acquire(image, imagePart, first.signal)
    await vi.waitUntil(() => loads.length === 1)
    first.abort()
    await expect(cancelled).rejects.toThrow()
    expect(await images.acquire(image, imagePart, new AbortController().signal)).toMatchObject({ id: 'whole' })
  })

  it('is fetched even if another coordinator stalls a transfer of it', async () => {
    const { image, imagePart } = makeImage([await tar([{ name: 'file', content: 'x' }])])
    let isHere = false
    const images = await TaskImages.open({
      store: {
        find: () => Promise.resolve(isHere ? { id: 'whole', volumes: [] } : undefined),
        load: () => {
          isHere = true
          return Promise.resolve()
        },
        list: () => Promise.resolve([]),
        remove: () => Promise.resolve(true)
      },
      rules: DEFAULT_IMAGE_RULES,
      names: undefined,
      dir: tmpdir(),
      log: () => undefined
    })
    const stop = new AbortController()
    const never = async (): Promise<never> => {
      await once(stop.signal, 'abort')
      throw new Error('it never came')
    }
    const held = images.acquire(image, never, stop.signal, 'silent')
    expect(await images.acquire(image, imagePart, stop.signal, 'honest')).toMatchObject({ id: 'whole' })
    stop.abort()
    await expect(held).rejects.toThrow()
  })

  it('is evicted over the count limit, regardless of size', async () => {
    const kept = new Set(Array.from({ length: 300 }, (_, i) => String(i)))
    await TaskImages.open({
      store: {
        find: () => Promise.resolve(undefined),
        load: () => Promise.resolve(),
        list: () => Promise.resolve([...kept].map(key => ({ key, bytes: 1, madeAtMs: Number(key) }))),
        remove: key => Promise.resolve(kept.delete(key))
      },
      rules: DEFAULT_IMAGE_RULES,
      names: undefined,
      dir: tmpdir(),
      log: () => undefined
    })
    expect(kept.size).toBe(256)
    expect(kept.has('299')).toBe(true)
  })

  it('is evicted soon after its last task when over quota', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'Date'] })
    onTestFinished(() => void vi.useRealTimers())
    const { image, imagePart } = makeImage([await tar([{ name: 'file', content: 'x' }])])
    const kept = new Set<string>()
    const rules = DEFAULT_IMAGE_RULES
    const store: ImageStore = {
      find: key => Promise.resolve(kept.has(key) ? { id: 'whole', volumes: [] } : undefined),
      load: ({ config }) => Promise.resolve(void kept.add(config.sha256)),
      list: () => Promise.resolve([...kept].map(key => ({ key, bytes: rules.quotaBytes + 1, madeAtMs: 0 }))),
      remove: key => Promise.resolve(kept.delete(key))
    }
    const images = await TaskImages.open({ store, rules, names: undefined, dir: tmpdir(), log: () => undefined })
    await images.acquire(image, imagePart, new AbortController().signal)
    await vi.advanceTimersByTimeAsync(170_000)
    images.release(image)
    // Grace period for the job's next task.
    await vi.advanceTimersByTimeAsync(20_000)
    expect(kept.size).toBe(1)
    await vi.advanceTimersByTimeAsync(60_000)
    expect([kept.size, images.bytes]).toEqual([0, 0])
  })
})

it('a required OCI runtime fails the self-test without an engine', async () => {
  const options = { node: 'n', slots: 1, coresPerSlot: 1, rules: DEFAULT_IMAGE_RULES, scratchDir: scratch() }
  const executor = new ContainerExecutor({ ...options, socket: NO_ENGINE, runtime: 'runsc' })
  await expect(executor.selfTest(new AbortController().signal)).rejects.toThrow(/must run in runsc/)
  expect(executor.features).toBeUndefined()
  await executor.close()
})

describe('entry scripts and sockets', () => {
  it.each([
    [
      'main.py',
      [
        ['python3', '/app/main.py'],
        ['python', '/app/main.py']
      ]
    ],
    ['run.sh', [['sh', '/app/run.sh']]],
    ['a/b.mjs', [['node', '/app/a/b.mjs']]],
    ['binary', [['/app/binary']]]
  ])('%s', (entry, commands) => {
    expect(entryCommands(entry)).toEqual(commands)
  })

  it.each([
    ['#!/bin/bash -e\r\n', ['/bin/bash -e', 'bash -e', 'sh']],
    ['#! /usr/bin/env zsh\n', ['zsh', 'sh']],
    ['#!/usr/bin/env -S bash -o pipefail\n', ['bash -o pipefail', 'sh']],
    ['# no interpreter\n#!/bin/bash\n', ['sh']]
  ])('a shell script that begins with %j', (head, commands) => {
    expect(entryCommands('run.sh', head).map(words => words.slice(0, -1).join(' '))).toEqual(commands)
    expect(entryCommands('main.py', head)).toEqual(entryCommands('main.py'))
  })

  it('DOCKER_HOST disables socket discovery', () => {
    expect(socketCandidates({ DOCKER_HOST: 'unix:///x/y.sock' }, 1000)).toEqual(['/x/y.sock'])
    expect(socketCandidates({ DOCKER_HOST: 'tcp://elsewhere:2375' }, 1000)).toEqual([])
    expect(socketCandidates({ XDG_RUNTIME_DIR: '/usr' }, 7)).toContain('/usr/podman/podman.sock')
  })

  it('skips sockets in world-writable directories', async () => {
    const dir = await folder()
    const below = (): number => socketCandidates({ XDG_RUNTIME_DIR: dir }).filter(path => path.startsWith(dir)).length
    vi.stubEnv('HOME', dir)
    onTestFinished(() => void vi.unstubAllEnvs())
    expect(below()).toBe(3)
    await chmod(dir, 0o1777)
    expect(below()).toBe(0)
    expect(socketCandidates({ XDG_RUNTIME_DIR: '' })).not.toContain('docker.sock')
  })

  it.runIf(process.getuid?.() === 0)('skips directories that another user owns or could create', async () => {
    const theirs = await folder()
    await chown(theirs, 4711, 4711)
    for (const dir of [theirs, `${theirs}-free`])
      expect(socketCandidates({ XDG_RUNTIME_DIR: dir })).not.toContain(join(dir, 'docker.sock'))
  })
})

it('image size includes the layer copies that an engine makes', async () => {
  const layers = await Promise.all(['a', 'b', 'c', 'd'].map(async name => await tar([{ name, content: '' }])))
  const { image, imagePart } = makeImage([await tar([{ name: 'big', content: Buffer.alloc(200_000) }]), ...layers])
  const acquire = async (copiesLayers: boolean): Promise<unknown> => {
    let isHere = false
    const store: ImageStore = {
      copiesLayers,
      find: () => Promise.resolve(isHere ? { id: 'whole', volumes: [] } : undefined),
      load: async (_, { layer }) => {
        for (const [i, part] of image.layers.entries()) for await (const _ of layer(part, i));
        isHere = true
      },
      list: () => Promise.resolve([]),
      remove: () => Promise.resolve(true)
    }
    const rules = { ...DEFAULT_IMAGE_RULES, maxBytes: 1_000_000 }
    const images = await TaskImages.open({ store, rules, names: undefined, dir: '/', log: () => undefined })
    return await images.acquire(image, imagePart, new AbortController().signal, '', '', true)
  }
  await acquire(false)
  await expect(acquire(true)).rejects.toThrow(/unpacks to more/)
})

it.each([
  ['1', 'systemd', { SecurityOptions: ['name=rootless'] }, false],
  ['2', 'systemd', { SecurityOptions: ['name=rootless'] }, true],
  ['2', 'cgroupfs', { SecurityOptions: ['name=rootless'] }, false],
  ['2', 'cgroupfs', { Rootless: true }, false],
  ['2', 'cgroupfs', {}, true],
  ['1', 'cgroupfs', {}, process.getuid?.() === 0]
])('an engine with cgroup v%s, driver %s and %j limits memory: %s', async (version, by, options, limits) => {
  const info = { MemoryLimit: true, CgroupVersion: version, CgroupDriver: by, ...options }
  expect((await engineThatReports(info)).limitsMemory).toBe(limits)
})

it.each(['selinux', 'apparmor'])('disables container labels only under SELinux: %s', async name => {
  const spec = containerSpec(PLAN, await engineThatReports({ SecurityOptions: [`name=${name}`] }))
  expect((spec.HostConfig?.SecurityOpt as string[] | undefined)?.includes('label=disable')).toBe(name === 'selinux')
})
