import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ContainerExecutor } from '../../../src/runtime/containers/container-executor.ts'
import { connectEngine, containerdRootDir } from '../../../src/runtime/containers/engine.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { scratch } from '../support/tasks.ts'

/** Starts a fake engine that returns empty lists, and `info` for all other requests. Returns its socket. */
async function engineWith(info: object): Promise<string> {
  const socket = join(scratch(), 's')
  const server = createServer((request, response) => {
    const answer = request.url?.includes('/json') === true ? [] : info
    request.resume().on('end', () => response.setHeader('connection', 'close').end(JSON.stringify(answer)))
  }).listen(socket)
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  return socket
}

/** Returns the self-test error for a fake Podman. At best it fails at loading the image. */
async function tryPodman(DefaultRuntime: string): Promise<string> {
  const socket = await engineWith({
    DefaultRuntime,
    Runtimes: { crun: {}, runsc: {} },
    Components: [{ Name: 'Podman' }]
  })
  const options = { node: 'n', slots: 1, coresPerSlot: 1, rules: DEFAULT_IMAGE_RULES, scratchDir: scratch() }
  const executor = new ContainerExecutor({ ...options, socket, runtime: 'runsc' })
  onTestFinished(async () => await executor.close())
  return await executor.selfTest(new AbortController().signal).then(() => '', String)
}

it('rejects a Podman whose default runtime is not the required one', async () => {
  expect(await tryPodman('crun')).toMatch(/must run in runsc/)
})

it.each(['runsc', '/usr/local/bin/runsc'])('accepts a Podman whose default runtime is %s', async own => {
  expect(await tryPodman(own)).toMatch(/could not make the self-test's image/)
})

const RUNTIMES = {
  runc: { path: 'runc' },
  runsc: { path: '/bin/runsc', runtimeArgs: ['--platform=kvm'] },
  safe: { path: '/bin/runsc', runtimeArgs: ['--oci-seccomp=false'] },
  filtered: { path: '/bin/runsc', runtimeArgs: ['--oci-seccomp'] }
}

// Without seccomp, an app can assign itself any address, including IPv6, and reach the host.
it.each([
  ['runsc', 'runc', true],
  ['safe', 'runc', true],
  ['io.containerd.runsc.v1', 'runc', true],
  [undefined, 'runsc', true],
  ['filtered', 'runsc', false],
  [undefined, 'runc', false]
])('disables egress under gVisor without seccomp: %s, default %s: %s', async (runtime, usual, isKept) => {
  // A rootless engine stops after this check and leaves the firewall unchanged.
  const socket = await engineWith({ DefaultRuntime: usual, Runtimes: RUNTIMES, Rootless: true })
  const notes: string[] = []
  const options = { node: 'n', slots: 1, coresPerSlot: 1, rules: DEFAULT_IMAGE_RULES, scratchDir: scratch() }
  const executor = new ContainerExecutor({
    ...options,
    ...(runtime === undefined ? {} : { runtime }),
    socket,
    egress: true,
    log: note => void notes.push(note)
  })
  onTestFinished(async () => await executor.close())
  await executor.selfTest(new AbortController().signal).catch(() => undefined)
  expect(notes.join()).toContain(isKept ? '--oci-seccomp' : 'needs Docker Engine')
})

it('detects the containerd image store and whether it copies layers', async () => {
  const infoOf = async (answer: object) =>
    (await connectEngine(await engineWith(answer), new AbortController().signal)).info
  const DriverStatus = [['driver-type', 'io.containerd.snapshotter.v1']]
  expect(await infoOf({ Driver: 'overlayfs', DriverStatus })).toMatchObject({
    containerdDir: await containerdRootDir(),
    copiesLayers: false
  })
  expect(await infoOf({ Driver: 'native', DriverStatus, Rootless: true })).toMatchObject({
    containerdDir: undefined,
    copiesLayers: true
  })
  expect((await infoOf({ Driver: 'overlay2', DriverStatus: null })).containerdDir).toBeUndefined()
})
