import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { dataDirectory, homeSharing } from '../../util/paths.ts'
import { type Endpoint, hasStopped, readEndpoint, readLogin } from '../../api/endpoint.ts'
import { Nightshift } from './nightshift.ts'
import { ApiClient } from './api-client.ts'
import { clusterCoordinatorDir, readChoice, startCommandOf } from './chosen-coordinator.ts'
import type { Frontend } from '../frontend.ts'
import { ignoreCodes } from '../../util/fallible.ts'
import { quoted } from '../../model/shell-word.ts'

/** Data directories of local coordinators in lookup order: the local cluster's, then the default. */
export function localCoordinatorDirs(): readonly string[] {
  return [clusterCoordinatorDir(), dataDirectory('coordinator')]
}

/** Connection details of a remote coordinator. */
export interface Address {
  /** such as `https://nights.example.org:4800` */
  readonly url: string
  /** an API key or an access token */
  readonly key: string
  /** PEM certificate, if the coordinator's is not signed by a known CA */
  readonly ca?: string
}

/**
 * Connects to the coordinator at `at`. Defaults to the one that `up`, `cluster up` or `login` chose last.
 * @throws NS_E_NO_COORDINATOR if there is none
 */
export async function connect(at?: Address): Promise<Nightshift> {
  if (at === undefined) return await findCoordinator()
  const { key, ca } = at
  // localhost also resolves to ::1, where another local user may be listening.
  const url = at.url.replace(/\/+$/, '').replace(/^http:\/\/localhost(?=:|$)/i, 'http://127.0.0.1')
  return new Nightshift({ url, token: key.trim(), ...(ca === undefined ? {} : { ca }) })
}

/**
 * @param dataDir selects the local coordinator with this data directory; default: the one that the user chose last
 * @throws NS_E_NO_COORDINATOR if it does not run
 */
export async function findCoordinator(dataDir?: string): Promise<Nightshift> {
  if (dataDir !== undefined) return (await findLocal([dataDir])) ?? throwStopped(dataDir)
  const choice = await readChoice()
  const login = choice === 'own' || choice === 'cluster' ? undefined : await readLogin()
  if (choice === 'login' && login !== undefined) return new Nightshift(login)
  let dirs = localCoordinatorDirs()
  if (choice === 'own') dirs = [dataDirectory('coordinator')]
  if (choice === 'cluster') dirs = [clusterCoordinatorDir()]
  const local = await findLocal(dirs)
  if (local !== undefined) return local
  const stopped = dirs.find(dir => existsSync(join(dir, 'identity.key')))
  if (stopped !== undefined) throwStopped(stopped, await readLogin().catch(() => undefined))
  if (login !== undefined) return new Nightshift(login)
  if (homeSharing() !== 'none') {
    const { coordinatorOnOtherHost, wrongHost } = await import('../../node/other-hosts.ts')
    const other = await coordinatorOnOtherHost()
    if (other !== undefined) throw wrongHost(other)
  }
  throw new NightshiftError('NS_E_NO_COORDINATOR', 'no coordinator runs on this machine', {
    remedy:
      'start one with "nightshift up" or "nightshift coordinator", or use that of another machine ' +
      'with "nightshift login"; "nightshift job run --local-cluster 3 …" needs none'
  })
}

async function findLocal(dirs: readonly string[]): Promise<Nightshift | undefined> {
  const all = await Promise.all(dirs.map(async dir => ({ dir, endpoint: await readEndpoint(dir) })))
  const found = all.flatMap(({ dir, endpoint }) => (endpoint === undefined ? [] : [{ dir, endpoint }]))
  // The stale endpoint of a killed coordinator must not shadow a running one.
  const one = found.find(({ endpoint }) => !hasStopped(endpoint)) ?? found[0]
  if (one === undefined) return undefined
  const reconnect = async (): Promise<Nightshift> => await reconnectLocal(one.dir)
  return new Nightshift({ ...one.endpoint, dataDir: resolve(one.dir) }, { reconnect })
}

function throwStopped(dataDir: string, login?: Endpoint): never {
  const other = login === undefined ? '' : `, or go back to ${new ApiClient(login).label} with "nightshift login"`
  throw new NightshiftError('NS_E_NO_COORDINATOR', `no coordinator runs on ${dataDir}`, {
    remedy: `start it with "${startCommandOf(dataDir)}"${other}`
  })
}

/** Reconnects after a restart, which changes the token. */
async function reconnectLocal(dir: string): Promise<Nightshift> {
  if (existsSync(dir)) return await findCoordinator(dir)
  throw new NightshiftError('NS_E_JOB_UNKNOWN', `${dir} was removed, and the coordinator's jobs with it`, {
    remedy: 'submit the job to another coordinator'
  })
}

/** Resolves to the response, or to undefined if no coordinator is running. */
export async function ifCoordinatorRunning<T>(request: Promise<T>): Promise<T | undefined> {
  return await request.catch(ignoreCodes('NS_E_NO_COORDINATOR'))
}

/** Data directories in which commands look for local nodes. */
export function localNodeDirs(): readonly string[] {
  return [...localCoordinatorDirs(), dataDirectory('worker')]
}

/**
 * Connects to the local worker with this data directory.
 * @throws NS_E_NO_WORKER if none is running
 */
export async function connectWorker(dataDir = dataDirectory('worker')): Promise<ApiClient> {
  const endpoint = await readEndpoint(dataDir)
  if (endpoint !== undefined) return new ApiClient(endpoint, 'worker')
  throw new NightshiftError('NS_E_NO_WORKER', `no worker runs on ${dataDir}`, {
    remedy:
      `start it with "nightshift worker --data ${quoted(dataDir)}", ` +
      "or pass a running worker's directory with --data"
  })
}

export async function hasLocalCoordinator(): Promise<boolean> {
  for (const dir of localCoordinatorDirs()) if ((await readEndpoint(dir)) !== undefined) return true
  return false
}

/** Says that data is leaving this machine. */
export function noteRemoteCoordinator(frontend: Frontend, { isElsewhere, label }: ApiClient): void {
  if (isElsewhere) frontend.say(`this goes to ${label}, where you are logged in`)
}
