import type { Socket } from 'node:net'
import { expect, it } from 'vitest'
import { until } from './support/nodes.ts'
import { type RawPeer, rawPeer } from './support/raw-peer.ts'

const MIB = 1024 * 1024

/** libp2p's class has this property, its type does not. */
function socketOf({ node }: RawPeer): Socket {
  return (node.getConnections()[0] as unknown as { readonly maConn: { readonly socket: Socket } }).maConn.socket
}

it('a stranger that closes its end and reads no more keeps no socket open', async () => {
  const [a, stranger] = [await rawPeer(), await rawPeer()]
  const { remotePeer } = await stranger.node.dial(a.node.getMultiaddrs())
  await stranger.node.services.ping.ping(remotePeer)
  const [own, other] = [socketOf(a), socketOf(stranger)]
  other.pause()
  // stands for answers that the system has no more room for
  own.write(Buffer.alloc(32 * MIB))
  other.end()
  try {
    await until(() => own.destroyed, 2000)
    expect(a.node.getConnections()).toEqual([])
  } finally {
    own.destroy()
    other.destroy()
  }
})
