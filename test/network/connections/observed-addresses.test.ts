import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { expect, it, vi } from 'vitest'
import { trackObservedIps } from '../../../src/network/reach/observed-ips.ts'
import { startNode } from '../support/nodes.ts'
import { rawPeer } from '../support/raw-peer.ts'

it('a node without listeners learns its observed address from a peer', async () => {
  const { node } = await rawPeer()
  node.addEventListener('connection:open', ({ detail }) => {
    Object.assign(detail, { remoteAddr: multiaddr(`/ip4/11.22.33.44/tcp/1/p2p/${detail.remotePeer.toString()}`) })
  })
  const { transport } = await startNode({ listen: [], peers: node.getMultiaddrs().map(String) })
  await vi.waitFor(() => expect(transport.seenAt()).toEqual(['11.22.33.44']))
})

it('ranks observed public addresses with one vote per subnet', () => {
  const connections: Connection[] = []
  const node = Object.assign(new EventTarget(), { getConnections: () => connections })
  const seenAt = trackObservedIps(node)
  const tell = (from: string, seen: string, through = ''): void => {
    const connection = { remoteAddr: multiaddr(`/ip4/${from}/tcp/1${through}`) } as Connection
    connections.push(connection)
    node.dispatchEvent(new CustomEvent('peer:identify', { detail: { connection, observedAddr: multiaddr(seen) } }))
  }
  for (const lie of [1, 2, 2, 2]) tell('11.0.0.1', `/ip4/12.0.0.${lie}/tcp/1`)
  for (const from of ['11.0.0.2', '11.0.0.3']) tell(from, '/ip4/13.0.0.1/tcp/1')
  for (const other of ['/ip4/10.0.0.1/tcp/1', '/ip6/2a00::1/tcp/1', '/dns4/example.org/tcp/1']) tell('11.0.0.4', other)
  tell('11.0.0.5', '/ip4/11.0.0.5/tcp/1', '/p2p-circuit')
  expect(seenAt()).toEqual(['13.0.0.1', '12.0.0.2'])
  connections.splice(0, 4)
  expect(seenAt()).toEqual(['13.0.0.1'])
})
