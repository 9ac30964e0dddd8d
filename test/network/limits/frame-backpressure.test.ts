import { expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { ControlSession } from '../../../src/network/control/session.ts'
import { framed } from '../../../src/network/stream-io.ts'
import { EventLoop } from '../../../src/node/event-loop.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { startNode, tempDir, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

const UNTRUSTED_PEERS = 6

it('a busy node admits large frames of untrusted peers in portions, without loss', async () => {
  const busy = Promise.withResolvers<void>()
  const nothing = (): void => undefined
  const store = await openPlainStore(await tempDir())
  const core = { begin: () => ({ writes: () => [] }), handle: nothing, finish: nothing, runEffects: () => busy.promise }
  const loop = new EventLoop({ core, store, now: Date.now, log: createLogger('silent'), onFatal: nothing })
  onTestFinished(async () => {
    busy.resolve()
    await loop.close()
    await store.close()
  })
  await loop.request('its turn does not end')
  const posted = new Map<string, unknown[]>()
  const node = await startNode({
    profile: 'open',
    events: {
      onPeerUp: nothing,
      onPeerDown: nothing,
      onFrame: async ({ peer, messages }) => {
        posted.set(peer, [...(posted.get(peer) ?? []), ...messages])
        for (const message of messages) loop.post(message)
        await loop.waitForCapacity()
      }
    }
  })
  const count = (): number => [...posted.values()].flat().length
  const sent = Array.from({ length: LIMITS.frameMessages }, (_, sentAtMs) => ({ heartbeat: { live: [], sentAtMs } }))
  for (let i = 0; i < UNTRUSTED_PEERS; i++) {
    const untrusted = await rawPeer()
    const stream = await greet(untrusted, node)
    stream.send(framed(untrusted.frame(sent)))
  }

  await until(() => posted.size === UNTRUSTED_PEERS)
  expect(count()).toBeLessThan(1.2 * sent.length)
  busy.resolve()
  await until(() => count() === UNTRUSTED_PEERS * sent.length)
  for (const messages of posted.values()) expect(messages).toEqual(sent)
})

it.each([
  ['a long frame', 1, 640],
  ['many short frames', 640, 1]
])('processes %s of a disconnected peer only for a limited time', async (_, frames, length) => {
  const heardWith = async (waitMs: number): Promise<number> => {
    const left = Promise.withResolvers<void>()
    let [now, heard, isDown] = [Date.now(), 0, false]
    const run = vi.spyOn(ControlSession.prototype, 'run').mockClear()
    onTestFinished(() => run.mockRestore())
    const node = await startNode({
      profile: 'open',
      clock: { now: () => now },
      events: {
        onPeerUp: () => undefined,
        onPeerDown: () => void (isDown = true),
        onFrame: async ({ messages }) => {
          heard += messages.length
          await left.promise
          now += waitMs
        }
      }
    })
    const untrusted = await rawPeer()
    const stream = await greet(untrusted, node)
    const frame = framed(
      untrusted.frame(Array.from({ length }, () => ({ heartbeat: { live: [], sentAtMs: 0 } })))
    ).subarray()
    stream.send(Buffer.alloc(frames * frame.length, frame))
    await until(() => heard > 0)
    await untrusted.node.stop()
    await until(() => (run.mock.contexts[0] as ControlSession).connection.status !== 'open')
    left.resolve()
    await until(() => isDown)
    return heard
  }

  expect(await heardWith(0)).toBe(640)
  expect(await heardWith(1000)).toBeLessThan(200)
})
