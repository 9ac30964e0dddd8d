import { createSemaphore } from '../../util/limits/semaphore.ts'
import type { DataLocation } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath, defuseGitPath } from '../../model/paths.ts'
import { readRemoteFile, withRemoteRetries } from '../../data/sources/remote-stores.ts'
import type { RemoteStore } from '../../data/sources/store-types.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { partsIn, requireJobQuota } from './memory-quota.ts'
import { readOutputs } from './content/output-list.ts'
import { LONG_OUTPUT_LIST_FILES, acquireUserPermit } from './user-permits.ts'
import { inParallel } from '../../util/in-parallel.ts'

/** Concurrent transfers; small files are latency-bound. */
const TRANSFER_CONCURRENCY = 8
/** Concurrent jobs per user with a long file list, each of which takes up to 100 MiB. */
const LONG_LISTS_PER_USER = 2

/** Gets a job's input from its predecessor or its data source. Starts over after a restart. */
export async function fetchInput(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<readonly FileRef[]> {
  const { inputFrom, dataSource } = job.record.spec
  if (inputFrom !== undefined) return await fetchOutputOf(io, job, inputFrom, signal)
  if (dataSource === undefined) return []
  return await download(io, job, await io.openPlace(job.record, dataSource), signal)
}

/** The output of a partitioned job is stored already. That of a `map` is copied from its directory. */
async function fetchOutputOf(
  io: CoordinatorIo,
  job: Job,
  from: string,
  signal: AbortSignal
): Promise<readonly FileRef[]> {
  const record = io.state.jobs.get(from)?.record
  // Only the owner has command jobs. After a failure of this job, its predecessor may have been removed.
  if ((record?.user ?? io.state.config.user) !== job.record.user)
    throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${from}`)
  if (record === undefined) {
    const committed = usableAsInput(await io.committedFiles(from), from)
    return await download(io, job, { store: { list: async () => committed }, name: `job ${from}` }, signal)
  }
  await io.flushed()
  const outputs = usableAsInput(await readOutputs(io.store, record), from)
  const files = outputs.map(({ path, size, sha256 }) => ({ path, size, sha256 }))
  requireJobQuota(io.state, job, partsIn(files))
  return files
}

function usableAsInput<T>(outputs: readonly T[], from: string): readonly T[] {
  if (outputs.length === 0)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `job ${from} has no output files`, {
      remedy: 'make it write files; to only wait for it, use --after'
    })
  if (outputs.length > LIMITS.inputFiles)
    throw new NightshiftError('NS_E_TOO_LARGE', `job ${from} has more than ${LIMITS.inputFiles} output files`, {
      remedy: 'give it an assembler that joins them'
    })
  return outputs
}

async function download(
  io: CoordinatorIo,
  job: Job,
  { store, name }: { readonly store: Pick<RemoteStore, 'list'>; readonly name: string },
  signal: AbortSignal
): Promise<readonly FileRef[]> {
  const { id } = job.record
  const content = io.locks.openStep(id, io.blobs)
  let release: (() => void) | undefined
  const onLongList = async (): Promise<void> => {
    release ??= await acquireUserPermit(io, `fetch ${job.record.user}`, LONG_LISTS_PER_USER, signal)
  }
  try {
    const retryOptions = { code: 'NS_E_INPUT_UNREADABLE', what: `${name} could not be read`, signal } as const
    const files = await withRemoteRetries(async () => await store.list(signal, onLongList), retryOptions)
    if (files.length === 0)
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `there is no file at ${name}`, {
        remedy: 'check the address: "nightshift datasource test" lists what is there'
      })
    requireJobQuota(io.state, job, partsIn(files))
    requireUniquePaths(files, name)
    const step = io.steps.start(id, sumOf(files))
    const fetched = await inParallel(files, TRANSFER_CONCURRENCY, signal, async (file, stop) => {
      const data = step.count(readRemoteFile(file, stop))
      // normalized as engines do
      const path = checkRelativePath(file.path)
      return { path, ...(await content.put(data, { signal: stop, maxBytes: LIMITS.inputBytes })) }
    }).finally(step.end)
    await io.blobs.sync()
    return fetched
  } finally {
    release?.()
    content.close()
  }
}

/**
 * Chunks refer to their source file by path. With duplicates, a chunk could resolve to the wrong file, still count as
 * stored, and fail every user's jobs that share its hash.
 */
function requireUniquePaths(files: readonly { readonly path: string }[], location: string): void {
  const seen = new Set<string>()
  for (const file of files) {
    const path = checkRelativePath(file.path)
    if (seen.has(path))
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${location} has ${path} twice, maybe in two spellings`, {
        remedy: 'rename one of them, or check the endpoint'
      })
    seen.add(path)
  }
}

/** Larger files are uploaded sequentially, as each buffers its parts in memory. */
const LARGE_BYTES = 8 * 1024 * 1024
/** Other files are buffered whole, which is negligible up to this size. */
const SMALL_BYTES = 1024 * 1024
/** Concurrent uploads per user. */
const UPLOADS_PER_USER = { large: 4, medium: 16 } as const

/** Uploads a job's output to its destination. Starts over, idempotently, after a restart. */
export async function deliverOutputs(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<void> {
  const { user, spec, outputs: count } = job.record
  if (spec.dataDestination === undefined) return
  // a slow server can keep the list in memory indefinitely
  const release = count > LONG_OUTPUT_LIST_FILES ? await acquireUserPermit(io, `deliver ${user}`, 1, signal) : undefined
  await deliver(io, job, spec.dataDestination, signal).finally(release)
}

async function deliver(io: CoordinatorIo, job: Job, destination: DataLocation, signal: AbortSignal): Promise<void> {
  const { id, user } = job.record
  const outputs = await readOutputs(io.store, job.record)
  const { store, name } = await io.openPlace(job.record, destination)
  const step = io.steps.start(id, sumOf(outputs))
  const oneLarge = createSemaphore(1)
  await inParallel(outputs, TRANSFER_CONCURRENCY, signal, async ({ path, size, sha256 }, stop) => {
    const kind = size > LARGE_BYTES ? 'large' : 'medium'
    const write = async (): Promise<void> => {
      const release =
        size > SMALL_BYTES
          ? await acquireUserPermit(io, `send ${kind} ${user}`, UPLOADS_PER_USER[kind], stop)
          : undefined
      try {
        // sanitize the name, since a bucket may be mounted or copied to a directory
        await store.write(defuseGitPath(path), step.count(io.blobs.open(sha256)), size, stop)
      } finally {
        release?.()
      }
    }
    await withRemoteRetries(async () => await (size > LARGE_BYTES ? oneLarge(write) : write()), {
      code: 'NS_E_OUTPUT_UNWRITABLE',
      what: `${path} could not be written to ${name}`,
      signal: stop
    })
  }).finally(step.end)
}

/** Sum of the known sizes. */
const sumOf = (files: readonly { readonly size?: number }[]): number =>
  files.reduce((sum, { size = 0 }) => sum + size, 0)
