import { RecordEnvelope } from '@libp2p/peer-record'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'

/** libp2p internals that its types omit. */
interface NodeInternals {
  readonly components: {
    readonly addressManager: { readonly transportAddresses: { readonly addresses: ReadonlyMap<string, unknown> } }
    readonly transportManager: { readonly getListeners: () => unknown[] }
  }
}

function componentsOf({ node }: RawPeer): NodeInternals['components'] {
  return (node as unknown as NodeInternals).components
}

/** Makes `peer` listen on a new relay that appears to be at `host` and advertises `advertised`. */
async function listenAt(peer: RawPeer, host: string, advertised = host): Promise<RawPeer> {
  const relay = await rawPeer({ serveRelay: true })
  const [address] = relay.node.getMultiaddrs()
  const at = (ip: string) => multiaddr(`/ip4/${ip}/tcp/4001/p2p/${relay.peerId}`)
  Object.assign(await peer.node.dial(address!), { remoteAddr: at(host) })
  Object.assign(componentsOf(relay).addressManager, { getAddresses: () => [at(advertised)] })
  await peer.node.services.own.listen(`${String(address)}/p2p-circuit`)
  return relay
}

describe('an untrusted relay that disconnects', () => {
  it('leaks no listener', async () => {
    const peer = await rawPeer()
    const before = componentsOf(peer).transportManager.getListeners().length
    const relay = await listenAt(peer, '11.22.33.44')
    await relay.node.stop()
    await until(() => componentsOf(peer).transportManager.getListeners().length === before)
  })

  it('withdraws its own addresses but not those of another relay', async () => {
    const peer = await rawPeer()
    const honest = await listenAt(peer, '11.22.33.44')
    const untrusted = await listenAt(peer, '55.66.77.88', '11.22.33.44')
    await untrusted.node.stop()
    await until(() => peer.node.services.own.relayed().length === 1)
    expect(peer.node.getMultiaddrs().join()).toContain(`/ip4/11.22.33.44/tcp/4001/p2p/${honest.peerId}/p2p-circuit`)
    expect(componentsOf(peer).addressManager.transportAddresses.addresses.size).toBe(0)
  })
})

// A push costs milliseconds per peer. A DHT response that lists the node itself also triggers one.
it('throttles identify pushes but still sends the last change', async () => {
  // Must precede the start, when the node reads the clock and sets its first timer.
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  onTestFinished(() => void vi.useRealTimers())
  const { node } = await rawPeer({ dht: true })
  const seal = vi.spyOn(RecordEnvelope, 'seal')
  // 90 seconds, so that the last change falls between two pushes.
  for (let port = 1; port <= 75; port++) {
    await node.peerStore.merge(node.peerId, { multiaddrs: [multiaddr(`/ip4/11.22.33.66/tcp/${port}`)] })
    await vi.advanceTimersByTimeAsync(1200)
  }
  const before = seal.mock.calls.length
  await vi.advanceTimersByTimeAsync(60_000)
  expect(before).toBeLessThan(12)
  expect(seal).toHaveBeenCalledTimes(before + 1)
})
