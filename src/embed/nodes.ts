import { resolve } from 'node:path'
import { findCoordinator } from '../sdk/client/connect.ts'
import { serveCoordinator } from '../api/coordinator.ts'
import { serveWorker } from '../api/worker.ts'
import { faultyWorker } from '../cluster/chaos/faults.ts'
import { NightshiftError } from '../model/errors.ts'
import { DEFAULT_PRICES, priceContradiction, type PriceRules } from '../model/owner-rules.ts'
import { systemRandom } from '../node/system-services.ts'
import { createLogger } from '../util/logger.ts'
import type { NodeOptions, EmbeddedCoordinator, ServedOptions, EmbeddedWorker, EmbeddedWorkerOptions } from './types.ts'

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

export async function embedCoordinator(given: ServedOptions): Promise<EmbeddedCoordinator> {
  const { apiPort = 0, trusted = [] } = given
  if (given.remoteApi !== undefined && (given.remoteApi.tls ?? given.remoteApi.proxy) === undefined)
    throw new NightshiftError('NS_E_CONFIG', 'remoteApi would let API keys cross the network unencrypted', {
      remedy: 'set its tls: { cert, key }, or proxy to the address of a proxy that terminates TLS'
    })
  const options = { ...given, ...withDefaults(given), apiPort, trusted }
  return { ...(await serveCoordinator(options)), connect: async () => await findCoordinator(options.dataDir) }
}

export async function embedWorker(given: EmbeddedWorkerOptions): Promise<EmbeddedWorker> {
  const { allowProcessIsolation = false, behaviour, price = {} } = given
  return await serveWorker({
    ...given,
    ...withDefaults(given),
    allowProcessIsolation,
    price: perChunkPrices(price),
    hook: behaviour && (slots => faultyWorker(behaviour, systemRandom, slots))
  })
}

/** A program's `minimum` and `maximum` are per chunk, whereas the owner's settings of those names are per hour. */
function perChunkPrices({ minimum = null, maximum = null, ...rules }: Partial<PriceRules>): Partial<PriceRules> {
  const conflict = priceContradiction({ ...DEFAULT_PRICES, ...rules, minimum, maximum })
  if (conflict !== undefined)
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the price's ${conflict.one} and ${conflict.other} contradict each other: ${conflict.why}`
    )
  return { ...rules, minPerChunk: minimum ?? undefined, maxPerChunk: maximum ?? undefined }
}
