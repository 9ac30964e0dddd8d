import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { generateKeyPairFromSeed, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Prng } from '../../../src/cluster/chaos/prng.ts'
import { ChaosProxy } from '../../../src/cluster/chaos/proxy.ts'
import { CONTROL_PROTOCOL } from '../../../src/network/control/streams.ts'
import { Dialer } from '../../../src/network/dialer.ts'
import { StreamReader } from '../../../src/network/stream-io.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { messagesOf, startNode, tempDir, type TestNode, until } from '../support/nodes.ts'
import { greet, rawPeer } from '../support/raw-peer.ts'

const portOf = ({ address }: TestNode): number => Number(/\/tcp\/(\d+)/.exec(address)?.[1])
const addressOf = ({ port }: Pick<ChaosProxy, 'port'>, peer: string): string => `/ip4/127.0.0.1/tcp/${port}/p2p/${peer}`

/** A TCP proxy to `port`, which is closed by default. */
async function proxyTo(port = 1): Promise<ChaosProxy> {
  const link = await ChaosProxy.open(port, new Prng(1))
  onTestFinished(async () => await link.close())
  return link
}

/** A data directory whose peer id is derived from `text`. */
async function seededDataDir(text: string): Promise<{ readonly dataDir: string; readonly id: string }> {
  const key = await generateKeyPairFromSeed('Ed25519', createHash('sha256').update(text).digest())
  const dataDir = await tempDir()
  await writeFile(join(dataDir, 'identity.key'), privateKeyToProtobuf(key))
  return { dataDir, id: peerIdFromPrivateKey(key).toString() }
}

/** Fakes interval timers. The returned function advances to the next check of configured addresses. */
function fakeIntervals(): () => void {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  return () => void vi.advanceTimersByTime(10_000)
}

async function expectConnectedWithout(
  between: ChaosProxy,
  worker: TestNode,
  coordinator: TestNode,
  pass: () => void
): Promise<void> {
  await until(() => worker.ups.length === 2 && coordinator.ups.length === 2)
  await between.close()
  pass()
  worker.transport.send(coordinator.transport.self, { drain: {} })
  await until(() => messagesOf(coordinator).length === 1)
  await delay(200)
  expect([worker.downs.length, coordinator.downs.length]).toEqual([1, 1])
}

// An attacker needs no key to proxy a connection and can slow it at will.
describe('a worker returns to the configured address', () => {
  it('from an address discovered during an outage', async () => {
    const pass = fakeIntervals()
    const coordinator = await startNode({ role: 'coordinator' })
    const { self } = coordinator.transport
    const [configured, between] = [await proxyTo(), await proxyTo(portOf(coordinator))]
    const start = vi.spyOn(Dialer.prototype, 'start')
    onTestFinished(() => start.mockRestore())
    const worker = await startNode({ peers: [addressOf(configured, self)] })
    const [dialer] = start.mock.contexts as Dialer[]
    dialer?.addDiscovered({ id: peerIdFromString(self), multiaddrs: [multiaddr(addressOf(between, self))] })
    await until(() => worker.ups.length === 1 && coordinator.ups.length === 1)
    pass()
    await delay(200)
    expect(worker.downs).toEqual([])
    configured.retarget(portOf(coordinator))
    pass()
    await expectConnectedWithout(between, worker, coordinator, pass)
  })

  it('even while short-lived connections keep postponing the redial', async () => {
    const pass = fakeIntervals()
    const dialed: object[] = []
    const id = peerIdFromString((await seededDataDir('a')).id)
    const dial = async (_: unknown, options: object): Promise<never> =>
      await new Promise(() => void dialed.push(options))
    const node = Object.assign(new EventTarget(), { getConnections: () => [], dial })
    const [clock, random] = [{ now: () => 0 }, { fraction: () => 0 }]
    const dialer = new Dialer({ node: node as never, clock, random, log: createLogger('silent') })
    onTestFinished(() => dialer.stop())
    dialer.start([multiaddr(`/ip4/192.88.98.1/tcp/1/p2p/${id.toString()}`)])
    for (const name of ['peer:connect', 'peer:disconnect']) node.dispatchEvent(new CustomEvent(name, { detail: id }))
    pass()
    pass()
    expect(dialed).toHaveLength(1)
  })

  it.each([
    ['a', 'b'],
    ['b', 'a']
  ])('from a connection that the coordinator dialled, whichever id is lower: %s, %s', async (one, other) => {
    const pass = fakeIntervals()
    const [configured, { dataDir, id }] = [await proxyTo(), await seededDataDir(one)]
    const worker = await startNode({
      dataDir: (await seededDataDir(other)).dataDir,
      peers: [addressOf(configured, id)]
    })
    const between = await proxyTo(portOf(worker))
    const peers = [addressOf(between, worker.transport.self)]
    const coordinator = await startNode({ role: 'coordinator', dataDir, peers })
    await until(() => worker.ups.length === 1 && coordinator.ups.length === 1)
    configured.retarget(portOf(coordinator))
    pass()
    await expectConnectedWithout(between, worker, coordinator, pass)
  })
})

// An attacker could delay such a dial, let it replace the good connection, then cut it to get the next one.
it('dials no discovered address of a peer until its configured address has failed', async () => {
  const coordinator = await startNode({ role: 'coordinator' })
  const { self } = coordinator.transport
  const silent = createServer(socket => socket.on('error', () => undefined)).listen(0, '127.0.0.1')
  await once(silent, 'listening')
  onTestFinished(() => void silent.close())
  const start = vi.spyOn(Dialer.prototype, 'start')
  onTestFinished(() => start.mockRestore())
  const worker = await startNode({ peers: [addressOf(silent.address() as AddressInfo, self)] })
  const [dialer] = start.mock.contexts as Dialer[]
  const { id } = await seededDataDir('a')
  // Advertised as another peer's relay. A DHT response has the same effect.
  const asRelay = multiaddr(`${addressOf(await proxyTo(portOf(coordinator)), self)}/p2p-circuit`)
  dialer?.addDiscovered({ id: peerIdFromString(id), multiaddrs: [asRelay] })
  await until(() => dialer?.isWanted(id) === false || worker.ups.length > 0)
  expect(worker.ups).toEqual([])
})

// After any disconnect, an attacker can trigger a dial, proxy it and withhold the Hello.
it('a Hello timeout does not close the healthy connection to the same peer', async () => {
  const [a, peer] = [await startNode({ role: 'coordinator' }), await rawPeer()]
  await greet(peer, a)
  await until(() => a.ups.length === 1)
  const held = await peer.node.dial(multiaddr(a.address), { force: true })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const greeted = vi.fn()
  void new StreamReader(await held.newStream(CONTROL_PROTOCOL)).readMessage(1000).then(greeted)
  await vi.waitFor(() => expect(greeted).toHaveBeenCalled(), 60_000)
  vi.advanceTimersByTime(10_000)
  vi.useRealTimers()
  await until(() => held.status !== 'open')
  expect(a.downs).toEqual([])
})

it.each(['worker', 'coordinator'] as const)('mutually configured peers keep their connection: %s', async role => {
  const pass = fakeIntervals()
  const [configured, { dataDir, id }] = [await proxyTo(), await seededDataDir('a')]
  const a = await startNode({ role, peers: [addressOf(configured, id)] })
  const b = await startNode({ role, dataDir, peers: [a.address] })
  await until(() => a.ups.length === 1 && b.ups.length === 1)
  configured.retarget(portOf(b))
  pass()
  await delay(300)
  expect([a.downs, b.downs]).toEqual([[], []])
})

// An on-path attacker can fake a violation by cutting the connection mid-frame.
it('a worker does not ban its configured coordinator for protocol violations', async () => {
  const coordinator = await startNode({ role: 'coordinator' })
  let now = 0
  const worker = await startNode({ peers: [coordinator.address], clock: { now: () => now } })
  for (let time = 1; time <= 4; time++) {
    await until(() => worker.ups.length === time)
    now += 6000
    worker.transport.disconnect(coordinator.transport.self, 'a frame was cut off')
  }
})
