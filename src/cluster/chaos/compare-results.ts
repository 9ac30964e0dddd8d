import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { followJob } from '../../sdk/client/follow.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { JobView } from '../../model/job-view.ts'

/** A job as a client submits it. */
export type Request = Readonly<Record<string, unknown>> & { readonly config: Readonly<Record<string, unknown>> }
/** Uploads a job's content and returns the request. Needed per run: a finished job's content is not retained. */
export type PrepareRequest = (api: Nightshift, signal: AbortSignal) => Promise<Request>

/** The results of a job, compared with those of reference runs. */
export interface OutputComparison {
  /** number of chunks compared, which may be less than all when time ran out */
  readonly compared: number
  /** chunks with a wrong result that was accepted */
  readonly wrong: readonly number[]
  /** nondeterministic chunks: their reference runs disagree, so they cannot be judged */
  readonly erratic: readonly number[]
  /** whether the assembled output is the same; undefined when one of the runs has none */
  readonly sameOutput?: boolean
  /** why the reference run failed */
  readonly referenceError?: string
}

/**
 * Reruns a job on the coordinator alone and compares each chunk. A mismatch triggers a second reference run to detect
 * nondeterminism. Returns a partial comparison on abort.
 */
export async function compareWithReference(
  api: Nightshift,
  prepare: PrepareRequest,
  job: JobView,
  show: (job: JobView) => void,
  signal: AbortSignal
): Promise<OutputComparison> {
  const accepted = resultsOf(await tasksOf(api, job.id))
  const first = await runReference(api, prepare, show, signal)
  const compared = [...accepted].filter(([chunk]) => first.results.has(chunk))
  const differing = compared.filter(([chunk, result]) => first.results.get(chunk) !== result).map(([chunk]) => chunk)
  const second = differing.length === 0 ? first : await runReference(api, prepare, show, signal)
  const isErratic = (chunk: number): boolean =>
    second.results.has(chunk) && second.results.get(chunk) !== first.results.get(chunk)
  const haveOutputs = first.job?.state === 'COMPLETED' && job.state === 'COMPLETED'
  return {
    compared: compared.length,
    wrong: differing.filter(chunk => !isErratic(chunk)),
    erratic: differing.filter(isErratic),
    sameOutput: haveOutputs ? (await outputsOf(api, job.id)) === (await outputsOf(api, first.job.id)) : undefined,
    referenceError: first.job?.error?.message
  }
}

interface ReferenceRun {
  readonly job: JobView | undefined
  readonly results: ReadonlyMap<number, string>
}

async function runReference(
  api: Nightshift,
  prepare: PrepareRequest,
  show: (job: JobView) => void,
  signal: AbortSignal
): Promise<ReferenceRun> {
  const request = await prepare(api, signal)
  const { replicas: _, ...config } = request.config
  const { id } = await api.jobs.submit({ ...request, name: 'reference', config: { ...config, trust: 'local' } })
  const job = await lastView(() => Promise.resolve(api), id, signal, show)
  if (signal.aborted) await api.jobs.abort(id).catch(() => undefined)
  return { job, results: resultsOf(await tasksOf(api, id)) }
}

/** Paths and hashes of a job's output files, as one text. */
async function outputsOf(api: Nightshift, id: string): Promise<string> {
  const files = await api.jobs.outputs(id)
  return JSON.stringify(files.map(({ path, sha256 }) => [path, sha256]).sort())
}

/** The API's maximum page size. */
const MAX_TASKS = 10_000

export async function tasksOf(api: Nightshift, id: string): Promise<readonly AttemptView[]> {
  return (await api.get<{ tasks: readonly AttemptView[] }>(`/v1/computing/jobs/${id}/tasks?limit=${MAX_TASKS}`)).tasks
}

function resultsOf(tasks: readonly AttemptView[]): ReadonlyMap<number, string> {
  return new Map(tasks.flatMap(({ chunk, result }) => (result === undefined ? [] : [[chunk, result] as const])))
}

/** Follows a job whose coordinator may crash and come back. Returns its last view when it ends or the signal aborts. */
export async function lastView(
  connect: () => Promise<Nightshift>,
  id: string,
  signal: AbortSignal,
  show: (job: JobView) => void
): Promise<JobView | undefined> {
  let last: JobView | undefined
  try {
    for await (const view of followJob(id, { connect, signal })) {
      last = view
      show(view)
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
  return last
}
