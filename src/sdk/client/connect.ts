import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { clusterFolder, dataFolder } from '../../util/paths.ts'
import { hasStopped, readEndpoint, readLogin } from '../../server/api/endpoint.ts'
import { Nightshift } from './nightshift.ts'
import { ApiClient } from './api-client.ts'

/** Data folders of coordinators on this machine: the local cluster's comes before the usual one. */
export function coordinatorFolders(): readonly string[] {
  return [join(clusterFolder(), 'coordinator'), dataFolder('coordinator')]
}

/** Where a coordinator is, for a program on another machine. */
export interface Address {
  /** such as `https://nights.example.org:4800` */
  readonly url: string
  /** an API key or an access token */
  readonly key: string
  /** the certificate of a coordinator that no known authority vouches for, in PEM */
  readonly ca?: string
}

/**
 * The coordinator that a program talks to: the one at an address, else the one that runs on this machine, else the one
 * that this user has logged in to.
 * @throws NS_E_NO_COORDINATOR when there is none
 */
export async function connect(at?: Address): Promise<Nightshift> {
  if (at === undefined) return await findCoordinator()
  const { key, ca } = at
  // that name has a second address, where another user of this machine may listen
  const url = at.url.replace(/\/+$/, '').replace(/^http:\/\/localhost(?=:|$)/i, 'http://127.0.0.1')
  return new Nightshift({ url, token: key.trim(), ...(ca === undefined ? {} : { ca }) })
}

/** @param dataDir of a coordinator on this machine; no other is looked for then */
export async function findCoordinator(dataDir?: string): Promise<Nightshift> {
  const folders = dataDir === undefined ? coordinatorFolders() : [dataDir]
  const all = await Promise.all(folders.map(async folder => ({ folder, endpoint: await readEndpoint(folder) })))
  const found = all.flatMap(({ folder, endpoint }) => (endpoint === undefined ? [] : [{ folder, endpoint }]))
  // one that was killed must not hide another that runs
  const one = found.find(({ endpoint }) => !hasStopped(endpoint)) ?? found[0]
  if (one !== undefined)
    return new Nightshift(
      { ...one.endpoint, dataDir: resolve(one.folder) },
      { reconnect: async () => await findAgain(one.folder) }
    )
  const login = dataDir === undefined ? await readLogin() : undefined
  if (login !== undefined) return new Nightshift(login)
  throw new NightshiftError(
    'NS_E_NO_COORDINATOR',
    dataDir === undefined ? 'no coordinator runs on this machine' : `no coordinator runs on ${dataDir}`,
    {
      remedy:
        'start one with "nightshift up" or "nightshift coordinator", or use that of another machine ' +
        'with "nightshift login ADDRESS"; "nightshift job run --local-cluster 3 …" needs none'
    }
  )
}

/** The same coordinator after its next start, when it has another token. */
async function findAgain(folder: string): Promise<Nightshift> {
  if (existsSync(folder)) return await findCoordinator(folder)
  throw new NightshiftError('NS_E_JOB_UNKNOWN', `${folder} was removed, and the coordinator's jobs with it`, {
    remedy: 'submit the job to another coordinator'
  })
}

/** The answer of a coordinator; undefined when none runs. */
export async function ifItRuns<T>(asked: Promise<T>): Promise<T | undefined> {
  return await asked.catch((error: unknown) => {
    if (error instanceof NightshiftError && error.code === 'NS_E_NO_COORDINATOR') return undefined
    throw error
  })
}

/** Data folders of this machine in which commands look for nodes. */
export function nodeFolders(): readonly string[] {
  return [...coordinatorFolders(), dataFolder('worker')]
}

/**
 * The worker of the folder named, else that of this user.
 * @throws NS_E_NO_WORKER when none runs there
 */
export async function connectWorker(dataDir = dataFolder('worker')): Promise<ApiClient> {
  const endpoint = await readEndpoint(dataDir)
  if (endpoint !== undefined) return new ApiClient(endpoint, 'worker')
  throw new NightshiftError('NS_E_NO_WORKER', `no worker runs on ${dataDir}`, {
    remedy: `start it with "nightshift worker --data ${dataDir}", or name the data folder of one that runs with --data`
  })
}

/** Whether a coordinator of this user runs, which examples then use. */
export async function coordinatorRuns(): Promise<boolean> {
  for (const folder of coordinatorFolders()) if ((await readEndpoint(folder)) !== undefined) return true
  return false
}
