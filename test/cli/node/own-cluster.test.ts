import { writeFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { type NodeCommand, withOwnCluster } from '../../../src/cli/node/node-command.ts'
import { networkKeyFile, type OwnCluster, writeOwnCluster } from '../../../src/node/own-cluster.ts'
import { folder } from '../../support/folder.ts'

const PEER = ['/ip4/192.0.2.7/tcp/4600']

async function completed(cluster: OwnCluster, options: Partial<NodeCommand>) {
  const dir = await folder()
  await writeOwnCluster(dir, cluster)
  await writeFile(networkKeyFile(dir), '')
  return await withOwnCluster({ profile: 'open', ...options } as NodeCommand, dir)
}

it.each<Partial<NodeCommand>>([{ peer: PEER }, { profile: 'local' }])(
  'the coordinator of "up" stays closed to untrusted peers with %j',
  async options => {
    expect(await completed({ ownOnly: true }, options)).toMatchObject({
      ...options,
      ownCluster: { ownOnly: true },
      networkKey: expect.stringContaining('network.key') as unknown
    })
  }
)

it('--peer overrides the coordinator that a worker has joined', async () => {
  const coordinator = { peer: 'own', name: 'first', addresses: ['/ip4/192.0.2.1/tcp/4600'] }
  expect(await completed({ coordinator }, { peer: PEER })).toEqual({ profile: 'open', peer: PEER })
})
