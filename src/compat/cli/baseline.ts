import { lastView, type PrepareRequest } from '../../cluster/chaos/compare-results.ts'
import type { ChaosOptions } from '../../cluster/chaos/plan.ts'
import { throwAwayCluster } from '../../cluster/throw-away.ts'
import { formatDuration } from '../../util/format.ts'
import { say } from '../../cli/output.ts'
import { NightshiftError } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'

/** `cluster chaos --baseline`: the milliseconds that the job takes on as many honest workers. */
export async function measureBaseline(
  { workers, durationMs }: ChaosOptions,
  prepare: PrepareRequest,
  signal: AbortSignal
): Promise<number> {
  say(`running the job on ${workers} honest workers, without faults`)
  const { connect, close } = await throwAwayCluster({ workers, signal })
  try {
    const client = await connect()
    const { id } = await client.jobs.submit(await prepare(client, signal))
    const job = await lastView(connect, id, deadline(durationMs, signal), () => undefined)
    if (signal.aborted) throw new NightshiftError('NS_E_ABORTED', 'stopped before the run had ended')
    if (job?.state !== 'COMPLETED' || job.endedAt === undefined) {
      const why = job?.error?.message ?? job?.reason?.text ?? 'it timed out'
      throw new NightshiftError('NS_E_CHUNK_FAILED', `the job does not complete without faults either: ${why}`, {
        remedy: 'get it to work with "nightshift job run --local-cluster 3" first'
      })
    }
    say(`without faults it takes ${formatDuration(job.endedAt - job.createdAt)}`)
    return job.endedAt - job.createdAt
  } finally {
    await close()
  }
}
