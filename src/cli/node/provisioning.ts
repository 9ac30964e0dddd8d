import { existsSync } from 'node:fs'
import { chmod } from 'node:fs/promises'
import { join } from 'node:path'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { NightshiftError } from '../../model/errors.ts'
import { readJoinToken } from '../../network/join-token.ts'
import { readNetworkKey, writeNetworkKey } from '../../network/network-key.ts'
import { networkKeyFile, writeOwnCluster } from '../../node/own-cluster.ts'
import { readSecret } from '../user-input.ts'

/**
 * Sets a new data directory up like that of `up`, in the private network of a token that a deployment generated.
 * @returns the token's secret
 * @throws NS_E_CONFIG if the directory belongs to another network
 */
export async function provisionCluster(dataDir: string, tokenFile: string): Promise<Uint8Array> {
  const { secret, networkKey } = readJoinToken(await readSecret('join token', tokenFile))
  const keyFile = networkKeyFile(dataDir)
  await ensurePrivateDirectory(dataDir)
  if (!existsSync(join(dataDir, 'identity.key'))) {
    if (networkKey !== undefined) await writeNetworkKey(keyFile, networkKey)
    await writeOwnCluster(dataDir, { ownOnly: true })
  }
  // Kubernetes may add group permissions to every file of a volume when it mounts it
  const current = existsSync(keyFile) ? await chmod(keyFile, 0o600).then(async () => await readNetworkKey(keyFile)) : []
  if (Buffer.from(current).equals(Buffer.from(networkKey ?? []))) return secret
  throw new NightshiftError('NS_E_CONFIG', `the join token in ${tokenFile} is for another network than ${dataDir}`, {
    remedy: `use the last line of ${keyFile} as the token's second key, or start with a new data directory`
  })
}
