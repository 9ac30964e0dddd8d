import { resolve } from 'node:path'
import { findCoordinator } from '../sdk/client/connect.ts'
import { serveCoordinator } from '../api/coordinator.ts'
import { listen, newLocalToken } from '../api/server.ts'
import { serveWorker } from '../api/worker.ts'
import { faultyWorker } from '../cluster/chaos/faults.ts'
import { NightshiftError } from '../model/errors.ts'
import { loadIdentity } from '../network/identity.ts'
import { systemRandom } from '../node/system-services.ts'
import { createLogger } from '../util/logger.ts'
import type { BankedAccount } from './bank/worker.ts'
import type {
  NodeOptions,
  EmbeddedCoordinator,
  ServedOptions,
  EmbeddedWorker,
  EmbeddedWorkerOptions
} from './node-types.ts'
import { accountFields, workerStatusFields } from './fields.ts'
import { createQuarantineApi, quarantineFor } from './http/quarantine.ts'
import { perChunkPrices } from './worker-options.ts'

const LOOPBACK = /^(localhost|::1|127(\.\d+){3})$/

function withDefaults({ dataDir, listen, peers = [], mdns = false, profile, containers, log }: NodeOptions) {
  if (typeof dataDir !== 'string' || dataDir === '')
    throw new NightshiftError('NS_E_USAGE', 'the node has no data directory', { remedy: 'set the option dataDir' })
  const { allow = [], deny = [] } = containers?.rules ?? {}
  return {
    dataDir: resolve(dataDir),
    listen: listen ?? ['/ip4/127.0.0.1/tcp/0'],
    peers,
    mdns,
    profile: profile ?? (listen === undefined ? 'local' : 'open'),
    containers: containers && { ...containers, names: { allow: [...allow], deny: [...deny] } },
    log: log ?? createLogger('warn')
  }
}

export async function embedCoordinator(given: ServedOptions, why?: NightshiftError): Promise<EmbeddedCoordinator> {
  const { apiHost, apiPort = 0, trusted = [] } = given
  if (apiHost !== undefined && !LOOPBACK.test(apiHost))
    throw new NightshiftError(
      'NS_E_CONFIG',
      `apiHost ${apiHost} would let the owner's token cross the network unencrypted`,
      { remedy: 'leave apiHost out, set remoteApi: { host, port, tls }, and give other machines an API key' }
    )
  if (given.remoteApi !== undefined && (given.remoteApi.tls ?? given.remoteApi.proxy) === undefined)
    throw new NightshiftError('NS_E_CONFIG', 'remoteApi would let API keys cross the network unencrypted', {
      remedy: 'set its tls: { cert, key }, or proxy to the address of a proxy that terminates TLS'
    })
  const options = { ...given, ...withDefaults(given), apiPort, trusted }
  const { dataDir, log } = options
  const connect = async () => await findCoordinator(dataDir)

  const quarantined = async (damage: NightshiftError): Promise<EmbeddedCoordinator> => {
    const { peerId } = await loadIdentity(dataDir)
    const quarantine = quarantineFor(damage)
    const token = newLocalToken()
    const api = await listen(createQuarantineApi(quarantine, peerId, log, token), { port: apiPort, dataDir }, token)
    log.error({ code: quarantine.refusal.code, remedy: damage.remedy }, quarantine.refusal.message)
    const failed = new Promise<Error>(() => undefined)
    const addOwnWorker = () => Promise.reject(quarantine.refusal)
    return {
      peerId,
      addresses: [],
      apiUrl: api.url,
      failed,
      slots: () => 0,
      addOwnWorker,
      quarantine,
      connect,
      close: api.close
    }
  }

  if (why !== undefined) return await quarantined(why)
  try {
    return { ...(await serveCoordinator(options)), connect }
  } catch (error) {
    // Programs of 7e27023, in which apiHost was required, expect a quarantine.
    if (apiHost === undefined || !(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_CORRUPT') throw error
    return await quarantined(error)
  }
}

export async function embedWorker(given: EmbeddedWorkerOptions): Promise<EmbeddedWorker> {
  const { allowProcessIsolation = false, behaviour, price = {} } = given
  const node = await serveWorker({
    ...given,
    ...withDefaults(given),
    allowProcessIsolation,
    price: perChunkPrices(price),
    hook: behaviour && (slots => faultyWorker(behaviour, systemRandom, slots))
  })
  return {
    ...node,
    status: () => workerStatusFields(node.status()),
    say: node.setOwnerCommand,
    accounts: () => (node.coordinatorAccounts() as BankedAccount[]).map(accountFields)
  }
}
