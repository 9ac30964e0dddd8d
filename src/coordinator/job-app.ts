import { gpuRequestOf } from '../model/device-requirements.ts'
import { NightshiftError } from '../model/errors.ts'
import { totalSize } from '../model/files.ts'
import type { EarlierApp, JobSpec } from '../model/job.ts'
import { LIMITS } from '../model/limits.ts'
import { imageBytes, nodeArch, type RequirementsView } from '../model/machine.ts'
import type { BlobRef } from '../model/services.ts'
import { appClass } from '../verification/worker-reputation.ts'
import { appLimits, assetsOf } from './scheduling/task.ts'
import { type Chunk, type Job, type JobRecord, takesChunks } from './job-state.ts'
import { JOB_SPECS, LOOSE, TASK_SPECS } from './tables.ts'
import type { Turn } from './turn.ts'
import type { Block, Manifest } from '../model/block.ts'
import { jobEnded } from '../model/states.ts'
import { closeAdoption, openAttempts } from './attempt.ts'
import { assetVersions } from '../model/asset.ts'

export interface ReplacementApp extends EarlierApp {
  /** its task spec; absent until the job is partitioned */
  readonly task?: BlobRef
}

/**
 * The job's spec with a replacement app. The previous app stays listed if any of its results are kept, so that the
 * receipt can attribute them.
 * @throws NS_E_JOB_STATE if no chunks remain, or the job was partitioned after the app was validated
 */
export function specWithReplacementApp(job: Job, { task, app, params, images }: ReplacementApp): JobSpec {
  const { record, chunks } = job
  const { id, spec, chunkCount } = record
  // workers would get the old task spec, then a strike for attesting to the wrong app
  if (task === undefined && job.task !== undefined)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has changed while its new app was checked`, {
      remedy: 'try again'
    })
  if (task !== undefined && record.verified === chunkCount && !takesChunks(record))
    throw new NightshiftError('NS_E_JOB_STATE', `all ${chunkCount} chunks of job ${id} are done: no app runs again`, {
      remedy: `"nightshift job retry ${id}" resumes a failed step; for new results, submit a new job`
    })
  const goesOn = job.task !== undefined && !jobEnded(record.state)
  const last = goesOn && job.task && { task: job.task.ref, revision: spec.revisions?.length ?? 0 }
  const isUsed = ({ app: index = 0, state, epoch }: Chunk): boolean =>
    index === currentAppIndex(spec) && (goesOn ? epoch > 0 || state === 'DECIDED' : state === 'DECIDED')
  const earlier = [...(spec.earlier ?? []), ...(chunks.some(isUsed) ? [{ ...appOf(spec), ...(last && { last }) }] : [])]
  if (earlier.length >= LIMITS.appsPerJob)
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has results of ${earlier.length} apps, the maximum`, {
      remedy: 'submit a new job'
    })
  // an app without results leaves no trace, so it can be replaced any number of times
  const { [spec.app.hash]: _, ...others } = spec.images ?? {}
  const keptImages = earlier.some(it => it.app.hash === spec.app.hash) ? spec.images : others
  return {
    ...spec,
    app,
    params: { ...spec.params, app: params },
    ...((images ?? spec.images) === undefined ? {} : { images: { ...keptImages, ...images } }),
    ...(earlier.length === 0 ? {} : { earlier })
  }
}

/**
 * While two apps run side by side, the job has one set of requirements and of rules for its checks.
 * @throws NS_E_CONFIG if their manifests differ in more than what names the program
 */
export function requireSameTerms({ id, spec }: JobRecord, { manifest }: Block): void {
  const termsOf = ({ platform_config: config, ...rest }: Manifest): Record<string, unknown> => ({ ...rest, ...config })
  const [before, after] = [termsOf(spec.app.manifest), termsOf(manifest)]
  const changed = Object.keys({ ...before, ...after }).filter(
    name => !PROGRAM_FIELDS.includes(name) && JSON.stringify(before[name]) !== JSON.stringify(after[name])
  )
  if (changed.length > 0)
    throw new NightshiftError('NS_E_CONFIG', `a running job cannot change ${changed.join(', ')} of its app`, {
      remedy: `nightshift job abort ${id}, and then nightshift job retry ${id} --app APP`
    })
}

const PROGRAM_FIELDS = ['name', 'version', 'description', 'entrypoint', 'container', 'assets']

/** Call before each run. A chunk keeps its app while it has work that a run could check or continue. */
export function useCurrentApp({ record }: Job, chunk: Chunk): void {
  const app = currentAppIndex(record.spec)
  if ((chunk.app ?? 0) === app || openAttempts(chunk).length > 0 || chunk.checkpoint !== undefined) return
  chunk.app = app
  closeAdoption(chunk)
  delete chunk.verdicts
}

export function appLabel({ manifest, hash, assets }: Block): string {
  const versions = assetVersions(assets).map(([slot, version]) => `${slot} ${version.slice(0, 8)}`)
  return `${manifest.name}@${manifest.version} (${[hash.slice(0, 8), ...versions].join(', ')})`
}

export function adoptApp(turn: Turn, job: Job, spec: JobSpec, task: BlobRef | undefined): void {
  const { record } = job
  adoptSpec(turn, job, spec, task)
  if (record.nondeterministic !== undefined && record.decided > 0)
    record.nondeterministic = { ...record.nondeterministic, isReplaced: true }
  else delete record.nondeterministic
  delete record.contradicted
  delete job.ran
}

/** Stores a changed spec, with its task spec if that has changed too. */
export function adoptSpec(turn: Turn, job: Job, spec: JobSpec, task: BlobRef | undefined): void {
  const { record } = job
  record.spec = spec
  turn.write(JOB_SPECS.put(record.id, spec))
  if (task !== undefined) {
    if (job.task !== undefined) turn.write(LOOSE.put(job.task.ref.sha256, turn.now))
    job.task = { ref: task }
    turn.write(TASK_SPECS.put(record.id, task))
  }
  Object.assign(job, appTerms(record))
}

export function currentAppIndex({ earlier }: Pick<JobSpec, 'earlier'>): number {
  return earlier?.length ?? 0
}

function appOf({ app, params, images }: JobSpec): EarlierApp {
  const image = images?.[app.hash]
  return { app, params: params.app, ...(image === undefined ? {} : { images: { [app.hash]: image } }) }
}

export function appTerms(record: JobRecord): Pick<Job, 'needs' | 'appClass'> {
  const { app, images } = record.spec
  // an asset can hold code, like an image
  const runsOn = [images?.[app.hash]?.config.sha256 ?? '', ...assetVersions(assetsOf(app, images))].join()
  return { needs: requirements(record), appClass: appClass(app, runsOn, record.spec.config) }
}

function requirements(record: JobRecord): RequirementsView {
  const { app, config } = record.spec
  const device = app.manifest.device_requirements
  const image = record.spec.images?.[app.hash]
  const gpus = gpuRequestOf(app.manifest) ?? 0
  const appBytes = totalSize(app.files)
  return {
    platform: app.manifest.platform,
    minCores: device.min_cpu ?? 0,
    minMemoryMiB: appLimits(record.spec).memoryMiB,
    minDiskMiB: Math.ceil((device.min_disk ?? 0) * 1024) + Math.floor(appBytes / 1024 ** 2),
    gpus: typeof gpus === 'number' ? [] : gpus,
    gpuCount: typeof gpus === 'number' ? gpus : 0,
    isolation: config.isolation,
    network: app.manifest.platform_config.network ?? 'none',
    arch: image === undefined ? '' : nodeArch(image.architecture),
    ...(image?.variants === undefined ? {} : { variantArchs: image.variants.map(it => nodeArch(it.architecture)) }),
    runtime: app.manifest.platform === 'docker' ? (app.manifest.platform_config.runtime ?? '') : '',
    image: image?.reference ?? '',
    ...(image === undefined ? {} : { imageBytes: image.unpackedBytes ?? imageBytes(image) }),
    programs: app.manifest.platform_config.programs ?? [],
    pythonModules: app.manifest.platform_config.python_modules ?? []
  }
}
