import { generateKeyPair } from '@libp2p/crypto/keys'
import { createNode, type NetworkNode } from '../../../src/network/libp2p/node.ts'
import { Traffic } from '../../../src/network/libp2p/traffic.ts'

/** An unstarted libp2p node with per-host limits and none of Nightshift's protocols. */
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
