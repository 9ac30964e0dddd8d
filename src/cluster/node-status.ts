import { ApiClient } from '../sdk/client/api-client.ts'
import { readEndpoint } from '../api/endpoint.ts'
import type { ServedWorkerStatus } from '../api/worker.ts'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Reachability } from '../model/machine.ts'
import { localNodeDirs } from '../sdk/client/connect.ts'
import type { Finding } from '../model/findings.ts'
import { quoted } from '../model/shell-word.ts'

export type CoordinatorStatus = ReturnType<CoordinatorAccess['status']> & {
  readonly role?: undefined
  /** for administrators */
  readonly problems?: readonly Finding[]
}

export type NodeStatus = (CoordinatorStatus | ServedWorkerStatus) & { readonly reachability: Reachability }

export async function readNodes(dataDir: string | undefined): Promise<NodeStatus[]> {
  const dirs = dataDir === undefined ? localNodeDirs() : [dataDir]
  const endpoints = (await Promise.all(dirs.map(readEndpoint))).filter(endpoint => endpoint !== undefined)
  if (endpoints.length === 0 && dataDir === undefined)
    throw new NightshiftError('NS_E_NO_COORDINATOR', 'no node runs on this machine', {
      remedy: 'start one with "nightshift up", "nightshift coordinator" or "nightshift worker"'
    })
  if (endpoints.length === 0 && dataDir !== undefined)
    throw new NightshiftError('NS_E_NO_COORDINATOR', `no node runs on ${dataDir}`, {
      remedy:
        `start it with "nightshift worker --data ${quoted(dataDir)}", ` +
        'or "nightshift coordinator" if that is what it is'
    })
  return await Promise.all(
    endpoints.map(async endpoint => {
      const client = new ApiClient(endpoint, 'node')
      return {
        ...(await client.get<NodeStatus>('/v1/computing/status')),
        reachability: await client.get<Reachability>('/v1/computing/reachability')
      }
    })
  )
}
