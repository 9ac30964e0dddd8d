// Sites put several login nodes with one home directory behind a load balancer, so a user often lands on another host
// than the one that runs their coordinator.
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { otherMachineRoots } from '../util/paths.ts'
import { readOwnCluster } from './own-cluster.ts'

export interface OtherCoordinator {
  readonly host: string
  /** its host is not meant for computing, so neither is this one */
  readonly hasNoWorker: boolean
  /** or it was killed; only its own host can tell */
  readonly isRunning: boolean
}

/** A coordinator of another host that shares this home directory: one that runs, or else one without a worker. */
export async function coordinatorOnOtherHost(): Promise<OtherCoordinator | undefined> {
  const found: OtherCoordinator[] = []
  for (const { host, root } of otherMachineRoots()) {
    const dataDir = join(root, 'coordinator')
    const cluster = await readOwnCluster(dataDir).catch(() => undefined)
    found.push({ host, hasNoWorker: cluster?.noWorker === true, isRunning: existsSync(join(dataDir, 'api.json')) })
  }
  return found.find(({ isRunning }) => isRunning) ?? found.find(({ hasNoWorker }) => hasNoWorker)
}

export function wrongHost({ host }: OtherCoordinator): NightshiftError {
  return new NightshiftError(
    'NS_E_NO_COORDINATOR',
    `your coordinator is on ${host}, which shares this home directory`,
    { remedy: `run this command there, after "ssh ${host}"; or start a separate one here with "nightshift up"` }
  )
}
