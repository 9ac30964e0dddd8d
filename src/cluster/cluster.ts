import { existsSync } from 'node:fs'
import { lstat, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { LIMITS } from '../model/limits.ts'
import { detectIsolation } from '../runtime/sandbox/isolation.ts'
import { NightshiftError } from '../model/errors.ts'
import { createNetworkKey } from '../network/network-key.ts'
import type { ColocatedNode } from '../node/own-cluster.ts'
import { clusterFile, poolWorkerDir, unisolatedMark } from '../util/paths.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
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
import { removeClusterDirectory } from './cleanup.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { ownText } from '../fs/read-file.ts'

/** Behaviour of a test worker. The last three are honest but subject to external faults. */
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

/** The number of workers, and how many of them are malicious or slow. */
export interface ClusterSize {
  readonly workers: number
  readonly liars: number
  readonly slow: number
}

export interface ClusterOptions extends ClusterSize {
  /** root data directory */
  readonly dir: string
  /** the nodes exit with this process */
  readonly owned: boolean
  readonly signal?: AbortSignal
}

/**
 * Reads the cluster that `cluster up` recorded in this directory, running or not.
 * @throws NS_E_CONFIG if another user owns the file, since its pids get killed; see also `checkOwner`
 */
export async function readCluster(dir: string): Promise<Cluster | undefined> {
  const file = clusterFile(dir)
  const found = await lstat(file).catch(() => undefined)
  if (found === undefined) return undefined
  if (found.uid !== (process.getuid?.() ?? found.uid))
    throw new NightshiftError('NS_E_CONFIG', `${file} belongs to another user`, {
      remedy: 'run the command as that user, or choose another directory'
    })
  // TOCTOU: another user's symlink could point at one of our clusters now and at their own file next.
  checkStatePath(file)
  const text = await ownText(file).catch(() => undefined)
  // Ignore the stored path, because this directory gets deleted with the cluster.
  return text === undefined ? undefined : { ...(JSON.parse(text) as Cluster), dir }
}

/** Entries expected in a cluster directory, even after an interrupted first start. */
const CLUSTER_ENTRIES = /^(coordinator|workers?-[\d-]+|logs|not-isolated|network\.key|cluster\.json\.new)$/

/** Rejects a directory with unrelated files: it is deleted on teardown or a failed first start. */
async function checkDirectory(dir: string): Promise<void> {
  const names = await readdir(dir).catch((): string[] => [])
  // The key is created first. Without it, a "coordinator" entry is a real node with a real ledger.
  const other = names.find(name => !CLUSTER_ENTRIES.test(name) || !names.includes('network.key'))
  if (other === undefined) return
  throw new NightshiftError('NS_E_USAGE', `${dir} has ${other}, which would be removed together with the cluster`, {
    remedy: 'name a directory that is empty or does not exist'
  })
}

/**
 * Starts a cluster that outlives this process. A stopped cluster resumes with its identities, jobs and ledger.
 * @throws NS_E_CLUSTER if it is already running, NS_E_USAGE if the directory has unrelated files, NS_E_ISOLATION if it
 * could no longer sandbox its apps
 */
export async function clusterUp(options: Omit<ClusterOptions, 'owned'>): Promise<Cluster> {
  const existing = await readCluster(options.dir)
  if (existing === undefined) await checkDirectory(options.dir)
  if (existing !== undefined && (await nodeIsRunning(existing.coordinator))) {
    throw new NightshiftError('NS_E_CLUSTER', `a cluster of ${existing.workers.length} workers runs already`, {
      remedy: 'use it, or end it with "nightshift cluster down"'
    })
  }
  const isIsolated = (await detectIsolation()) === 'namespaces'
  // Its apps were accepted without approval because they were sandboxed.
  if (existing !== undefined && !isIsolated && !existsSync(unisolatedMark(options.dir)))
    throw new NightshiftError('NS_E_ISOLATION', 'this machine can no longer isolate the apps of this cluster', {
      remedy: '"nightshift doctor" says what bubblewrap lacks; "nightshift cluster down" removes cluster and apps'
    })
  const cluster = await startCluster({ ...options, owned: false }, existing)
  await replaceFile(clusterFile(options.dir), JSON.stringify(cluster, undefined, 2))
  // Only now, since unsandboxed nodes from an interrupted start may have been running.
  if (isIsolated) await removeFile(unisolatedMark(options.dir))
  return cluster
}

/** Stops the nodes, keeping jobs and ledger for `clusterUp`. */
export async function clusterStop({ workers, coordinator }: Cluster): Promise<void> {
  await stopNodes([...workers, coordinator])
}

export async function clusterDown(cluster: Cluster): Promise<void> {
  await clusterStop(cluster)
  await removeClusterDirectory(cluster.dir)
}

/**
 * Flags for every node of the local cluster in `dir`: a free port, no discovery and a network key. The key excludes
 * other local users, so the nodes run only this user's apps and may do so unsandboxed. That is decided once, here:
 * approval prompts rely on it, and a node's own probe could disagree.
 */
export async function localNetwork(dir: string): Promise<readonly string[]> {
  await ensurePrivateDirectory(dir)
  const key = join(dir, 'network.key')
  if (!existsSync(key)) await createNetworkKey(key)
  const isIsolated = (await detectIsolation()) === 'namespaces'
  if (!isIsolated) await writeFile(unisolatedMark(dir), '')
  const own = ['--network-key', key, '--containers-of-others', ...(isIsolated ? [] : ['--allow-process-isolation'])]
  return ['--listen', '/ip4/127.0.0.1/tcp/0', '--no-mdns', '--profile', 'local', ...own]
}

/** Base arguments of a local worker. */
export const WORKER = ['worker', '--slots', '1']

/**
 * Starts coordinator and worker processes, and stops them all if one fails to start.
 * @param before the previous cluster in this directory, whose data is kept on failure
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
    const machines = await createIdentities(options)
    // with a malicious worker the point is to exercise verification, so all stay untrusted
    const own = options.liars > 0 ? [] : machines
    const coordinator = await start('coordinator', [
      'coordinator',
      ...machines.flatMap(({ peer }) => ['--admitted', peer]),
      ...own.flatMap(({ peer, dataDir }) => ['--own', peer, '--beside', `${peer}=${dataDir}`])
    ])
    // Only now, so that the old workers survive a failed coordinator start.
    if (before !== undefined) await stopNodes(before.workers)
    const peers = [
      ...coordinator.addresses.flatMap(address => ['--peer', address]),
      ...(own.length === 0
        ? []
        : ['--own', coordinator.peerId, '--beside', `${coordinator.peerId}=${join(dir, 'coordinator')}`])
    ]
    const workers = await waitForAll(
      planWorkerPools(options).map(async pool => {
        const { count, behaviour } = pool
        const args = [...WORKER, ...flagsOf(behaviour), ...peers]
        const node = await start(dirOf(pool), count === 1 ? args : [...args, '--crew', String(count)])
        return (node.crew ?? [node]).map(worker => ({ ...worker, behaviour }))
      })
    )
    return { dir, coordinator, workers: workers.flat() }
  } catch (error) {
    await Promise.allSettled(started.map(async node => await stopNodeProcess(node)))
    if (before === undefined) await removeClusterDirectory(dir)
    throw error
  }
}

/** Creates the workers' identities up front, so that the coordinator lets in these and no others. */
async function createIdentities(options: ClusterOptions): Promise<readonly ColocatedNode[]> {
  const dirs = planWorkerPools(options).flatMap(pool =>
    pool.count === 1
      ? [join(options.dir, dirOf(pool))]
      : Array.from({ length: pool.count }, (_, i) => poolWorkerDir(join(options.dir, dirOf(pool)), i))
  )
  return await Promise.all(dirs.map(async dataDir => ({ peer: await createIdentity(dataDir), dataDir })))
}

/** Returns the peer id of the node that will use this directory. */
export async function createIdentity(dataDir: string): Promise<string> {
  const { loadIdentity } = await import('../network/identity.ts')
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  return (await loadIdentity(dataDir)).peerId
}

function dirOf({ first, count }: PoolSpec): string {
  return count === 1 ? `worker-${first}` : `workers-${first}-${first + count - 1}`
}

/** Stops each process once, since pooled workers share one. */
export async function stopNodes(nodes: readonly NodeProcess[], graceMs?: number): Promise<void> {
  const processes = new Map(nodes.map(node => [node.pid, node]))
  await waitForAll([...processes.values()].map(async node => await stopNodeProcess(node, graceMs)))
}

export const MAX_WORKERS = LIMITS.localWorkers

/**
 * @param faulty number of faulty workers
 * @throws NS_E_USAGE if the counts are out of range
 */
export function checkSize(workers: number, faulty: number): void {
  if (workers >= 1 && workers <= MAX_WORKERS && faulty <= workers) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `a cluster of ${workers} workers, ${faulty} of them faulty, is not possible`,
    { remedy: `choose 1 to ${MAX_WORKERS} workers; those with a fault are among them` }
  )
}

/** Above this many workers, those with the same behaviour share processes, to fit on one machine. */
const MAX_UNPOOLED_WORKERS = 16
const MAX_POOL_SIZE = 25

/** Workers that share a process. `first` counts from 1. */
interface PoolSpec {
  readonly first: number
  readonly count: number
  readonly behaviour: BehaviourName
}

export function planWorkerPools(size: ClusterSize): readonly PoolSpec[] {
  const largest = size.workers <= MAX_UNPOOLED_WORKERS ? 1 : MAX_POOL_SIZE
  const pools: { first: number; count: number; behaviour: BehaviourName }[] = []
  for (let i = 0; i < size.workers; i++) {
    const behaviour = behaviourOf(i, size)
    const pool = pools.at(-1)
    if (pool?.behaviour === behaviour && pool.count < largest) pool.count++
    else pools.push({ first: i + 1, count: 1, behaviour })
  }
  return pools
}

/** Order: honest, slow, malicious. */
function behaviourOf(index: number, { workers, liars, slow }: ClusterSize): BehaviourName {
  if (index >= workers - liars) return 'liar'
  return index >= workers - liars - slow ? 'slow' : 'honest'
}

const FAULTS: Partial<Record<BehaviourName, WorkerFaults>> = {
  liar: { lie: true },
  'on-off': { onOff: 5 },
  secretive: { secretive: true },
  flaky: { flaky: 0.25 },
  slow: { slowMs: 2000 }
}

export function flagsOf(behaviour: BehaviourName): readonly string[] {
  const faults = FAULTS[behaviour]
  return faults === undefined ? [] : ['--faults', JSON.stringify(faults)]
}
