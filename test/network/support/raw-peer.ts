import type { Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { onTestFinished } from 'vitest'
import { CONTROL_PROTOCOL } from '../../../src/network/control/streams.ts'
import { DialPolicy } from '../../../src/network/limits/dial-policy.ts'
import { loadIdentity } from '../../../src/network/identity.ts'
import { createNode, type NetworkNode } from '../../../src/network/libp2p/node.ts'
import { framed } from '../../../src/network/stream-io.ts'
import { Traffic } from '../../../src/network/libp2p/traffic.ts'
import { Frame, Message } from '../../../src/protocol/control.ts'
import { hello, tempDir, type TestNode } from './nodes.ts'

/** A libp2p peer that writes raw control frames, so that it can violate the protocol. */
export interface RawPeer {
  readonly node: NetworkNode
  readonly peerId: string
  /** Opens a control stream to a node. */
  readonly open: (to: TestNode) => Promise<Stream>
  readonly frame: (messages: readonly Message[]) => Uint8Array
}

/** @param options see `createNode` */
export async function rawPeer({
  dht = false,
  serveRelay = false,
  policy = new DialPolicy(true)
} = {}): Promise<RawPeer> {
  const identity = await loadIdentity(await tempDir())
  const node = await createNode({
    privateKey: identity.privateKey,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    announce: [],
    profile: 'local',
    bans: { isBanned: () => false },
    traffic: new Traffic(),
    policy,
    dht,
    serveRelay
  })
  await node.start()
  onTestFinished(async () => {
    await node.stop()
  })
  return {
    node,
    peerId: identity.peerId,
    open: async to => {
      const connection = await node.dial(multiaddr(to.address))
      return await connection.newStream(CONTROL_PROTOCOL)
    },
    frame: messages => Frame.encode({ messages: messages.map(message => Message.encode(message)) })
  }
}

/** Opens a control stream and sends a valid Hello. */
export async function greet(peer: RawPeer, to: TestNode): Promise<Stream> {
  const stream = await peer.open(to)
  stream.send(framed(peer.frame([{ hello: hello() }])))
  return stream
}
