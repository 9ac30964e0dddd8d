import { describe, expect, it } from 'vitest'
import type { Message } from '../../../src/protocol/control.ts'
import { type LogLine, messagesOf, startNode, startPair, type TestNode, until } from '../support/nodes.ts'
import { PROTOCOL_VERSION } from '../../../src/model/versions.ts'

const bid = (round: number): Message => ({
  bid: { jobId: 'j-aaaaaaaaaaaaaaaa', round, price: 7n, slots: 1, validForMs: 1000 }
})

describe('control stream', () => {
  it('reports each peer to the other with its Hello', async () => {
    const { a, b } = await startPair()
    expect(a.ups[0]).toMatchObject({ peer: b.transport.self, hello: { role: 'worker', version: PROTOCOL_VERSION } })
    expect(b.ups[0]).toMatchObject({ peer: a.transport.self, hello: { role: 'coordinator' } })
    expect(a.transport.peers()).toEqual([b.transport.self])
  })

  it('delivers messages in order, batching each turn into one frame', async () => {
    const { a, b } = await startPair()
    for (let round = 0; round < 500; round++) expect(b.transport.send(a.transport.self, bid(round))).toBe(true)
    await until(() => messagesOf(a).length === 500)
    expect(a.frames).toHaveLength(1)
    expect(messagesOf(a).map(message => message.bid?.round)).toEqual(Array.from({ length: 500 }, (_, round) => round))
  })

  it('splits a large batch into frames in order', async () => {
    const { a, b } = await startPair()
    const text = 'x'.repeat(16_384)
    for (let chunk = 0; chunk < 100; chunk++) {
      b.transport.send(a.transport.self, {
        log: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 }, stream: 'stdout', text }
      })
    }
    for (let round = 0; round < 5000; round++) b.transport.send(a.transport.self, bid(round))
    await until(() => messagesOf(a).length === 5100)
    expect(a.frames.length).toBeGreaterThan(8)
    expect(
      messagesOf(a)
        .slice(0, 100)
        .map(message => message.log?.attempt?.chunk)
    ).toEqual(Array.from({ length: 100 }, (_, chunk) => chunk))
    expect(
      messagesOf(a)
        .slice(100)
        .map(message => message.bid?.round)
    ).toEqual(Array.from({ length: 5000 }, (_, round) => round))
  })

  it('lets messages overtake large low-priority ones without losing any', async () => {
    const { a, b } = await startPair()
    const behind = async (chunk: number, text: string, signal = new AbortController().signal): Promise<boolean> =>
      await b.transport.sendBehind(
        a.transport.self,
        { log: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 }, stream: 'stdout', text } },
        signal
      )
    // More than the queue holds.
    const chunks = Array.from({ length: 600 }, (_, chunk) => chunk)
    const long = chunks.map(async chunk => await behind(chunk, 'x'.repeat(16_384)))
    const [givenUp, short] = [behind(700, 'x'.repeat(16_384), AbortSignal.abort()), behind(800, 'one line')]
    expect(b.transport.send(a.transport.self, bid(900))).toBe(true)
    expect(await Promise.all([givenUp, short, ...long])).toEqual([false, true, ...chunks.map(() => true)])
    await until(() => messagesOf(a).length === 602)
    const came = messagesOf(a).map(message => message.log?.attempt?.chunk ?? message.bid?.round)
    expect(came).toEqual([0, 1, 2, 3, 800, 900, ...chunks.slice(4)])
  })

  it('refuses to send an invalid message and logs why', async () => {
    const { a, b } = await startPair()
    expect(
      b.transport.send(a.transport.self, {
        commit: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 1 }, commitment: new Uint8Array(31) }
      })
    ).toBe(false)
    expect(b.log).toContainEqual(
      expect.objectContaining({
        level: 'error',
        about: expect.objectContaining({ why: 'the field commit.commitment has 31 bytes instead of 32' })
      })
    )
    expect(b.transport.send(a.transport.self, bid(1))).toBe(true)
    await until(() => messagesOf(a).length === 1)
  })

  it('returns false for an unconnected peer', async () => {
    const node = await startNode()
    expect(node.transport.send('12D3KooWnobody', bid(1))).toBe(false)
  })

  it('reconnects when the peer restarts with the same identity', async () => {
    const { a, b } = await startPair()
    const address = a.address.replace(/\/p2p\/.*/, '')
    await a.transport.close()
    await until(() => b.downs.length === 1)
    const again = await startNode({ role: 'coordinator', dataDir: a.dataDir, listen: [address] })
    await until(() => b.ups.length === 2 && again.ups.length === 1)
    expect(again.transport.self).toBe(a.transport.self)
    expect(b.transport.send(again.transport.self, bid(9))).toBe(true)
    await until(() => messagesOf(again).length === 1)
  })

  it('keeps one control stream when both dial each other at once', async () => {
    const [one, two] = [await startNode(), await startNode()]
    await Promise.all([one.transport.close(), two.transport.close()])
    const again = async (node: TestNode, other: TestNode): Promise<TestNode> =>
      await startNode({
        dataDir: node.dataDir,
        listen: [node.address.replace(/\/p2p\/.*/, '')],
        peers: [other.address]
      })
    const [a, b] = await Promise.all([again(one, two), again(two, one)])
    // Messages on the discarded stream are lost, so resend as after any loss.
    const hears = async (from: TestNode, to: TestNode, round: number): Promise<void> => {
      await until(() => {
        from.transport.send(to.transport.self, bid(round))
        return messagesOf(to).some(message => message.bid?.round === round)
      })
    }
    for (let round = 0; round < 20; round++) {
      await hears(a, b, round)
      await hears(b, a, round)
    }
    for (const node of [a, b]) {
      expect(node.transport.peers()).toHaveLength(1)
      expect(node.ups.length - node.downs.length).toBe(1)
      expect(node.ups.length).toBeLessThanOrEqual(2)
    }
  })

  it('dials an address without a peer id', async () => {
    const a = await startNode()
    const b = await startNode({ peers: [a.address.replace(/\/p2p\/.*/, '')] })
    await until(() => b.transport.peers().includes(a.transport.self))
  })

  it('rejects a peer of another version without a ban, and both learn why', async () => {
    const a = await startNode({ version: PROTOCOL_VERSION + 1 })
    const b = await startNode({ peers: [a.address] })
    const refusals = (node: TestNode): LogLine[] => node.log.filter(({ about }) => about.reason === 'VERSION_MISMATCH')
    await until(() => refusals(a).length >= 4 && refusals(b).length >= 4)
    expect(
      Math.abs(refusals(a).length - refusals(b).length),
      'one of them broke off without a word'
    ).toBeLessThanOrEqual(1)
    expect(refusals(a)[0]?.text).toContain('upgrade Nightshift on the peer')
    expect(refusals(b)[0]?.text).toContain('upgrade Nightshift on this machine')
    expect([...refusals(a), ...refusals(b)].filter(({ about }) => about.banned !== false)).toEqual([])
    expect([...a.ups, ...b.ups]).toEqual([])
  })

  it('delivers no event before the caller has the transport', async () => {
    const a = await startNode()
    let opened = false
    const early: boolean[] = []
    const b = await startNode({
      peers: [a.address],
      events: {
        onPeerUp: () => {
          early.push(!opened)
        },
        onPeerDown: () => undefined,
        onFrame: () => undefined
      }
    })
    opened = true
    await until(() => early.length === 1)
    expect(early).toEqual([false])
    expect(b.transport.peers()).toEqual([a.transport.self])
  })

  it('continues after a frame handler throws', async () => {
    let frames = 0
    const onFrame = (): void => {
      frames++
      throw new Error('a fault of this node')
    }
    const events = { onPeerUp: () => undefined, onPeerDown: () => undefined, onFrame }
    const a = await startNode({ role: 'coordinator', events })
    const b = await startNode({ peers: [a.address] })
    await until(() => b.ups.length === 1)
    for (const round of [1, 2]) {
      b.transport.send(a.transport.self, bid(round))
      await until(() => frames === round)
    }
    expect(b.downs).toEqual([])
    expect(a.log.filter(({ level }) => level === 'error')).toHaveLength(2)
  })

  it('bounds the send queue of a peer', async () => {
    const { a, b } = await startPair()
    const text = 'x'.repeat(60_000)
    let accepted = 0
    while (
      b.transport.send(a.transport.self, {
        log: { attempt: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: accepted, epoch: 1 }, stream: 'stdout', text }
      })
    )
      accepted++
    expect(accepted * 60_000).toBeLessThanOrEqual(8 * 2 ** 20)
    expect(accepted * 60_000).toBeGreaterThan(7 * 2 ** 20)
    await until(() => messagesOf(a).length === accepted)
    expect(b.transport.send(a.transport.self, bid(1))).toBe(true)
  })
})
