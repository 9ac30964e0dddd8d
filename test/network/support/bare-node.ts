import { generateKeyPair } from '@libp2p/crypto/keys'
import { createNode, type NetworkNode } from '../../../src/network/libp2p/node.ts'
import { Traffic } from '../../../src/network/libp2p/traffic.ts'

/** A node of libp2p with the limits for each host, and none of Nightshift's protocols. It is not started yet. */
export async function bareNode(more: Partial<Parameters<typeof createNode>[0]> = {}): Promise<NetworkNode> {
  return await createNode({
    privateKey: await generateKeyPair('Ed25519'),
    listen: ['/ip4/127.0.0.1/tcp/0'],
    announce: [],
    profile: 'open',
    bans: { isBanned: () => false },
    traffic: new Traffic(),
    ...more
  })
}
