import { join } from 'node:path'
import { Nightshift } from '../sdk/client/nightshift.ts'
import { readEndpoint } from '../api/endpoint.ts'
import { NightshiftError } from '../model/errors.ts'
import { signalProcess } from '../runtime/processes.ts'
import { temporaryClustersDir } from '../util/paths.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { staleProcessDirectories, createProcessDirectory } from '../fs/scratch-directory.ts'
import { type Cluster, localNetwork, startCluster, stopNodes } from './cluster.ts'
import { logTail, nodeIsRunning, startNodeProcess } from './node-process.ts'
import { removeClusterDirectory } from './cleanup.ts'

export interface ThrowAwayCluster {
  /** of its coordinator */
  readonly dataDir: string
  /** throws NS_E_CLUSTER with the log tail if the coordinator has exited; it is never restarted */
  readonly connect: () => Promise<Nightshift>
  /**
   * Stops all nodes and deletes their data. Throws if cleanup is incomplete.
   * @param isIdle its jobs have ended
   */
  readonly close: (isIdle?: boolean) => Promise<void>
}

const GRACE_MS = 500

/** One worker with several slots, in the coordinator's process: the fastest start. */
interface StandaloneOptions {
  /** at most `MAX_SLOTS` are used */
  readonly slots: number
  /** it runs only command jobs, and starts nothing that apps need */
  readonly isForCommands?: boolean
  readonly signal?: AbortSignal
}

/** Separate workers with one slot each, for jobs that compare replicas. */
interface WorkersOptions {
  readonly workers: number
  readonly signal?: AbortSignal
}

/** The limit of a worker's `--slots`. */
const MAX_SLOTS = 256

/** Starts a cluster that exits with this process, in a temporary directory that `close` removes. */
export async function throwAwayCluster(options: StandaloneOptions | WorkersOptions): Promise<ThrowAwayCluster> {
  const dir = await throwAwayDirectory()
  const { coordinator, workers } =
    'slots' in options
      ? await startStandalone(dir, options)
      : await startCluster({ ...options, dir, liars: 0, slow: 0, owned: true })
  const connect = async (): Promise<Nightshift> => {
    const endpoint = await readEndpoint(coordinator.dataDir)
    if (endpoint !== undefined && (await nodeIsRunning(coordinator)))
      return new Nightshift(endpoint, { reconnect: connect })
    throw new NightshiftError(
      'NS_E_CLUSTER',
      'the coordinator of this cluster has ended, ' +
        `and the job with it${await logTail(join(dir, 'logs', 'coordinator.log'))}`,
      { remedy: 'run the job again; with "nightshift up" it would go on after a restart' }
    )
  }
  return {
    dataDir: coordinator.dataDir,
    connect,
    close: async (isIdle = false) => {
      // It has no sandbox to stop, and its launchers end with it.
      if (isIdle && 'slots' in options && options.isForCommands === true && (await nodeIsRunning(coordinator)))
        signalProcess(coordinator.pid, 'SIGKILL')
      // Nodes that fail to stop are killed by the cleanup below.
      await stopNodes([...workers, coordinator], GRACE_MS).catch(() => undefined)
      await removeClusterDirectory(dir)
    }
  }
}

async function startStandalone(dir: string, { slots, isForCommands, signal }: StandaloneOptions): Promise<Cluster> {
  try {
    const args = ['coordinator', '--worker-slots', String(Math.min(slots, MAX_SLOTS)), '--api-port', '0']
    if (isForCommands === true) args.push('--commands-only', '--no-containers')
    const coordinator = await startNodeProcess([...args, ...(await localNetwork(dir))], {
      dataDir: join(dir, 'coordinator'),
      logFile: join(dir, 'logs', 'coordinator.log'),
      owned: true,
      signal
    })
    return { dir, coordinator, workers: [] }
  } catch (error) {
    await removeClusterDirectory(dir)
    throw error
  }
}

/**
 * Creates a per-process directory under a private parent, out of other users' reach. If this process is killed, the
 * next call from any process removes it.
 */
export async function throwAwayDirectory(): Promise<string> {
  const parent = temporaryClustersDir()
  await ensurePrivateDirectory(parent)
  // Best effort; the next start retries.
  for (const name of await staleProcessDirectories(parent))
    await removeClusterDirectory(join(parent, name)).catch(() => undefined)
  return await createProcessDirectory(parent)
}
