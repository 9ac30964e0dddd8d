import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { connectEngine } from '../../../src/runtime/containers/engine.ts'
import { folder } from '../../support/folder.ts'

/** Connects to an engine that answers after `delayMs` of fake time. */
async function connectAfter(delayMs: number) {
  const socket = join(await folder(), 'engine.sock')
  let answer = (): void => {}
  const mayAnswer = new Promise<void>(resolve => (answer = resolve))
  const server = createServer((_, response) => {
    void mayAnswer.then(() => response.setHeader('connection', 'close').end('{"Version":"4.3.1"}'))
  })
  await once(server.listen(socket), 'listening')
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => {
    vi.useRealTimers()
    server.close()
  })
  const connected = connectEngine(socket)
  await once(server, 'request')
  vi.advanceTimersByTime(delayMs)
  answer()
  return await connected
}

it('waits for the engine of a busy machine', async () => {
  expect((await connectAfter(25_000)).info.version).toBe('4.3.1')
})

it('gives up on a hung engine in time for the self-test to try bubblewrap', async () => {
  await expect(connectAfter(31_000)).rejects.toMatchObject({ code: 'NS_E_PLATFORM' })
})
