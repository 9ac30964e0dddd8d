import { gpuRequestOf } from '../../model/device-requirements.ts'
import { type Block, type Manifest, secretsOf } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { EarlierApp, JobSpec } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import {
  type ContainerTask,
  type HostTask,
  MIN_APP_MEMORY_MIB,
  type Limits,
  provenanceHashesOf,
  type TaskSpec
} from '../../model/task.ts'
import type { Attestation } from '../../verification/commitment.ts'
import { type AttemptContext, type Chunk, idOf, type Job } from '../job-state.ts'
import type { Reason } from '../../model/reasons.ts'
import { textHash } from '../../verification/sealed-file.ts'
import type { Attempt } from '../attempt.ts'
import { imageBytes } from '../../model/machine.ts'
import { assetBytes, IMAGE_MODELS_SLOT, type PinnedAssets } from '../../model/asset.ts'

/** A block's container or host settings; empty for other platforms. */
export function platformSettingsOf(
  block: Block,
  images: JobSpec['images']
): { container?: ContainerTask; host?: HostTask } {
  const { manifest, hash } = block
  const { min_cpu: cores } = manifest.device_requirements
  const gpu = gpuRequestOf(manifest)
  if (manifest.platform === 'host')
    return { host: { ...hostTaskOf(manifest), ...(gpu === undefined ? {} : { gpus: gpu }) } }
  if (manifest.platform !== 'docker') return {}
  const image = images?.[hash]
  if (image === undefined) throw new NightshiftError('NS_E_INTERNAL', `no image was resolved for ${manifest.name}`)
  const { network, runtime } = manifest.platform_config
  const { unpackedBytes: _, models: _models, ...pinned } = image
  return {
    container: {
      image: pinned,
      network: network ?? 'none',
      ...(runtime === undefined || runtime === '' ? {} : { runtime }),
      gpus: gpu ?? [],
      ...(cores === undefined || cores === 0 ? {} : { cores })
    }
  }
}

/** All that a block finds in `ASSETS_DIR`: its own assets, and the models of its image. */
export function assetsOf({ assets, hash }: Block, images: JobSpec['images']): PinnedAssets | undefined {
  const models = images?.[hash]?.models
  return models === undefined ? assets : { ...assets, [IMAGE_MODELS_SLOT]: models }
}

/** What a worker that has nothing fetches before the app's first task. */
export function downloadBytes({ app, images }: JobSpec): { readonly image: number; readonly assets: number } {
  const image = images?.[app.hash]
  return { image: image === undefined ? 0 : imageBytes(image), assets: assetBytes(assetsOf(app, images)) }
}

function hostTaskOf({ platform_config: config, device_requirements: { min_cpu: cores } }: Manifest): HostTask {
  return {
    programs: config.programs ?? [],
    pythonModules: config.python_modules ?? [],
    network: config.network ?? 'none',
    ...(cores === undefined || cores === 0 ? {} : { cores })
  }
}

/** The job's spec as it was for the app at this index of its app history. */
export function specOfApp<T extends Pick<JobSpec, 'app' | 'params' | 'images' | 'earlier'>>(
  spec: T,
  appIndex: number
): T {
  const earlier = spec.earlier?.[appIndex]
  if (earlier === undefined) return spec
  return {
    ...spec,
    app: earlier.app,
    params: { ...spec.params, app: earlier.params },
    images: { ...spec.images, ...earlier.images }
  }
}

/** The job's spec with the limits of one of its revisions. */
export function specOfRevision<T extends Pick<JobSpec, 'config' | 'revisions'>>(spec: T, revision = 0): T {
  const earlier = spec.revisions?.[revision]
  if (earlier === undefined) return spec
  return { ...spec, config: { ...spec.config, taskTimeout: earlier.taskTimeout, memoryMiB: earlier.memoryMiB } }
}

/** What a new attempt records of the job's app and settings. */
export function currentRevision(job: Job, chunk: Chunk): Pick<Attempt, 'app' | 'revision'> {
  const { revisions } = job.record.spec
  return {
    ...(chunk.app === undefined ? {} : { app: chunk.app }),
    ...(revisions === undefined ? {} : { revision: replacedTaskOf(job, chunk)?.revision ?? revisions.length })
  }
}

/** Set for a chunk that had begun when its app was replaced. */
export function replacedTaskOf({ record }: Job, { app = 0 }: Chunk): EarlierApp['last'] {
  return record.spec.earlier?.[app]?.last
}

/** The hash of the task spec that an open attempt was given. */
export function specHashOf(job: Job, chunk: Chunk, { revision = 0 }: Attempt): string {
  const replaced = replacedTaskOf(job, chunk)
  if (replaced?.revision === revision) return replaced.task.sha256
  return job.record.spec.revisions?.[revision]?.specHash ?? job.task?.ref.sha256 ?? ''
}

export function taskHashOf(...args: Parameters<typeof taskOf>): string {
  return textHash(JSON.stringify(taskOf(...args)))
}

/** Whether an attempt failed on a limit that has been raised since it began. */
export function hitFormerLimit({ record: { spec } }: Job, { revision }: Attempt, { code }: Reason): boolean {
  if (code !== 'TIMEOUT' && code !== 'MEMORY_EXCEEDED') return false
  const limit = code === 'TIMEOUT' ? 'wallMs' : 'memoryMiB'
  return appLimits(specOfRevision(spec, revision))[limit] < appLimits(spec)[limit]
}

/** An open job has no final count, and its tasks must not change as it grows. */
export function chunkCountFor({ config }: Pick<JobSpec, 'config'>, chunkCount: number): number {
  return config.open === true ? 1 : chunkCount
}

/** The task spec that all of a job's chunks share and workers fetch. */
export function taskOf(spec: Pick<JobSpec, 'app' | 'params' | 'config' | 'images'>, chunkCount: number): TaskSpec {
  const { container } = platformSettingsOf(spec.app, spec.images)
  // without GPUs: workers take them from the announcement
  const host = spec.app.manifest.platform === 'host' ? hostTaskOf(spec.app.manifest) : undefined
  const assets = assetsOf(spec.app, spec.images)
  return {
    platform: spec.app.manifest.platform,
    entrypoint: spec.app.manifest.entrypoint,
    bundleKey: spec.app.hash,
    files: spec.app.files.map(({ path, size, sha256 }) => ({ path, size, sha256 })),
    params: JSON.stringify(spec.params.app),
    chunkCount: chunkCountFor(spec, chunkCount),
    ...(secretsOf(spec.app).length === 0 ? {} : { hasSecrets: true }),
    limits: appLimits(spec),
    ...(assets === undefined ? {} : { assets }),
    ...(container === undefined
      ? {}
      : {
          container: { ...container, gpus: typeof container.gpus === 'number' ? container.gpus : [...container.gpus] }
        }),
    ...(host === undefined
      ? {}
      : { host: { ...host, programs: [...host.programs], pythonModules: [...host.pythonModules] } })
  }
}

/** The statement that the worker of this attempt signs: what it ran, and the result. */
export function attestationOf(
  self: string,
  found: AttemptContext,
  result: { readonly value: string; readonly exitCode: number }
): Attestation {
  const { job, chunk, attempt } = found
  const { spec, chunkCount } = job.record
  const { app = 0 } = chunk
  const ran = ((job.ran ??= [])[app] ??= provenanceHashesOf(taskOf(specOfApp(spec, app), chunkCount)))
  return {
    inputHash: chunk.input.sha256,
    ...idOf(found),
    ...ran,
    specHash: specHashOf(job, chunk, attempt),
    worker: attempt.worker,
    coordinator: self,
    resultHash: result.value,
    exitCode: result.exitCode
  }
}

export function appMemoryMiB({ manifest }: Block): number {
  return Math.max(MIN_APP_MEMORY_MIB, Math.ceil((manifest.device_requirements.min_memory ?? 0) * 1024))
}

/** The limits of one run of the job's app, wherever it runs. */
export function appLimits({ app, config }: Pick<JobSpec, 'app' | 'config'>): Limits {
  return {
    wallMs: config.taskTimeout * 1000,
    memoryMiB: Math.max(config.memoryMiB ?? 0, appMemoryMiB(app)),
    outputBytes: LIMITS.resultBytes,
    outputFiles: LIMITS.resultFiles,
    logBytes: LIMITS.attemptLogBytes
  }
}
