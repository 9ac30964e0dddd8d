import { errorMessage, NightshiftError } from '../model/errors.ts'
import { startCoordinator } from '../node/coordinator-node.ts'
import type { CoordinatorOptions } from '../node/coordinator-options.ts'
import { listenOnStablePort } from '../node/listen-port.ts'
import type { NodeService } from '../node/node-service.ts'
import { coordinatorMetrics, type MetricsAddress, serveMetrics } from './metrics.ts'
import { PageTickets } from './page-tickets.ts'
import { PeerApi } from './peer-api.ts'
import { listen, listenAtHost, newLocalToken, type RemoteAccess, type RunningServer } from './server.ts'
import { createCoordinatorApi } from './coordinator-api.ts'
import { WebPort } from './lab-page/web-port.ts'

export interface ServedCoordinatorOptions extends CoordinatorOptions {
  /** 0 picks a free port; by default the port is stable across restarts */
  readonly apiPort?: number
  /** additional listener for other machines; by default the API is on loopback only */
  readonly remoteApi?: RemoteAccess & { readonly host: string; readonly port: number }
  /** how browsers reach the public page; by default over plain HTTP */
  readonly webAccess?: RemoteAccess
  /** Prometheus listener; off by default */
  readonly metrics?: MetricsAddress
  /** a read-only API key to accept */
  readonly metricsKey?: string
}

export interface ServedCoordinator {
  readonly peerId: string
  readonly addresses: readonly string[]
  readonly apiUrl: string
  readonly remoteApiUrl?: string
  /** the usual API port, if another program was using it */
  readonly apiPortTaken?: number
  /** total slots of connected workers */
  readonly slots: () => number
  /** registers an own worker (trusted and unpaid); it need not be connected */
  readonly addOwnWorker: (peerId: string) => Promise<void>
  /** resolves only on a fatal error */
  readonly failed: Promise<Error>
  readonly close: () => Promise<void>
}

/**
 * Starts a coordinator with its HTTP API.
 * @throws NS_E_DATA_LOCKED if another node uses the data directory
 * @throws NS_E_DATA_CORRUPT if the database or the ledger is corrupt
 */
export async function serveCoordinator(options: ServedCoordinatorOptions): Promise<ServedCoordinator> {
  const { apiPort: port, dataDir, log, metrics } = options
  const peerApi = new PeerApi(log)
  const web = new WebPort(options.webAccess ?? {}, log)
  const certificate = options.webAccess?.tls?.cert
  const node = await startCoordinator({ ...options, peerApi, web, certificate })
  const closers = [node.close, async () => await peerApi.close(), async () => await web.close()]
  const close = async (): Promise<void> => {
    for (const end of closers.splice(0).reverse()) await end()
  }
  try {
    if (options.metricsKey !== undefined) await node.service.people.registerMetricsKey(options.metricsKey)
    const token = newLocalToken()
    const tickets = await PageTickets.open(dataDir)
    const api = createCoordinatorApi(node.service, {
      log,
      localToken: token,
      tickets,
      isForCommands: options.isForCommands
    })
    const listenAt = async (at: number): Promise<RunningServer> =>
      await listen(api, { port: at, dataDir, tickets }, token)
    const { listening: server, taken } =
      port === undefined ? await listenOnStablePort(dataDir, listenAt) : { listening: await listenAt(port) }
    closers.push(server.close)
    peerApi.start(node.service)
    web.start(node.service)
    const remote = await listenRemotely(node.service, options)
    if (remote !== undefined) closers.push(remote.close)
    if (metrics !== undefined) closers.push(await serveMetrics(metrics, coordinatorMetrics(node.service), log))
    return {
      peerId: node.peerId,
      addresses: node.addresses,
      apiUrl: server.url,
      ...(remote === undefined ? {} : { remoteApiUrl: remote.url }),
      ...(taken === undefined ? {} : { apiPortTaken: taken }),
      slots: () => node.service.coordinator.gauges().workers.slots,
      addOwnWorker: async peerId => await node.service.coordinator.addOwnMachine(peerId),
      failed: node.failed,
      close
    }
  } catch (error) {
    await close()
    throw error
  }
}

/** Serves the API to other machines, which need an API key. */
async function listenRemotely(
  service: NodeService,
  { remoteApi, log }: ServedCoordinatorOptions
): Promise<RunningServer | undefined> {
  if (remoteApi === undefined) return undefined
  const { host, port, ...remote } = remoteApi
  // The local token must not work remotely, so this server gets a throwaway one.
  const api = createCoordinatorApi(service, { log, localToken: newLocalToken(), remote })
  const url = await listenAtHost(api, host, port).catch((error: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `the API cannot be served at ${host}:${port}: ${errorMessage(error)}`, {
      remedy: 'choose another port, or an address of this machine, for --api-listen'
    })
  })
  return { url, close: async () => await api.close() }
}
