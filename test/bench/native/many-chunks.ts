import { type SmallChunks, SmallCluster } from '../small-chunks.ts'
import { atMost, type Line } from './lines.ts'

const [FEW, MANY] = [10_000, 1_000_000]
/** The large job would take half an hour, so both jobs are measured over this range of chunks only. */
const MEASURED = [1000, 9000] as const

export async function manyChunks(): Promise<readonly Line[]> {
  const cluster = await SmallCluster.start()
  try {
    await cluster.run({ chunks: 500 })
    const few = await cluster.run({ chunks: FEW, between: MEASURED })
    const many = await cluster.run({ chunks: MANY, between: MEASURED })
    return [
      costLine(
        'coordinator CPU per chunk, 1,000,000 chunks relative to 10,000; ' +
          `over ${MEASURED[1] - MEASURED[0]} chunks of each`,
        many,
        few
      ),
      atMost(500, ' MiB', 'peak coordinator memory', many.peakMiB, `${many.peakMiB.toFixed(0)} MiB`)
    ]
  } finally {
    await cluster.close()
  }
}

export function costLine(what: string, more: SmallChunks, less: SmallChunks, goal = 1.2): Line {
  const ratio = more.coordinatorMs / less.coordinatorMs
  const seen = `${more.coordinatorMs.toFixed(2)} ms to ${less.coordinatorMs.toFixed(2)} ms: ${ratio.toFixed(2)}`
  return atMost(goal, '', what, ratio, seen)
}
