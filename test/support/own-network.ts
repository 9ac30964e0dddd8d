import { loadIdentity } from '../../src/network/identity.ts'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { removeTree } from '../../src/fs/remove-tree.ts'
import { type LocalNetwork, localNetwork } from './network.ts'

/** A coordinator and one own worker with two slots, in this process. */
export async function ownNetwork(): Promise<LocalNetwork> {
  const dataDir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  const network = await localNetwork(0, undefined, undefined, { own: [(await loadIdentity(dataDir)).peerId] })
  await network.addWorker({ dataDir, slots: 2, own: [network.coordinator.peerId] })
  return { ...network, close: async () => await network.close().finally(async () => await removeTree(dataDir)) }
}
