import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { readMembership } from './membership-file.ts'

const FILE = 'own-cluster.json'

const Text = Type.String({ minLength: 1, maxLength: 4096 })
const ColocatedNodeSchema = Type.Object({ peer: Text, dataDir: Text })
const OwnClusterSchema = Type.Object({
  /** workers only: the coordinator that it joined */
  coordinator: Type.Optional(
    Type.Object({
      peer: Text,
      /** the coordinator's machine name */
      name: Type.String({ maxLength: 200 }),
      addresses: Type.Array(Text, { maxItems: 64 })
    })
  ),
  /** workers only: the owner's settings that joining replaced */
  before: Type.Optional(Type.Object({ profile: Type.Optional(Text), allow: Type.Array(Text) })),
  /** coordinators only: restricts work to machines that joined */
  ownOnly: Type.Optional(Type.Boolean()),
  /** coordinators only: `up` starts no worker on this machine */
  noWorker: Type.Optional(Type.Boolean()),
  /** coordinators only: public addresses that lead to it, such as a forwarded port */
  announce: Type.Optional(Type.Array(Text, { maxItems: 64 })),
  /** coordinators only: relays through which it can be reached */
  relays: Type.Optional(Type.Array(Text, { maxItems: 64 })),
  /** machine name; default: the host name */
  name: Type.Optional(Text),
  /** the other node on this machine */
  beside: Type.Optional(ColocatedNodeSchema)
})

/** A node run by the same user on the same machine. */
export type ColocatedNode = Static<typeof ColocatedNodeSchema>

/** Cluster membership, persisted by `nightshift up` and `nightshift join` so that a restart needs no options. */
export type OwnCluster = Static<typeof OwnClusterSchema>

/**
 * Undefined unless the node was set up by `up` or `join`.
 * @throws NS_E_DATA_CORRUPT
 */
export async function readOwnCluster(dataDir: string): Promise<OwnCluster | undefined> {
  const remedy = 'remove it, then run "nightshift up" on the first machine or "nightshift join CODE" on any other'
  return await readMembership(join(dataDir, FILE), OwnClusterSchema, remedy)
}

export async function writeOwnCluster(dataDir: string, cluster: OwnCluster): Promise<void> {
  await replaceFile(join(dataDir, FILE), JSON.stringify(cluster, undefined, 2))
}

export async function forgetOwnCluster(dataDir: string): Promise<void> {
  await removeFile(join(dataDir, FILE))
  await removeFile(networkKeyFile(dataDir))
}

export function networkKeyFile(dataDir: string): string {
  return join(dataDir, 'network.key')
}
