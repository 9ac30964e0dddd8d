import { existsSync } from 'node:fs'
import { lstat, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { LIMITS } from '../model/limits.ts'
import { detectIsolation } from '../runtime/sandbox/isolation.ts'
import { NightshiftError } from '../model/errors.ts'
import { createNetworkKey } from '../network/network-key.ts'
import type { Beside } from '../node/own-cluster.ts'
import { clusterFile, crewMemberFolder, unisolatedMark } from '../util/paths.ts'
import { privateFolder } from '../fs/private-folder.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import type { WorkerFaults } from './chaos/faults.ts'
import {
  nodeIsRunning,
  type NodeProcess,
  type StartedProcess,
  startNodeProcess,
  stopNodeProcess,
  waitForAll
} from './node-process.ts'
import { removeClusterFolder } from './remove-folder.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { ownText } from '../fs/read-file.ts'

/** How a worker of a test cluster behaves. The last three are honest, but are hurt from outside. */
export type BehaviourName =
  | 'honest'
  | 'liar'
  | 'on-off'
  | 'secretive'
  | 'flaky'
  | 'slow'
  | 'partitioned'
  | 'killed'
  | 'frozen'

interface ClusterWorker extends NodeProcess {
  readonly behaviour: BehaviourName
}

export interface Cluster {
  readonly dir: string
  readonly coordinator: NodeProcess
  readonly workers: readonly ClusterWorker[]
}

/** How many workers there are, and how many of them are liars or slow. */
export interface ClusterSize {
  readonly workers: number
  readonly liars: number
  readonly slow: number
}

export interface ClusterOptions extends ClusterSize {
  /** folder for all data of the cluster */
  readonly dir: string
  /** the nodes end with this process */
  readonly owned: boolean
  /** gives up the start */
  readonly signal?: AbortSignal
}

/**
 * The cluster that `cluster up` left in this folder, whether it still runs or not.
 * @throws NS_E_CONFIG when another user wrote its file, who could have any process of this one ended; and as
 * `checkOwner`
 */
export async function readCluster(dir: string): Promise<Cluster | undefined> {
  const file = clusterFile(dir)
  const found = await lstat(file).catch(() => undefined)
  if (found === undefined) return undefined
  if (found.uid !== (process.getuid?.() ?? found.uid))
    throw new NightshiftError('NS_E_CONFIG', `${file} belongs to another user`, {
      remedy: 'run the command as that user, or choose another folder'
    })
  // their link may lead to another cluster of this user, and a moment later to a file of theirs
  checkStatePath(file)
  const text = await ownText(file).catch(() => undefined)
  // it is removed with its folder, so that must be this one, whatever the file says
  return text === undefined ? undefined : { ...(JSON.parse(text) as Cluster), dir }
}

/** What is in the folder of a cluster, also when its first start was cut off. */
const OWN_NAMES = /^(coordinator|workers?-[\d-]+|logs|not-isolated|network\.key|cluster\.json\.new)$/

/** The folder goes as a whole with the cluster, and when its first start fails. */
async function checkFolder(dir: string): Promise<void> {
  const names = await readdir(dir).catch((): string[] => [])
  // the key is made first: without it a "coordinator" there is a real one, with its ledger
  const other = names.find(name => !OWN_NAMES.test(name) || !names.includes('network.key'))
  if (other === undefined) return
  throw new NightshiftError('NS_E_USAGE', `${dir} has ${other}, which would be removed together with the cluster`, {
    remedy: 'name a folder that is empty or does not exist'
  })
}

export async function clusterIsRunning(cluster: Cluster): Promise<boolean> {
  return await nodeIsRunning(cluster.coordinator)
}

/**
 * Starts a cluster that outlives this process. A cluster whose coordinator has ended, by a reboot for instance, goes on
 * with its identities, jobs and ledger.
 * @throws NS_E_CLUSTER when one runs in this folder already, NS_E_USAGE when the folder has other files,
 * NS_E_ISOLATION when it would no longer isolate its apps
 */
export async function clusterUp(options: Omit<ClusterOptions, 'owned'>): Promise<Cluster> {
  const existing = await readCluster(options.dir)
  if (existing === undefined) await checkFolder(options.dir)
  if (existing !== undefined && (await clusterIsRunning(existing))) {
    throw new NightshiftError('NS_E_CLUSTER', `a cluster of ${existing.workers.length} workers runs already`, {
      remedy: 'use it, or end it with "nightshift cluster down"'
    })
  }
  const isIsolated = (await detectIsolation()) === 'namespaces'
  // its apps were taken without a question
  if (existing !== undefined && !isIsolated && !existsSync(unisolatedMark(options.dir)))
    throw new NightshiftError('NS_E_ISOLATION', 'this machine can no longer isolate the apps of this cluster', {
      remedy: '"nightshift doctor" says what bubblewrap lacks; "nightshift cluster down" removes cluster and apps'
    })
  const cluster = await startCluster({ ...options, owned: false }, existing)
  await replaceFile(clusterFile(options.dir), JSON.stringify(cluster, undefined, 2))
  // not earlier, as nodes of a start that was cut off may still run
  if (isIsolated) await removeFile(unisolatedMark(options.dir))
  return cluster
}

/** Ends the nodes of a cluster. Its jobs and its ledger stay, and `clusterUp` goes on with them. */
export async function clusterStop({ workers, coordinator }: Cluster): Promise<void> {
  await stopNodes([...workers, coordinator])
}

/** Ends a cluster and removes all its data. */
export async function clusterDown(cluster: Cluster): Promise<void> {
  await clusterStop(cluster)
  await removeClusterFolder(cluster.dir)
}

/**
 * Options for every node of the local cluster in `dir`: a free port each, no discovery, and a network key. Without the
 * key no other user of this machine reaches the nodes, so they only run this user's apps, and may do so unisolated.
 * That is decided here, once: commands ask their user by it, and a node may find the machine otherwise than they do.
 */
export async function localNetwork(dir: string): Promise<readonly string[]> {
  await privateFolder(dir)
  const key = join(dir, 'network.key')
  if (!existsSync(key)) await createNetworkKey(key)
  const isIsolated = (await detectIsolation()) === 'namespaces'
  if (!isIsolated) await writeFile(unisolatedMark(dir), '')
  const own = ['--network-key', key, '--containers-of-others', ...(isIsolated ? [] : ['--allow-process-isolation'])]
  return ['--listen', '/ip4/127.0.0.1/tcp/0', '--no-mdns', '--profile', 'local', ...own]
}

/** The command and options of its workers. */
export const WORKER = ['worker', '--slots', '1']

/**
 * Starts a coordinator and workers as processes. When one does not come up, all are taken down again.
 * @param before the cluster that was in this folder: its data is kept even when the start fails
 */
export async function startCluster(options: ClusterOptions, before?: Cluster): Promise<Cluster> {
  checkSize(options.workers, options.liars + options.slow)
  const { dir, owned, signal } = options
  const network = await localNetwork(dir)
  const started: NodeProcess[] = []
  const start = async (name: string, args: readonly string[]): Promise<StartedProcess> => {
    const node = await startNodeProcess([...args, ...network], {
      dataDir: join(dir, name),
      logFile: join(dir, 'logs', `${name}.log`),
      owned,
      signal
    })
    started.push(node)
    return node
  }
  try {
    const own = await ownMachines(options)
    const coordinator = await start('coordinator', [
      'coordinator',
      ...own.flatMap(({ peer, dataDir }) => ['--own', peer, '--beside', `${peer}=${dataDir}`])
    ])
    // not earlier, because the old workers are still of use when the coordinator does not come up
    if (before !== undefined) await stopNodes(before.workers)
    const peers = [
      ...coordinator.addresses.flatMap(address => ['--peer', address]),
      ...(own.length === 0
        ? []
        : ['--own', coordinator.peerId, '--beside', `${coordinator.peerId}=${join(dir, 'coordinator')}`])
    ]
    const workers = await waitForAll(
      crewsOf(options).map(async crew => {
        const { count, behaviour } = crew
        const args = [...WORKER, ...flagsOf(behaviour), ...peers]
        const node = await start(folderOf(crew), count === 1 ? args : [...args, '--crew', String(count)])
        return (node.crew ?? [node]).map(worker => ({ ...worker, behaviour }))
      })
    )
    return { dir, coordinator, workers: workers.flat() }
  } catch (error) {
    await Promise.allSettled(started.map(async node => await stopNodeProcess(node)))
    if (before === undefined) await removeClusterFolder(dir)
    throw error
  }
}

/**
 * The workers of a local cluster are machines of its owner, so their keys are made before the coordinator starts. Where
 * a liar is among them, the owner wants to see how results are checked: then all are strangers.
 */
async function ownMachines(options: ClusterOptions): Promise<readonly Beside[]> {
  if (options.liars > 0) return []
  const { loadIdentity } = await import('../network/identity.ts')
  const folders = crewsOf(options).flatMap(crew =>
    crew.count === 1
      ? [join(options.dir, folderOf(crew))]
      : Array.from({ length: crew.count }, (_, i) => crewMemberFolder(join(options.dir, folderOf(crew)), i))
  )
  return await Promise.all(
    folders.map(async dataDir => {
      await mkdir(dataDir, { recursive: true, mode: 0o700 })
      return { peer: (await loadIdentity(dataDir)).peerId, dataDir }
    })
  )
}

function folderOf({ first, count }: Crew): string {
  return count === 1 ? `worker-${first}` : `workers-${first}-${first + count - 1}`
}

/** Workers of a crew share a process, which is stopped once. */
export async function stopNodes(nodes: readonly NodeProcess[], patienceMs?: number): Promise<void> {
  const processes = new Map(nodes.map(node => [node.pid, node]))
  await waitForAll([...processes.values()].map(async node => await stopNodeProcess(node, patienceMs)))
}

export const MAX_WORKERS = LIMITS.localWorkers

/**
 * @param special how many of the workers are not simply honest
 * @throws NS_E_USAGE when there are too few or too many workers
 */
export function checkSize(workers: number, special: number): void {
  if (workers >= 1 && workers <= MAX_WORKERS && special <= workers) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `a cluster of ${workers} workers, ${special} of them liars, slow or hurt, is not possible`,
    { remedy: `choose 1 to ${MAX_WORKERS} workers; those with a fault are among them` }
  )
}

/** Up to this many workers have a process each. Of more, those alike share processes, to fit on one machine. */
const MOST_PROCESSES = 16
const LARGEST_CREW = 25

/** Workers that share a process. `first` counts from 1. */
interface Crew {
  readonly first: number
  readonly count: number
  readonly behaviour: BehaviourName
}

export function crewsOf(size: ClusterSize): readonly Crew[] {
  const largest = size.workers <= MOST_PROCESSES ? 1 : LARGEST_CREW
  const crews: { first: number; count: number; behaviour: BehaviourName }[] = []
  for (let i = 0; i < size.workers; i++) {
    const behaviour = behaviourOf(i, size)
    const crew = crews.at(-1)
    if (crew?.behaviour === behaviour && crew.count < largest) crew.count++
    else crews.push({ first: i + 1, count: 1, behaviour })
  }
  return crews
}

/** The honest workers come first, then the slow ones, then the liars. */
function behaviourOf(index: number, { workers, liars, slow }: ClusterSize): BehaviourName {
  if (index >= workers - liars) return 'liar'
  return index >= workers - liars - slow ? 'slow' : 'honest'
}

/** What makes a worker behave so. The others are honest, or are hurt from outside. */
const FAULTS: Partial<Record<BehaviourName, WorkerFaults>> = {
  liar: { lie: true },
  'on-off': { onOff: 5 },
  secretive: { secretive: true },
  flaky: { flaky: 0.25 },
  slow: { slowMs: 2000 }
}

/** The hidden option that makes a worker behave so. */
export function flagsOf(behaviour: BehaviourName): readonly string[] {
  const faults = FAULTS[behaviour]
  return faults === undefined ? [] : ['--faults', JSON.stringify(faults)]
}
