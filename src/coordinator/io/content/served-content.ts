import { secretsOf } from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { JobSpec } from '../../../model/job.ts'
import { parseAttempt, type Variables } from '../../../model/task.ts'
import { isTrusted } from '../../verification/trust.ts'
import type { CoordinatorState } from '../../state.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { imageParts } from '../../../model/machine.ts'

/**
 * Authorizes blob fetches: a worker may read the input, app, image and checkpoint of its leases. Hashes are not
 * secret, so knowing one grants nothing.
 */
export function contentOfLeases(state: CoordinatorState): (worker: string, sha256: string) => boolean {
  const ofApps = new WeakMap<JobSpec, ReadonlySet<string>>()
  const isOfApp = (spec: JobSpec, sha256: string): boolean => {
    const known = ofApps.getOrInsertComputed(spec, () => appContent(spec))
    return known.has(sha256)
  }
  return (worker, sha256) => {
    const inFlight = state.workers.get(worker)?.inFlight
    if (inFlight === undefined) return false
    if (inFlight.hasInput(sha256)) return true
    for (const jobId of inFlight.jobs) {
      const job = state.jobs.get(jobId)
      if (job !== undefined && (job.task?.ref.sha256 === sha256 || isOfApp(job.record.spec, sha256))) return true
    }
    return state.ownMachines.has(worker) && [...inFlight].some(key => isResumedFrom(state, key, sha256))
  }
}

function isResumedFrom({ jobs }: CoordinatorState, attemptKey: string, sha256: string): boolean {
  const id = parseAttempt(attemptKey)
  const chunk = jobs.get(id.jobId)?.chunks[id.chunk]
  if (chunk?.checkpoint?.content.sha256 !== sha256) return false
  return chunk.attempts.some(({ epoch, resumedMs }) => epoch === id.epoch && resumedMs !== undefined)
}

/** Serves an app's secrets only to trusted workers that hold a lease of the job. */
export function secretsOfLeases(
  state: CoordinatorState,
  { clock, secrets }: Pick<CoordinatorIo, 'clock' | 'secrets'>
): (worker: string, jobId: string) => Promise<Variables> {
  return async (worker, jobId) => {
    const job = state.jobs.get(jobId)?.record
    const leases = state.workers.get(worker)?.inFlight.ofJob(jobId) ?? 0
    if (job === undefined || leases === 0 || !isTrusted(state, worker, clock.now(), job.user))
      throw new NightshiftError('NS_E_FORBIDDEN', 'they are for trusted workers with a lease of the job')
    return await secrets(job.user, secretsOf(job.spec.app))
  }
}

function appContent(spec: JobSpec): ReadonlySet<string> {
  const { earlier = [], revisions = [] } = spec
  const content = [spec, ...earlier.filter(({ last }) => last !== undefined)].flatMap(({ app, images }) => {
    const image = images?.[app.hash]
    return [...app.files, ...(image === undefined ? [] : imageParts(image))]
  })
  const earlierTasks = [...revisions.map(({ specHash }) => specHash), ...earlier.map(({ last }) => last?.task.sha256)]
  return new Set([...content.map(({ sha256 }) => sha256), ...earlierTasks.filter(hash => hash !== undefined)])
}
