import { availableParallelism, hostname } from 'node:os'
import { closeExecutors, openExecutors } from '../runtime/executors.ts'
import { detectIsolation } from '../runtime/sandbox/isolation.ts'
import type { WorkerNode } from '../node/worker-handle.ts'
import { poolWorkerDir } from '../util/paths.ts'
import { type ServedWorkerOptions, serveWorker } from './worker.ts'
import { GpuPool } from '../runtime/gpus/pool.ts'
import { probeGpus } from '../runtime/hardware/gpus/probe.ts'

/** Workers in one process, each with its own identity, database, connections and API. */
interface WorkerPool {
  readonly workers: readonly { readonly dataDir: string; readonly node: WorkerNode }[]
  /** resolves when any of them has a fatal error */
  readonly failed: Promise<Error>
  readonly close: WorkerNode['close']
}

/**
 * Starts `count` workers that share this process's sandboxes, for clusters too large for one process per worker. One
 * task runs per core; the rest queue in their workers.
 */
export async function serveWorkerPool(count: number, options: ServedWorkerOptions): Promise<WorkerPool> {
  const { log, dataDir } = options
  const concurrency = availableParallelism()
  const gpus = new GpuPool(await probeGpus())
  const sandboxes = await openExecutors({ isolation: await detectIsolation(), slots: concurrency, ready: 1, gpus, log })
  const started = await Promise.allSettled(
    Array.from({ length: count }, async (_, i) => {
      const own = poolWorkerDir(dataDir, i)
      return {
        dataDir: own,
        node: await serveWorker({ ...options, name: `${options.name ?? hostname()}-${i + 1}`, dataDir: own, sandboxes })
      }
    })
  )
  const workers = started.filter(result => result.status === 'fulfilled').map(({ value }) => value)
  const close: WorkerPool['close'] = async ending => {
    const ends = await Promise.allSettled(workers.map(async ({ node }) => await node.close(ending)))
    await closeExecutors(sandboxes)
    const failed = ends.find(end => end.status === 'rejected')
    if (failed !== undefined) throw failed.reason
  }
  const refused = started.find(result => result.status === 'rejected')
  if (refused !== undefined) {
    await close({ drain: false })
    throw refused.reason
  }
  return { workers, failed: Promise.race(workers.map(async ({ node }) => await node.failed)), close }
}
