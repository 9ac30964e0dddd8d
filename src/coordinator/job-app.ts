import { NightshiftError } from '../model/errors.ts'
import type { EarlierApp, JobSpec } from '../model/job.ts'
import { nodeArch, type RequirementsView } from '../model/machine.ts'
import type { BlobRef } from '../model/services.ts'
import { appClass } from '../verification/rules/worker-reputation.ts'
import { appMemoryMiB } from './scheduling/task.ts'
import type { Job, JobRecord } from './job-state.ts'
import { JOB_SPECS, LOOSE, TASK_SPECS } from './tables.ts'
import type { Turn } from './turn.ts'

/** An app that takes the place of the one on which a job failed. */
export interface MendedApp extends EarlierApp {
  /** what every task of it is given; there is none before the chunks of the job are counted */
  readonly task?: BlobRef
}

/** Mended apps a job may have one after the other: its receipt lists them all. */
const MOST_APPS = 16

/**
 * The specification of a job that goes on with a mended app. The app before stays listed if chunks with its results are
 * kept, so that the receipt can say which app gave which result.
 * @throws NS_E_JOB_STATE when no chunk is left for the app, or the job got its chunks after the app was checked
 */
export function mendedSpec(job: Job, { task, app, params, images }: MendedApp): JobSpec {
  const { record, chunks } = job
  const { id, spec, chunkCount } = record
  // workers would get the task of the app before, and be struck for not signing for this one
  if (task === undefined && job.task !== undefined)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has changed while its new app was checked`, {
      remedy: 'ask again'
    })
  const kept = chunks.filter(chunk => chunk.state === 'DECIDED')
  if (task !== undefined && kept.length === chunkCount)
    throw new NightshiftError('NS_E_JOB_STATE', `all ${kept.length} chunks of job ${id} are done: no app runs again`, {
      remedy: `"nightshift job retry ${id}" goes on with the step that failed; for new results, submit a new job`
    })
  const earlier = kept.some(chunk => (chunk.app ?? 0) === appPlace(spec))
    ? [...(spec.earlier ?? []), appOf(spec)]
    : (spec.earlier ?? [])
  if (earlier.length >= MOST_APPS)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has results of ${earlier.length} apps, which is the most`, {
      remedy: 'submit a new job'
    })
  // an app without results leaves nothing behind: a job can be mended any number of times
  const { [spec.app.hash]: _, ...others } = spec.images ?? {}
  const stay = earlier.some(it => it.app.hash === spec.app.hash) ? spec.images : others
  return {
    ...spec,
    app,
    params: { ...spec.params, app: params },
    ...((images ?? spec.images) === undefined ? {} : { images: { ...stay, ...images } }),
    ...(earlier.length === 0 ? {} : { earlier })
  }
}

/** From now on the job runs this app. */
export function adoptApp(turn: Turn, job: Job, spec: JobSpec, task: BlobRef | undefined): void {
  const { record } = job
  record.spec = spec
  turn.write(JOB_SPECS.put(record.id, spec))
  if (task !== undefined) {
    if (job.task !== undefined) turn.write(LOOSE.put(job.task.ref.sha256, turn.now))
    job.task = { ref: task }
    turn.write(TASK_SPECS.put(record.id, task))
  }
  if (record.nondeterministic !== undefined && record.decided > 0)
    record.nondeterministic = { ...record.nondeterministic, isReplaced: true }
  else delete record.nondeterministic
  delete job.ran
  Object.assign(job, appTerms(record))
}

/** The place of a job's app among all it had. */
export function appPlace({ earlier }: Pick<JobSpec, 'earlier'>): number {
  return earlier?.length ?? 0
}

function appOf({ app, params, images }: JobSpec): EarlierApp {
  const image = images?.[app.hash]
  return { app, params: params.app, ...(image === undefined ? {} : { images: { [app.hash]: image } }) }
}

/** What follows from a job's app. */
export function appTerms(record: JobRecord): Pick<Job, 'needs' | 'appClass'> {
  const { app, images } = record.spec
  return { needs: requirements(record), appClass: appClass(app, images?.[app.hash]?.config.sha256) }
}

function requirements(record: JobRecord): RequirementsView {
  const { app, config } = record.spec
  const device = app.manifest.device_requirements
  const image = record.spec.images?.[app.hash]
  const appBytes = app.files.reduce((sum, { size }) => sum + size, 0)
  return {
    platform: app.manifest.platform,
    minCores: device.min_cpu ?? 0,
    minMemoryMiB: appMemoryMiB(app),
    minDiskMiB: Math.ceil((device.min_disk ?? 0) * 1024) + Math.floor(appBytes / 1024 ** 2),
    gpus: typeof device.gpu === 'number' ? [] : (device.gpu ?? []),
    gpuCount: typeof device.gpu === 'number' ? device.gpu : 0,
    isolation: config.isolation,
    network: app.manifest.platform_config.network ?? 'none',
    arch: image === undefined ? '' : nodeArch(image.architecture),
    runtime: app.manifest.platform === 'docker' ? (app.manifest.platform_config.runtime ?? '') : '',
    image: image?.reference ?? '',
    programs: app.manifest.platform_config.programs ?? [],
    pythonModules: app.manifest.platform_config.python_modules ?? []
  }
}
