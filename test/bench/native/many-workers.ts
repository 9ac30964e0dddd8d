import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { loadIdentity } from '../../../src/network/identity.ts'
import { medianRun } from '../measurement.ts'
import { type PeerProcess, startPeer } from '../peer-process.ts'
import { type SmallChunks, SmallCluster } from '../small-chunks.ts'
import { atMost, type Line } from './lines.ts'
import { costLine } from './many-chunks.ts'

const [FEW, MANY] = [10, 1000]
const WORKERS_PER_PROCESS = 250
const CHUNKS = 12_000
/** Each worker has fetched the app by then. */
const MEASURED = [4000, 12_000] as const

/** Compares the coordinator's per-chunk cost with few and with many lightweight workers on loopback. */
export async function manyWorkers(): Promise<readonly Line[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-crowd-'))
  const peers: string[] = []
  for (let i = 0; i < MANY; i++) {
    await mkdir(join(dir, String(i)))
    peers.push((await loadIdentity(join(dir, String(i)))).peerId)
  }
  const cluster = await SmallCluster.start({ workers: 0, coordinatorArgs: peers.flatMap(peer => ['--own', peer]) })
  const pools: PeerProcess[] = []
  try {
    const { coordinator } = cluster
    const connect = async (from: number, to: number): Promise<void> => {
      const pool = startPeer('light-workers', [dir, coordinator.peerId, ...coordinator.addresses])
      pools.push(pool)
      await pool.ask({ from, to })
    }
    const measure = async (): Promise<SmallChunks> =>
      await medianRun(
        async () => await cluster.run({ chunks: CHUNKS, between: MEASURED }),
        job => job.coordinatorMs
      )
    await connect(0, FEW)
    await cluster.run({ chunks: 500 })
    const few = await measure()
    const connecting: Promise<void>[] = []
    for (let from = FEW; from < MANY; from += WORKERS_PER_PROCESS)
      connecting.push(connect(from, Math.min(MANY, from + WORKERS_PER_PROCESS)))
    await Promise.all(connecting)
    const many = await measure()
    return [
      costLine('coordinator CPU per chunk with 1,000 workers connected, all busy, relative to 10', many, few, 2),
      {
        what: 'time to the first 4,000 chunks',
        goal: 'none',
        seen: `${(many.warmUpMs / 1000).toFixed(1)} s with 1,000 workers, ${(few.warmUpMs / 1000).toFixed(1)} s with 10`,
        reached: true
      },
      atMost(500, ' MiB', 'peak coordinator memory', many.peakMiB, `${many.peakMiB.toFixed(0)} MiB`)
    ]
  } finally {
    await Promise.all(
      pools.map(async pool => {
        await pool.stop()
      })
    )
    await cluster.close()
    await rm(dir, { recursive: true, force: true })
  }
}
