// Starts nodes from a program. The nodes load on the first call, so that importing the client stays cheap.
import { nodeVersionError } from '../util/node-version.ts'
import type { ServedOptions, EmbeddedCoordinator, EmbeddedWorkerOptions, EmbeddedWorker } from './types.ts'

/**
 * Starts a coordinator with its HTTP API in this process.
 * @throws NS_E_DATA_LOCKED when another node uses the data directory, NS_E_DATA_CORRUPT when that is damaged
 */
export async function startEmbeddedCoordinator(options: ServedOptions): Promise<EmbeddedCoordinator> {
  return await (await loadNodes()).embedCoordinator(options)
}

/**
 * Starts a worker in this process.
 * @throws as `startCoordinator`, and NS_E_ISOLATION when this machine cannot sandbox apps
 */
export async function startEmbeddedWorker(options: EmbeddedWorkerOptions): Promise<EmbeddedWorker> {
  return await (await loadNodes()).embedWorker(options)
}

async function loadNodes(): Promise<typeof import('./nodes.ts')> {
  const tooOld = nodeVersionError()
  if (tooOld !== undefined) throw tooOld
  return await import('./nodes.ts')
}
