import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { type Measurement, medianRun } from './measurement.ts'
import { prepareOfflineRay } from './offline-ray.ts'
import { type ClusterShape, runSmallChunks, type SmallChunks, SmallCluster } from './small-chunks.ts'

const run = promisify(execFile)

const PYTHON = process.env['NIGHTSHIFT_BENCH_PYTHON'] ?? '/usr/bin/python3'
const NOOP_CHUNKS = 5000
/** Other schedulers, with our target throughput as a multiple of theirs. */
export const NOOP_PEERS = [
  { name: 'Ray', script: 'ray-noop.py', goal: 3 },
  { name: 'Dask', script: 'dask-noop.py', goal: 5 }
] as const

/** Another scheduler's tasks per second, or undefined if it is not installed. */
export async function peerNoops(script: string): Promise<number | undefined> {
  const path = fileURLToPath(new URL(script, import.meta.url))
  const home = await mkdtemp(join(tmpdir(), 'peer-'))
  try {
    const offline = await prepareOfflineRay(home)
    const { stdout } = await run('env', [...offline, PYTHON, path, String(NOOP_CHUNKS)], { timeout: 300_000 })
    return Number(stdout.trim().split('\n').at(-1))
  } catch (error) {
    if (String(error).includes('ModuleNotFoundError')) return undefined
    throw error
  } finally {
    await rm(home, { recursive: true, force: true })
  }
}

/** The median job, after a warm-up. */
export async function noops(shape?: ClusterShape): Promise<SmallChunks> {
  const cluster = await SmallCluster.start(shape)
  try {
    await cluster.run({ chunks: 500 })
    return await medianRun(
      async () => await cluster.run({ chunks: NOOP_CHUNKS }),
      job => job.perSecond
    )
  } finally {
    await cluster.close()
  }
}

export async function benchNoop(): Promise<readonly Measurement[]> {
  const { coordinatorMs, workersMs } = await noops()
  const { perSecond } = await noops({ areStrangers: true, coordinatorArgs: ['--opening-balance', '1000000'] })
  return [
    {
      name: 'CPU time per no-op chunk',
      value: `coordinator ${coordinatorMs.toFixed(2)} ms, workers ${workersMs.toFixed(2)} ms`,
      baseline: 'two thirds of a millisecond in all, for 3,000/s on two cores',
      ratio: 0.667 / (coordinatorMs + workersMs),
      goal: 1
    },
    {
      name: 'no-op throughput on two untrusted workers, full verification',
      value: `${perSecond.toFixed(0)}/s`,
      baseline: 'goal 1,000/s',
      ratio: perSecond / 1000,
      goal: 1
    }
  ]
}

/** Peak coordinator memory in a large job, and its per-chunk cost relative to a small job. */
export async function benchMemory(chunks = 100_000): Promise<readonly Measurement[]> {
  const [, few, many] = await runSmallChunks([500, 10_000, chunks])
  if (few === undefined || many === undefined) return []
  return [
    {
      name: `peak coordinator memory, ${chunks} chunks`,
      value: `${many.peakMiB.toFixed(0)} MiB`,
      baseline: 'limit 500 MiB',
      ratio: 500 / many.peakMiB,
      goal: 1
    },
    {
      name: `coordinator CPU per chunk, ${chunks} chunks relative to 10,000`,
      value: `${many.coordinatorMs.toFixed(2)} ms`,
      baseline: `${few.coordinatorMs.toFixed(2)} ms`,
      ratio: few.coordinatorMs / many.coordinatorMs,
      goal: 0.83
    }
  ]
}
