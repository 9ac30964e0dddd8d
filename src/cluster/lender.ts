import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { NightshiftError } from '../model/errors.ts'
import { coordinatorLabel } from '../model/invitation.ts'
import { isNewer } from '../model/versions.ts'
import { type Borrower, forgetLending, hasSameNames, type Lending, readLending, writeLending } from '../node/lending.ts'
import { readOwnCluster } from '../node/own-cluster.ts'
import { ApiClient } from '../sdk/client/api-client.ts'
import type { ServedWorkerStatus } from '../api/worker.ts'
import { dataDirectory } from '../util/paths.ts'
import { VERSION } from '../util/program-files.ts'
import { runningNode, startBackgroundNode, stopBackgroundNode } from './node-process.ts'
import { managerOf, removeService, startService } from './service/service-node.ts'

// The worker of `nightshift lend` is this machine's ordinary one, so that status, config, pause, wallet and service
// apply to it. An idle one is restarted for a change, and so takes the caller's proxy and frees its caches. A busy one
// applies the change while it runs, unless it has kept running through an upgrade.

const MIN_ID_SUFFIX_CHARS = 4

/** The status of this machine's worker; undefined if none runs. */
export async function runningWorkerStatus(): Promise<ServedWorkerStatus | undefined> {
  const endpoint = await runningNode('worker', dataDirectory('worker'))
  return endpoint && (await new ApiClient(endpoint, 'worker').get<ServedWorkerStatus>('/v1/computing/status'))
}

/** Whether a worker has kept running through an upgrade. */
export function isOutdated(status: ServedWorkerStatus | undefined): boolean {
  return status !== undefined && isNewer(VERSION, status.version)
}

/** @throws NS_E_INVITATION if this machine's worker has another use */
export async function requireFreeWorker(): Promise<void> {
  if ((await readOwnCluster(dataDirectory('worker'))) !== undefined)
    throw new NightshiftError('NS_E_INVITATION', 'the worker of this machine belongs to your own cluster', {
      remedy:
        '"nightshift down --leave" detaches it. Or run a second worker, with its own limits: ' +
        'set NIGHTSHIFT_DATA to a new directory for "lend" and for the commands that concern it'
    })
  const status = await runningWorkerStatus()
  if (status !== undefined && status.lentTo === undefined)
    throw new NightshiftError('NS_E_INVITATION', 'a worker that accepts any coordinator runs on this machine', {
      remedy: 'stop it first, in its terminal or with "nightshift service uninstall worker"'
    })
}

/**
 * Stores whom this machine lends to, and tells its worker. With nobody left, the worker ends for good.
 * @param options.start whether to start a worker that is not running; default true
 * @param options.freesDisk whether to delete the cached images while the worker is stopped
 * @returns whether running tasks kept the worker from being restarted or stopped
 */
export async function applyLending(lending: Lending, { start = true, freesDisk = false } = {}): Promise<boolean> {
  if (await reload(lending, start)) return true
  await restartWith(lending, start, freesDisk)
  return false
}

/** Returns whether that is enough. An idle worker reloads only to withdraw its names from a lab that it leaves. */
async function reload(lending: Lending, upgrades: boolean): Promise<boolean> {
  const dataDir = dataDirectory('worker')
  const [endpoint, status] = [await runningNode('worker', dataDir), await runningWorkerStatus()]
  if (endpoint === undefined || status?.lentTo === undefined) return false
  const before = await readLending(dataDir)
  if (before === undefined || (upgrades && isOutdated(status)) || !hasSameNames(before, lending)) return false
  const isBusy = status.running.length + status.queued > 0
  const isLeaving = lending.coordinators.length < before.coordinators.length
  if (!isBusy && !(isLeaving && (before.publicName ?? before.team) !== undefined)) return false
  await writeLending(dataDir, lending)
  const reply = await new ApiClient(endpoint, 'worker').post('/v1/owner/lending/reload').catch(() => undefined)
  if (isBusy && reply !== undefined) return true
  await writeLending(dataDir, before)
  return false
}

/** For a worker that has finished the tasks of its last coordinator. A service needs the file; see `restartWith`. */
export async function cleanUpLending(dataDir: string): Promise<void> {
  const { removeCachedImages } = await import('../runtime/containers/remove-images.ts')
  await removeCachedImages(dataDir)
  const isUnused = (await readLending(dataDir))?.coordinators.length === 0
  if (isUnused && (await managerOf('worker', dataDir)) === undefined) await forgetLending(dataDir)
}

async function restartWith(lending: Lending, start: boolean, freesDisk: boolean): Promise<void> {
  const dataDir = dataDirectory('worker')
  const status = await runningWorkerStatus()
  const isLending = status?.lentTo !== undefined
  const manager = await managerOf('worker', dataDir)
  if (lending.coordinators.length === 0) {
    // The service goes first: without the file it would start a worker that accepts any coordinator.
    if (manager !== undefined && (await readOwnCluster(dataDir)) === undefined) await removeService(manager, 'worker')
    if (isLending) await stopBackgroundNode('worker', dataDir)
    if (freesDisk) await freeDisk(dataDir)
    return await forgetLending(dataDir)
  }
  await ensurePrivateDirectory(dataDir)
  const isSame = isLending && JSON.stringify(await readLending(dataDir)) === JSON.stringify(lending)
  if (isSame && !isOutdated(status)) return
  if (isLending && manager === undefined) await stopBackgroundNode('worker', dataDir)
  if (isLending && freesDisk) await manager?.stop('worker')
  if (freesDisk) await freeDisk(dataDir)
  await writeLending(dataDir, lending)
  if (!isLending && !start) return
  if (manager === undefined) {
    await startBackgroundNode('worker', dataDir)
    return
  }
  const outcome = await startService(manager, 'worker', dataDir)
  if (outcome.kind === 'trouble') throw new NightshiftError('NS_E_CLUSTER', outcome.why, { remedy: outcome.remedy })
}

async function freeDisk(dataDir: string): Promise<void> {
  // After `up`, the worker and its caches serve the owner.
  if ((await readOwnCluster(dataDir)) !== undefined || (await runningNode('worker', dataDir)) !== undefined) return
  const { removeCachedImages } = await import('../runtime/containers/remove-images.ts')
  await removeCachedImages(dataDir)
}

/**
 * Finds a coordinator by its peer id, the end of that id or its name. An id wins, because anyone can take any name.
 * @throws NS_E_USAGE unless exactly one matches
 */
export function findBorrower(coordinators: readonly Borrower[], named: string): Borrower {
  const byId = coordinators.filter(({ peer }) => named.length >= MIN_ID_SUFFIX_CHARS && peer.endsWith(named))
  const byName = coordinators.filter(({ name }) => name.toLowerCase() === named.toLowerCase())
  const matches = byId.length > 0 ? byId : byName
  const [match, another] = matches
  if (match !== undefined && another === undefined) return match
  const labels = matches.map(({ peer, name }) => coordinatorLabel(peer, name)).join(' and ')
  throw new NightshiftError(
    'NS_E_USAGE',
    match === undefined ? `this machine does not lend to ${named}` : `${named} could mean ${labels}`,
    { remedy: '"nightshift lend list" shows the names and ids' }
  )
}
