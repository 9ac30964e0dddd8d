import { expect, it, onTestFinished, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { framed } from '../../../src/network/stream-io.ts'
import type { Message } from '../../../src/protocol/control.ts'
import type { ReceivedFrame } from '../../../src/protocol/transport.ts'
import { isKept } from '../../support/memory.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'

const attempt = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 0 }
const LONG_BYTES = 60_000
const LONG: Message = { log: { attempt, stream: 'stdout', text: 'x'.repeat(LONG_BYTES) } }

async function nodeWith(onFrame: (frame: ReceivedFrame) => unknown, downs: string[] = []): Promise<TestNode> {
  const events = {
    onPeerUp: () => undefined,
    onPeerDown: (peer: string) => void downs.push(peer),
    onFrame: async (frame: ReceivedFrame) => {
      await onFrame(frame)
    }
  }
  return await startNode({ profile: 'open', events })
}

async function sending(message: Message, to: TestNode, more: readonly Message[] = []): Promise<RawPeer> {
  const untrusted = await rawPeer()
  const stream = await greet(untrusted, to)
  stream.send(framed(untrusted.frame([message, ...more])))
  // The pong confirms that everything before it arrived.
  await untrusted.node.services.ping.ping(untrusted.node.getPeers()[0]!)
  return untrusted
}

it('does not retain the last frame of an idle peer', async () => {
  const heard: WeakRef<Message>[] = []
  await sending(LONG, await nodeWith(({ messages }) => heard.push(new WeakRef(messages[0]!))))
  await until(() => heard.length === 1)
  await expect.poll(async () => await isKept(heard[0]!), { timeout: 9000 }).toBe(false)
})

it('a busy node admits one large frame per untrusted host at a time, without loss', async () => {
  const busy = Promise.withResolvers<void>()
  const sizes: number[] = []
  const node = await nodeWith(async ({ bytes = 0 }) => {
    sizes.push(bytes)
    await busy.promise
  })
  for (const message of [LONG, LONG, LONG, { drain: {} }]) await sending(message, node)

  await until(() => sizes.some(bytes => bytes < LONG_BYTES))
  expect(sizes.map(bytes => bytes > LONG_BYTES)).toEqual([true, false])
  busy.resolve()
  await until(() => sizes.length === 4)
})

it('counts queued large frames against the unread budget', async () => {
  const limit = vi.spyOn(LIMITS as { unreadBytes: number }, 'unreadBytes', 'get').mockReturnValue(1.5 * LONG_BYTES)
  onTestFinished(() => limit.mockRestore())
  const downs: string[] = []
  const node = await nodeWith(async () => await new Promise(() => undefined), downs)
  await sending(LONG, node)
  await Promise.allSettled([sending(LONG, node), sending(LONG, node)])
  await until(() => downs.length === 1, 9000)
})

it('bounds how long peers of one host delay the large frame of another peer there', async () => {
  const busy = Promise.withResolvers<void>()
  const waits: string[] = []
  const node = await nodeWith(async ({ peer }) => {
    waits.push(peer)
    await busy.promise
  })
  const many = Array.from({ length: 2047 }, () => ({ heartbeat: { live: [], sentAtMs: 0 } }))
  for (let i = 0; i < 7; i++) await sending(LONG, node, many)
  const { peerId } = await sending(LONG, node)
  busy.resolve()

  await until(() => waits.includes(peerId))
  // A busy node drains its queue after each portion, and one frame alone has 64 portions.
  expect(waits.indexOf(peerId)).toBeLessThan(2 * 64)
})

it('does not queue the large frame of a known peer behind untrusted ones', async () => {
  const [known, heard] = [await rawPeer(), [] as string[]]
  const node = await startNode({
    profile: 'open',
    isKnown: peer => peer === known.peerId,
    events: {
      onPeerUp: () => undefined,
      onPeerDown: () => undefined,
      onFrame: async ({ peer }) => await new Promise(() => heard.push(peer))
    }
  })
  await sending(LONG, node)
  await until(() => heard.length === 1)
  const stream = await greet(known, node)
  stream.send(framed(known.frame([LONG])))
  await until(() => heard.includes(known.peerId), 9000)
})

it('a stalled node rejects new untrusted peers until it recovers', async () => {
  let isHeldUp = true
  const allowlisted = await rawPeer()
  const node = await startNode({
    role: 'coordinator',
    profile: 'open',
    isAllowlisted: peer => peer === allowlisted.peerId,
    isHeldUp: () => isHeldUp
  })
  const untrusted = await startNode({ peers: [node.address] })
  await greet(allowlisted, node)
  await until(() => untrusted.ups.length > 0 && node.ups.length > 0 && untrusted.downs.length + node.ups.length > 1)
  expect(node.ups.map(({ peer }) => peer)).toEqual([allowlisted.peerId])
  isHeldUp = false
  await until(() => node.ups.length === 2)
})
