import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ContainerExecutor } from '../../src/runtime/containers/container-executor.ts'
import { connectEngine, containerdFolder } from '../../src/runtime/containers/engine.ts'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { scratch } from './support/tasks.ts'

/** The socket of an engine that has nothing, and answers all other requests with `info`. */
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

/** Resolves with why a Podman is not used. It takes no image, so at best the self-test gets as far as that. */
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

it('containers that must have a runtime do not run in a Podman that would take its own for them', async () => {
  expect(await tryPodman('crun')).toMatch(/must run in runsc/)
})

it.each(['runsc', '/usr/local/bin/runsc'])('they may where its own is %s', async own => {
  expect(await tryPodman(own)).toMatch(/could not make the self-test's image/)
})

const RUNTIMES = {
  runc: { path: 'runc' },
  runsc: { path: '/bin/runsc', runtimeArgs: ['--platform=kvm'] },
  safe: { path: '/bin/runsc', runtimeArgs: ['--oci-seccomp=false'] },
  filtered: { path: '/bin/runsc', runtimeArgs: ['--oci-seccomp'] }
}

// There an app can give itself any address, also one of IPv6, by which it reaches this machine.
it.each([
  ['runsc', 'runc', true],
  ['safe', 'runc', true],
  ['io.containerd.runsc.v1', 'runc', true],
  [undefined, 'runsc', true],
  ['filtered', 'runsc', false],
  [undefined, 'runc', false]
])('gVisor without the filter keeps tasks from the internet: %s, usually %s: %s', async (runtime, usual, isKept) => {
  // a rootless one gets no further than this question, and changes no firewall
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

it('Docker tells that containerd has its images, and whether that copies layers', async () => {
  const infoOf = async (answer: object) =>
    (await connectEngine(await engineWith(answer), new AbortController().signal)).info
  const DriverStatus = [['driver-type', 'io.containerd.snapshotter.v1']]
  expect(await infoOf({ Driver: 'overlayfs', DriverStatus })).toMatchObject({
    containerdDir: await containerdFolder(),
    copiesLayers: false
  })
  expect(await infoOf({ Driver: 'native', DriverStatus, Rootless: true })).toMatchObject({
    containerdDir: undefined,
    copiesLayers: true
  })
  expect((await infoOf({ Driver: 'overlay2', DriverStatus: null })).containerdDir).toBeUndefined()
})
