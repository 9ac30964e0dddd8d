import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ContainerExecutor } from '../../src/execution/containers/container-executor.ts'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { scratch } from './support/tasks.ts'

/** Resolves with why a Podman is not used. It takes no image, so at best the self-test gets as far as that. */
async function tryPodman(DefaultRuntime: string): Promise<string> {
  const info = { DefaultRuntime, Runtimes: { crun: {}, runsc: {} }, Components: [{ Name: 'Podman Engine' }] }
  const socket = join(scratch(), 's')
  const server = createServer((request, response) => {
    const answer = request.url?.includes('/json') === true ? [] : info
    request.resume().on('end', () => response.setHeader('connection', 'close').end(JSON.stringify(answer)))
  }).listen(socket)
  onTestFinished(() => void server.close())
  await once(server, 'listening')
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
