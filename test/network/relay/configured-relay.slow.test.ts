import { peerIdFromString } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Prng } from '../../../src/cluster/chaos/prng.ts'
import { ChaosProxy } from '../../../src/cluster/chaos/proxy.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { Dialer } from '../../../src/network/dialer.ts'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { CONFIGURED_DIAL_PRIORITY } from '../../../src/network/libp2p/dial-queue.ts'
import { HostRates } from '../../../src/network/limits/host-rates.ts'
import { serveJsonRequests } from '../../../src/network/json-request.ts'
import { DIAL_BACK } from '../../../src/network/reach/dial-back.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'
import { greet, type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { behindRelay } from '../support/relayed.ts'

const addressOf = ({ node }: RawPeer): string => String(node.getMultiaddrs()[0])
const portOf = (address: string): number => Number(/\/tcp\/(\d+)/.exec(address)?.[1])
const at = ({ port }: ChaosProxy, peer: string): string => `/ip4/127.0.0.1/tcp/${port}/p2p/${peer}`
const isAt = ({ transport }: TestNode, relay: string): boolean =>
  transport.addresses().some(address => address.includes(`/p2p/${relay}/p2p-circuit`))

/** A TCP proxy to `port`, which is closed by default. */
async function proxyTo(port = 1): Promise<ChaosProxy> {
  const link = await ChaosProxy.open(port, new Prng(1))
  onTestFinished(async () => await link.close())
  return link
}

/** Returns a wait function that fast-forwards the periodic checks of relays and configured addresses. */
function fastForwarder(): (condition: () => boolean) => Promise<void> {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  return async condition =>
    await vi.waitFor(
      () => {
        if (condition()) return
        vi.advanceTimersByTime(10_000)
        throw new Error(`never true: ${condition.toString()}`)
      },
      { timeout: 25_000, interval: 300 }
    )
}

/** A node without listeners, and a function that feeds it a discovered peer. */
async function startUnreachableNode(
  role: 'coordinator' | 'worker',
  peers: string[]
): Promise<[TestNode, (to: string) => void]> {
  const start = vi.spyOn(Dialer.prototype, 'start')
  const node = await startNode({ role, listen: [], peers })
  const [dialer] = start.mock.contexts as Dialer[]
  start.mockRestore()
  const find = (to: string): void =>
    dialer?.addDiscovered({ id: peerIdFromString(to.split('/').at(-1) ?? ''), multiaddrs: [multiaddr(to)] })
  return [node, find]
}

describe('a coordinator gets a reservation at its configured relay', () => {
  it('after untrusted relays took all slots during an outage', async () => {
    const [eventually, configured] = [fastForwarder(), await proxyTo()]
    const relay = await startNode({ serveRelay: true })
    const [coordinator, find] = await startUnreachableNode('coordinator', [at(configured, relay.transport.self)])
    const untrustedPeers = await Promise.all([1, 2, 3].map(async () => await startNode({ serveRelay: true })))
    for (const { address } of untrustedPeers) find(address)
    await eventually(() => untrustedPeers.every(({ transport }) => isAt(coordinator, transport.self)))
    configured.retarget(portOf(relay.address))
    await eventually(() => isAt(coordinator, relay.transport.self))
  })

  it('when three untrusted peers claim that it is reachable', async () => {
    const [eventually, configured, relay] = [fastForwarder(), await proxyTo(), await rawPeer({ serveRelay: true })]
    const coordinator = await startNode({ role: 'coordinator', peers: [at(configured, relay.peerId)] })
    const [liars, asked] = [[await rawPeer(), await rawPeer(), await rawPeer()], new Set<RawPeer>()]
    for (const peer of [relay, ...liars])
      await serveJsonRequests(peer.node, DIAL_BACK, createLogger('silent'), async ({ addresses }) => {
        asked.add(peer)
        const outcome = peer === relay ? ('TIMED_OUT' as const) : ('DIALED' as const)
        return await Promise.resolve({ results: addresses.map(address => ({ address, outcome })) })
      })
    for (const attacker of liars) await greet(attacker, coordinator)
    await eventually(() => asked.size === 3)
    configured.retarget(portOf(addressOf(relay)))
    await eventually(() => isAt(coordinator, relay.peerId))
  })

  it('when that relay first connected through an untrusted relay', async () => {
    const [eventually, configured] = [fastForwarder(), await proxyTo()]
    const [untrusted, first] = [await startNode({ serveRelay: true }), await startNode()]
    const { self } = first.transport
    await first.transport.close()
    const [coordinator, find] = await startUnreachableNode('coordinator', [at(configured, self)])
    find(untrusted.address)
    await eventually(() => isAt(coordinator, untrusted.transport.self))
    const relay = await startNode({
      serveRelay: true,
      dataDir: first.dataDir,
      peers: coordinator.transport.addresses()
    })
    await until(() => coordinator.transport.peers().includes(self))
    configured.retarget(portOf(relay.address))
    await eventually(() => isAt(coordinator, self))
  })
})

// An attacker can trigger the other connection, proxy it and then drop its traffic.
it('a relay reaches a node on the connection that made the reservation', async () => {
  const [relay, far, near] = [await rawPeer({ serveRelay: true }), await rawPeer(), await rawPeer()]
  const circuit = `${addressOf(relay)}/p2p-circuit`
  await far.node.services.own.listen(circuit)
  await far.node.services.relays.closeListeners()
  const [held] = relay.node.getConnections()
  const [old] = far.node.getConnections()
  Object.assign(held ?? {}, { newStream: () => Promise.reject(new Error('it is held up')) })
  Object.assign(old ?? {}, { limits: {} })
  await far.node.dial(multiaddr(addressOf(relay)), { force: true })
  await far.node.services.own.listen(circuit)
  await near.node.dial(multiaddr(`${circuit}/p2p/${far.peerId}`))
})

it('a worker returns to the configured address of a relay', async () => {
  const eventually = fastForwarder()
  const { relay, far } = await behindRelay()
  const [configured, between] = [await proxyTo(), await proxyTo(portOf(addressOf(relay)))]
  const [, find] = await startUnreachableNode('worker', [
    `${at(configured, relay.peerId)}/p2p-circuit/p2p/${far.peerId}`
  ])
  find(at(between, relay.peerId))
  await until(() => relay.node.getConnections().length === 2)
  const [, passedOn] = relay.node.getConnections()
  configured.retarget(portOf(addressOf(relay)))
  await eventually(() => passedOn?.status !== 'open')
  await until(() => far.node.getConnections().length === 2)
})

describe('relayed dials to untrusted peers', () => {
  it('leave capacity for the reservation and for configured peers', async () => {
    const { relay, address } = await behindRelay()
    const [{ node }, circuit] = [await rawPeer(), `${addressOf(relay)}/p2p-circuit`]
    const untrustedPeers = await Promise.all(Array.from({ length: 9 }, async () => await rawPeer()))
    for (const untrusted of untrustedPeers) await untrusted.node.services.own.listen(circuit)
    const dial = async ({ peerId }: RawPeer) => await node.dial(multiaddr(`${circuit}/p2p/${peerId}`))
    const dialled = await Promise.allSettled(untrustedPeers.map(dial))
    await node.services.own.listen(circuit)
    await node.dial(multiaddr(address), { priority: CONFIGURED_DIAL_PRIORITY } as object)
    const open = dialled.flatMap(result => (result.status === 'fulfilled' ? result.value : []))
    expect(open).toHaveLength(4)
    for (const connection of open) connection.abort(new Error('others may come'))
    await vi.waitFor(async () => await Promise.all(untrustedPeers.slice(-4).map(dial)), 5000)
  })

  it('do not exhaust the request rate limit of the relay', () => {
    const [policy, relay] = [new DialPolicy(false), new HostRates(LIMITS.relayRequestRate).of('11.22.33.1', 0)]
    const address = multiaddr(
      '/ip4/11.22.33.44/tcp/1/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN/p2p-circuit'
    )
    for (let now = 0; now < 600_000; now += 100) {
      while (policy.takeDial(address, now)) relay.tryTake(now)
      if (now % 2000 === 0) expect(relay.tryTake(now)).toBe(true)
    }
  })
})
