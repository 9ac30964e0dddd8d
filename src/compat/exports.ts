// Starting nodes from a program. The nodes load on the first call, so that importing the client stays cheap.
import type { JobRequest } from '../sdk/client/jobs-api.ts'
import type { NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'
import { nodeVersionError } from '../util/node-version.ts'
import type { ServedOptions, EmbeddedCoordinator, EmbeddedWorkerOptions, EmbeddedWorker } from './node-types.ts'

export type AnyJobRequest = JobRequest & {
  /** @deprecated Only `POST /v1/jobs` reads it. The client takes `files`. */
  source?: FileRef[]
}

/**
 * Starts a coordinator with its HTTP API in this process.
 * @param why deprecated: starts it quarantined for this reason
 * @throws NS_E_DATA_LOCKED when another node uses the data directory, NS_E_DATA_CORRUPT when that is damaged
 */
export async function startEmbeddedCoordinator(
  options: ServedOptions,
  why?: NightshiftError
): Promise<EmbeddedCoordinator> {
  return await (await loadNodes()).embedCoordinator(options, why)
}

/**
 * Starts a worker in this process.
 * @throws as `startCoordinator`, and NS_E_ISOLATION when this machine cannot sandbox apps
 */
export async function startEmbeddedWorker(options: EmbeddedWorkerOptions): Promise<EmbeddedWorker> {
  return await (await loadNodes()).embedWorker(options)
}

async function loadNodes() {
  const tooOld = nodeVersionError()
  if (tooOld !== undefined) throw tooOld
  return await import('./nodes.ts')
}
