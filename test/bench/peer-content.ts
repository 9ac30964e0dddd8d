import { MIB } from '../../src/model/units.ts'
import { JoinedPool } from '../network/peer-content/joined-pool.ts'
import buildWhenChanged from '../support/build.ts'
import { whyNoNetworks } from '../support/netns.ts'
import type { Measurement } from './measurement.ts'

const WORKERS = 8
const GOAL_COPIES = 2
const BYTES = Number(process.env['NIGHTSHIFT_BENCH_MIB'] ?? 256) * MIB

/** Counts the bytes that a coordinator sends when all its workers need the same file at once. */
export async function benchPeerContent(): Promise<readonly Measurement[]> {
  const obstacle = await whyNoNetworks()
  if (obstacle !== undefined) {
    console.log(`content from peers: not measured; ${obstacle}`)
    return []
  }
  buildWhenChanged()
  const pool = await JoinedPool.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void pool.close())
  try {
    while (pool.size <= WORKERS) await pool.add()
    const sent = { map: await pool.sendProject(BYTES, { isNamed: true }), 'job run': await pool.sendApp(BYTES) }
    return Object.entries(sent).map(([command, bytes]) => ({
      name: `sent by the coordinator for a ${BYTES / MIB} MiB file to ${WORKERS} workers, ${command}`,
      value: `${(bytes / MIB).toFixed(1)} MiB (${(bytes / BYTES).toFixed(2)} copies)`,
      baseline: 'a copy each',
      ratio: (WORKERS * BYTES) / bytes,
      goal: WORKERS / GOAL_COPIES
    }))
  } finally {
    await pool.close()
  }
}
