import { mkdir } from 'node:fs/promises'
import type { Nightshift } from '../client/nightshift.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { JobView, JobError } from '../../model/job.ts'
import { quoted } from '../../util/shell-line.ts'
import { saveInput } from '../results/job-files.ts'
import type { Frontend } from '../frontend.ts'

export interface JobInProgress {
  /** last known state */
  job: JobView
  readonly connect: () => Promise<Nightshift>
  /** the job runs on a temporary cluster that stops with this process */
  readonly isLocal: boolean
  /** app directory, if given */
  readonly appDir?: string
}

/** The error of a job that stayed stalled past its placement timeout. */
export function placementError(job: JobView): JobError {
  return {
    code: job.reason?.code === 'PURSE_EMPTY' || job.reason?.code === 'MONTHLY_LIMIT' ? 'NS_E_FUNDS' : 'NS_E_NOT_PLACED',
    message: `the job could not be placed: ${job.reason?.text ?? 'no reason is known'}`,
    remedy: placementRemedy(job)
  }
}

/** A submitted job cannot be changed, so a higher price takes a new job. */
function placementRemedy({ id, reason }: JobView): string {
  if (reason?.code === 'PURSE_EMPTY')
    return `"nightshift wallet topup AMOUNT", and it resumes automatically; or "nightshift job abort ${id}"`
  if (reason?.code === 'MONTHLY_LIMIT')
    return `have an administrator raise the limit, and it resumes automatically; or "nightshift job abort ${id}"`
  if (reason?.code === 'BUDGET_EXHAUSTED') return `"nightshift job abort ${id}", and submit it again with more --budget`
  return reason?.code === 'PRICE_TOO_HIGH'
    ? 'wait for cheaper workers, it resumes automatically; ' +
        `or "nightshift job abort ${id}", and submit it again with more --max-price`
    : `add what is missing and it resumes automatically; or "nightshift job abort ${id}"`
}

/**
 * Adds ready-to-run debugging commands to a failed job's remedy. On a temporary cluster, saves the failed chunk first.
 */
export async function withDebugRemedy(
  frontend: Frontend,
  { job, connect, isLocal, appDir = 'DIR' }: JobInProgress,
  signal: AbortSignal
): Promise<JobView> {
  const { error } = job
  if (error?.code !== 'NS_E_CHUNK_FAILED' || error.remedy === undefined) return job
  const dir = quoted(appDir)
  if (!isLocal) return { ...job, error: { ...error, remedy: error.remedy.replaceAll(' DIR', () => ` ${dir}`) } }
  const client = await connect()
  const { tasks } = await client.get<{ tasks: readonly AttemptView[] }>(
    `/v1/computing/jobs/${job.id}/tasks?state=failed`
  )
  const lost = tasks.find(({ chunkState }) => chunkState === 'FAILED')
  if (lost === undefined) return { ...job, error: { code: error.code, message: error.message } }
  const chunk = await client.jobs.chunk(job.id, lost.chunk)
  // Keep this unrequested copy of the input private: others may be able to read the working directory.
  await mkdir(`job-${job.id}`, { recursive: true, mode: 0o700 })
  const { data, out } = await saveInput(frontend, client, chunk, undefined, signal)
  const params = Object.entries(chunk.environment.params ?? {}).map(
    ([name, value]) => ` --param ${quoted(`${name}=${JSON.stringify(value)}`)}`
  )
  const remedy = [
    `chunk ${lost.chunk} is saved in ${out}; try the fixed app on it, then run the job again:`,
    `nightshift app test ${dir} --input ${quoted(data)}${params.join('')}`
  ].join('\n    ')
  return { ...job, error: { ...error, remedy } }
}
