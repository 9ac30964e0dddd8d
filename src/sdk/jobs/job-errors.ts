import { mkdir } from 'node:fs/promises'
import type { Nightshift } from '../client/nightshift.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { JobError } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { quoted } from '../../model/shell-word.ts'
import { saveInput } from '../results/job-files.ts'
import type { Frontend } from '../frontend.ts'
import { installAdvice, readRecipe } from '../../runtime/images/recipes/recipe.ts'
import { localPathsOf, withLocalPaths } from './local-paths.ts'

export interface JobInProgress {
  /** last known state */
  job: JobView
  readonly connect: () => Promise<Nightshift>
  /** the job runs on a temporary cluster that stops with this process */
  readonly isLocal: boolean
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

function placementRemedy({ id, reason }: JobView): string {
  const command = reason?.command
  if (command?.includes('&&') === true) return `add workers, or go on as a new job: ${command}`
  const first = command === undefined ? 'add what is missing' : `run "${command}"`
  return `${first}, and it resumes automatically; or "nightshift job abort ${id}", which keeps its results`
}

/**
 * Adds ready-to-run debugging commands to a failed job's remedy. On a temporary cluster, saves the failed chunk first.
 */
export async function withDebugRemedy(
  frontend: Frontend,
  running: JobInProgress,
  signal: AbortSignal
): Promise<JobView> {
  const job = await withDebugCommands(frontend, running, signal)
  const { error } = job
  const dir = running.appDir ?? localPathsOf(job.id).app
  const mayLackPackage = error?.reasonCode === 'EXIT_NONZERO' || error?.reasonCode === 'ENTRYPOINT_INVALID'
  if (error?.remedy === undefined || dir === undefined || !mayLackPackage) return job
  const advice = installAdvice(await readRecipe(dir).catch(() => undefined))
  return advice === undefined ? job : { ...job, error: { ...error, remedy: `${error.remedy}\n    ${advice}` } }
}

async function withDebugCommands(
  frontend: Frontend,
  { job, connect, isLocal, appDir }: JobInProgress,
  signal: AbortSignal
): Promise<JobView> {
  const { error } = job
  if (error?.code !== 'NS_E_CHUNK_FAILED' || error.remedy === undefined) return job
  const dir = quoted(appDir ?? 'DIR')
  if (!isLocal) return { ...job, error: { ...error, remedy: withLocalPaths(job.id, error.remedy, appDir) } }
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
    `chunk ${lost.chunk} is saved in ${out}; try the fixed app on it, then run the job again` +
      `${error.limitOption === undefined ? '' : `, or add ${error.limitOption}`}:`,
    `nightshift app test ${dir} --input ${quoted(data)}${params.join('')}`
  ].join('\n    ')
  return { ...job, error: { ...error, remedy } }
}
