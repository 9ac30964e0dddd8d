import { existsSync } from 'node:fs'
import { Readable } from 'node:stream'
import type { ApiClient } from '../client/api-client.ts'
import { type JobRequest, Jobs } from '../client/jobs-api.ts'
import { uploadBlock } from '../client/uploads.ts'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import type { BlockKind } from '../../model/block.ts'
import { holdsImage, imageTools, recipeOf } from '../images.ts'
import { sendableBlock, type SendOptions, uploadInput } from './sending.ts'
import type { JobView } from '../../model/job-view.ts'
import { UNKNOWN_HASH } from '../../model/pending-hash.ts'
import { withTreeDetails } from '../../data/engines/tree-details.ts'
import { openSource } from '../../data/sources/input-files.ts'
import { draftAssets, pushSources, withSharingApproval } from '../assets/push-asset.ts'

const BLOCK_KINDS = ['app', 'partitioner', 'assembler'] as const

/** A job whose blocks, assets and input may still be on this machine. */
export type LocalJob = Omit<JobRequest, BlockKind> & { readonly [Kind in BlockKind]?: string | BlockDirectory } & {
  /** a file, a directory, `-` for standard input, `job:ID` for a job's output, or the data itself */
  readonly input?: string | Uint8Array | AsyncIterable<Uint8Array> | undefined
}

/**
 * With `run`, the request starts a new job, unless the one with `jobId` has started. `files` stand for an input that
 * the caller uploads itself.
 */
export type JobIntent = Pick<JobRequest, 'run' | 'jobId' | 'files'>

interface BuildOptions extends SendOptions {
  /** the stored secret for assets from a URL or a bucket */
  readonly secret?: string | undefined
  /** has the coordinator check the request first; absent if the uploads are not for a whole job */
  readonly intent: JobIntent | undefined
  /** throws if a directory must not go to this coordinator */
  readonly approve: (blockDir: BlockDirectory) => Promise<void>
  /** called with each block after filtering */
  readonly onBlock?: (kind: BlockKind, sent: BlockDirectory) => Promise<void>
  /** handles a failed pull, which the coordinator then tries itself; by default the error is thrown */
  readonly onPullError?: (error: unknown) => void
}

/** Uploads the blocks, images and input that the coordinator lacks, and returns the request to submit. */
export async function buildJob(client: ApiClient, job: LocalJob, options: BuildOptions): Promise<JobRequest> {
  const { input: given, app: _app, partitioner: _partitioner, assembler: _assembler, ...rest } = job
  const inputFrom = jobNamedBy(given)
  const input = inputFrom === undefined ? given : undefined
  const request: JobRequest = inputFrom === undefined ? rest : { ...rest, inputFrom, dataSource: undefined }
  const dirs = new Map<BlockKind, BlockDirectory>()
  for (const kind of BLOCK_KINDS) {
    const block = job[kind]
    if (typeof block === 'string') request[kind] = block
    if (typeof block !== 'object') continue
    await options.approve(block)
    const sent = await sendableBlock(client, block, { ...options, trust: job.config?.trust })
    await options.onBlock?.(kind, sent)
    dirs.set(kind, sent)
  }
  const sources = request.assets
  if (options.intent !== undefined) {
    // without an input, a request would repeat that of the job that it reuses
    const files = input === undefined ? request.files : [{ path: 'unsent', sha256: UNKNOWN_HASH, size: 0 }]
    const draft = { ...request, files, ...options.intent, assets: sources && (await draftAssets(sources, options)) }
    const check = async (shareAssets?: boolean): Promise<void> =>
      await new Jobs(client).check({ ...draft, shareAssets }, dirs)
    request.shareAssets = (await withSharingApproval(options.frontend, request.shareAssets, check)).shareAssets
  }
  if (sources !== undefined) request.assets = await pushSources(options.frontend, client, sources, options)
  if (job.config?.allowWasm !== true)
    for (const blockDir of dirs.values()) await provideImageOf(client, blockDir, options)
  const repeated = await repeatedJob(client, job)
  if (repeated?.partitioner === 'code') request.partitioner ||= 'code'
  const trust = options.trust ?? repeated?.verification.trust
  const needsCopy = request.after?.[0] !== undefined
  if (typeof input === 'string') request.files = await uploadInput(client, input, { ...options, trust, needsCopy })
  else if (input !== undefined) {
    const data = input instanceof Uint8Array ? Readable.from([input]) : input
    request.files = [{ path: 'data.bin', ...(await client.upload(data, options.signal)) }]
  }
  for (const [kind, blockDir] of dirs)
    request[kind] = `sha256:${(await uploadBlock(client, blockDir, false, options.signal)).hash}`
  return typeof input === 'string' ? await describeCodeInput(request, input) : request
}

/** The job that a request repeats. Its trust level and partitioner decide what is sent of the input. */
async function repeatedJob(client: ApiClient, { reuse, app, templateId }: LocalJob): Promise<JobView | undefined> {
  return reuse === undefined || app || templateId ? undefined : await new Jobs(client).get(reuse)
}

/** The id in `job:ID`. A file of that name takes precedence. */
function jobNamedBy(input: LocalJob['input']): string | undefined {
  return typeof input === 'string' && input.startsWith('job:') && !existsSync(input) ? input.slice(4) : undefined
}

/** The coordinator would pull a public image by itself, but could show no progress. */
async function provideImageOf(
  client: ApiClient,
  { dir, block: { manifest } }: BlockDirectory,
  { frontend, signal = new AbortController().signal, onPullError }: BuildOptions
): Promise<void> {
  const { container, private_image: isPrivate, allow_wasm: allowsWasm } = manifest.platform_config
  if (manifest.platform !== 'docker' || container === undefined || isPrivate === true || allowsWasm === true) return
  const { pullImage, bringImage } = imageTools(frontend)
  const recipe = await recipeOf(dir, container, async () => await holdsImage(client, container))
  if (recipe === undefined) await pullImage(client, container, signal).catch(onPullError)
  else await bringImage(client, container, recipe, signal)
}

/** Tells the partitioner "code" about the modes, symlinks and empty directories of the uploaded `input`. */
async function describeCodeInput(request: JobRequest, input: string): Promise<JobRequest> {
  if (request.partitioner !== 'code' || input === '-') return request
  const uploaded = new Set(request.files?.map(({ path }) => path))
  const files = (await openSource(input)).files.filter(({ path }) => uploaded.has(path))
  const partitioner = await withTreeDetails(request.params?.partitioner ?? {}, input, files)
  if (partitioner['tree'] === undefined) return request
  return { ...request, params: { ...request.params, partitioner } }
}
