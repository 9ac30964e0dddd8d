import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { readStateFile } from '../fs/read-file.ts'

const FILE = 'own-cluster.json'

const Text = Type.String({ minLength: 1, maxLength: 4096 })
const BesideSchema = Type.Object({ peer: Text, dataDir: Text })
const OwnClusterSchema = Type.Object({
  /** in the folder of a worker: the coordinator that it belongs to */
  coordinator: Type.Optional(
    Type.Object({
      peer: Text,
      /** what its machine is called */
      name: Type.String({ maxLength: 200 }),
      addresses: Type.Array(Text, { maxItems: 64 })
    })
  ),
  /** in the folder of a worker: the settings that joining replaced, as its owner had written them */
  before: Type.Optional(Type.Object({ profile: Type.Optional(Text), allow: Type.Array(Text) })),
  /** in the folder of a coordinator: only machines that joined it get work there */
  ownOnly: Type.Optional(Type.Boolean()),
  /** what this machine is called, where that is not its host name */
  name: Type.Optional(Text),
  /** the other node on this machine */
  beside: Type.Optional(BesideSchema)
})

/** A node on the same machine, of the same user. */
export type Beside = Static<typeof BesideSchema>

/**
 * What `nightshift up` and `nightshift join` wrote into the folder of a node: which of its owner's machines it works
 * with. So a node that a service or a person starts again there needs no options.
 */
export type OwnCluster = Static<typeof OwnClusterSchema>

/**
 * Undefined for a node that was started in another way.
 * @throws NS_E_DATA_CORRUPT when the file is damaged
 */
export async function readOwnCluster(dataDir: string): Promise<OwnCluster | undefined> {
  const file = join(dataDir, FILE)
  const text = await readStateFile(file).catch((error: unknown) => {
    if (['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return undefined
    throw error
  })
  if (text === undefined) return undefined
  try {
    const value: unknown = JSON.parse(text)
    if (Value.Check(OwnClusterSchema, value)) return value
  } catch {
    // the error below says it
  }
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is not what was written`, {
    remedy:
      'remove it, then "nightshift up" on the first machine, or "nightshift join CODE" on another, writes it again'
  })
}

export async function writeOwnCluster(dataDir: string, cluster: OwnCluster): Promise<void> {
  await replaceFile(join(dataDir, FILE), JSON.stringify(cluster, undefined, 2))
}

/** The node no longer belongs to a cluster. */
export async function forgetOwnCluster(dataDir: string): Promise<void> {
  await removeFile(join(dataDir, FILE))
  await removeFile(networkKeyFile(dataDir))
}

/** The key of the private network of these machines. */
export function networkKeyFile(dataDir: string): string {
  return join(dataDir, 'network.key')
}
