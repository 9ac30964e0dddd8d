import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type { Figure } from './figure.ts'
import { type ClusterShape, runSmallChunks, type SmallChunks } from './small-chunks.ts'

const run = promisify(execFile)

const NOOP_CHUNKS = 5000
/** Programs that run the same tasks, with how many times as many chunks are to be done here. */
export const NOOP_PEERS = [
  { name: 'Ray', script: 'ray-noop.py', goal: 2 },
  { name: 'Dask', script: 'dask-noop.py', goal: 5 }
] as const

/** Tasks a second of another program; undefined where none of the machine's Pythons has it. */
export async function peerNoops(script: string): Promise<number | undefined> {
  const path = fileURLToPath(new URL(script, import.meta.url))
  for (const python of [process.env['PYTHON'], '/usr/bin/python3', 'python3']) {
    if (python === undefined) continue
    try {
      const { stdout } = await run(python, [path, String(NOOP_CHUNKS)], { timeout: 300_000 })
      return Number(stdout.trim().split('\n').at(-1))
    } catch {
      // not installed for this interpreter
    }
  }
  return undefined
}

/** The better of two jobs, after a small one. */
export async function noops(shape?: ClusterShape): Promise<SmallChunks> {
  const [, first, second] = await runSmallChunks([500, NOOP_CHUNKS, NOOP_CHUNKS], shape)
  if (first === undefined || second === undefined) throw new Error('there are no figures')
  return first.perSecond > second.perSecond ? first : second
}

export async function benchNoop(): Promise<readonly Figure[]> {
  const { coordinatorMs, workersMs } = await noops()
  const { perSecond } = await noops({ areStrangers: true, coordinatorArgs: ['--opening-balance', '1000000'] })
  return [
    {
      name: 'processor time of a chunk that does nothing',
      value: `coordinator ${coordinatorMs.toFixed(2)} ms, workers ${workersMs.toFixed(2)} ms`,
      baseline: 'two thirds of a millisecond in all, for 3,000/s on two cores',
      ratio: 0.667 / (coordinatorMs + workersMs),
      goal: 1
    },
    {
      name: 'such chunks per second on two workers of strangers, all checks on',
      value: `${perSecond.toFixed(0)}/s`,
      baseline: 'goal 1,000/s',
      ratio: perSecond / 1000,
      goal: 1
    }
  ]
}

/** Memory of the coordinator over a job of many chunks, and what a chunk costs then against one of a few. */
export async function benchMemory(chunks = 100_000): Promise<readonly Figure[]> {
  const [, few, many] = await runSmallChunks([500, 10_000, chunks])
  if (few === undefined || many === undefined) return []
  return [
    {
      name: `coordinator memory at its peak, ${chunks} chunks`,
      value: `${many.peakMiB.toFixed(0)} MiB`,
      baseline: 'limit 500 MiB',
      ratio: 500 / many.peakMiB,
      goal: 1
    },
    {
      name: `processor time of the coordinator for a chunk, of ${chunks} against 10,000`,
      value: `${many.coordinatorMs.toFixed(2)} ms`,
      baseline: `${few.coordinatorMs.toFixed(2)} ms`,
      ratio: few.coordinatorMs / many.coordinatorMs,
      goal: 0.83
    }
  ]
}
