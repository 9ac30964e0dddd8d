import { NightshiftError } from '../../../model/errors.ts'
import { mainReason, predecessorFailed, predecessorPending, type PredecessorReport } from '../../../model/pipeline.ts'
import type { Reason } from '../../../model/reasons.ts'
import type { JobClient } from '../../../sdk/client/jobs-api.ts'
import { JobDirectory } from './job-directory.ts'

/**
 * Reports what a `map` that follows these jobs has to wait for. A detached `map` of this machine is judged by its exit
 * code, which also works if it is isolated or has a cluster of its own. The coordinator judges all others.
 * @throws NS_E_JOB_UNKNOWN, and whatever else the coordinator refuses a predecessor with
 */
export async function checkPredecessors(
  client: JobClient | undefined,
  names: readonly string[]
): Promise<PredecessorReport> {
  const reports: PredecessorReport[] = []
  const others: string[] = []
  for (const name of names) {
    const job = JobDirectory.find(name)
    if (job?.record.isDetached === true) {
      const waiting = reasonToWaitFor(job)
      reports.push({ after: [job.id], pending: waiting === undefined ? [] : [job.id], waiting })
    } else others.push(name)
  }
  if (others.length > 0) {
    if (client === undefined)
      throw new NightshiftError('NS_E_JOB_UNKNOWN', `no coordinator runs, and ${others[0]} is no detached "map"`, {
        remedy: 'check the id, or start the coordinator that has the job with "nightshift up"'
      })
    reports.push(await client.jobs.predecessors(others))
  }
  return {
    after: reports.flatMap(({ after }) => after),
    pending: reports.flatMap(({ pending }) => pending),
    waiting: mainReason(reports.map(({ waiting }) => waiting))
  }
}

function reasonToWaitFor(job: JobDirectory): Reason | undefined {
  const { id, exitCode } = job
  if (exitCode === 0) return undefined
  if (exitCode === undefined) return predecessorPending(id)
  return predecessorFailed(id, job.has('abort') ? 'was aborted' : 'has failed')
}
