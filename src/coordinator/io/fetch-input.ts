import { readRemoteFile } from '../../data/sources/remote-stores.ts'
import type { RemoteFile, StoredObject } from '../../data/sources/store-types.ts'
import type { DataLocation } from '../../model/block.ts'
import { isPassthrough } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type FileRef, totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { LISTED_KEY } from '../../model/pending-hash.ts'
import { checkResultNames } from '../../model/result-names.ts'
import { inParallel } from '../../util/in-parallel.ts'
import type { FetchedInput } from '../events.ts'
import type { Job } from '../job-state.ts'
import { requireAllResults } from '../open-jobs.ts'
import { chooseDataPath } from './buckets/data-path.ts'
import { writeListing } from './buckets/listing.ts'
import { readOutputs } from './content/output-list.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { Destination } from './destination.ts'
import { type InputPlace, listInput } from './list-input.ts'
import { partsIn, requireJobQuota } from './memory-quota.ts'
import { acquireUserPermit } from './user-permits.ts'

/** Concurrent transfers; small files are latency-bound. */
const TRANSFER_CONCURRENCY = 8
/** Concurrent jobs per user with a long file list, each of which takes up to 100 MiB. */
const LONG_LISTS_PER_USER = 2

interface Fetching {
  readonly job: Job
  readonly destination: Destination | undefined
  readonly signal: AbortSignal
}

/**
 * Gets a job's input from its predecessor or its data source. Objects that each become a chunk are only listed here,
 * and read while the job runs. Starts over after a restart.
 */
export async function fetchInput(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<FetchedInput> {
  const { inputFrom, dataSource } = job.record.spec
  const fetching = { job, destination: await Destination.open(io, job.record, signal), signal }
  if (inputFrom !== undefined) return await fetchOutputOf(io, fetching, inputFrom)
  if (dataSource === undefined) return { files: [] }
  return await fetchListed(io, fetching, await io.openPlace(job.record, dataSource))
}

/** The output of a partitioned job is stored here or in its bucket. That of a `map` is copied from its directory. */
async function fetchOutputOf(io: CoordinatorIo, fetching: Fetching, from: string): Promise<FetchedInput> {
  const { job, destination, signal } = fetching
  const earlier = io.state.jobs.get(from)
  // Only the owner has command jobs. After a failure of this job, its predecessor may have been removed.
  if ((earlier?.record.user ?? io.state.config.user) !== job.record.user)
    throw new NightshiftError('NS_E_JOB_UNKNOWN', `there is no job ${from}`)
  if (earlier === undefined) {
    const committed = usableAsInput(await io.committedFiles(from), from)
    return await fetchListed(io, fetching, { store: { list: async () => committed }, name: `job ${from}` })
  }
  await io.flushed()
  const { record } = earlier
  requireAllResults(record)
  const outputs = usableAsInput(await readOutputs(io.store, record), from)
  const files = outputs.map(({ path, size, sha256 }) => ({ path, size, sha256 }))
  requireJobQuota(io.state, job, partsIn(files))
  checkResultNames(job.record.spec, files)
  const objects: (StoredObject | undefined)[] = []
  const storage = io.storage.of(earlier)
  for (const { sha256 } of files) objects.push(await storage.staging?.find(sha256))
  const remote = files.filter((_, index) => objects[index] !== undefined)
  const path = await chooseDataPath(io, job.record, remote, signal)
  await destination?.protectOutputOf(record, files)
  await destination?.checkAtStart()
  if (path.direct !== undefined)
    await writeListing(io, job.record.id, record.spec.dataDestination as DataLocation, objects, signal)
  else await download(io, job, remote, (file, stop) => storage.read(file.sha256, stop), signal)
  return { files, ...path }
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

async function fetchListed(
  io: CoordinatorIo,
  { job, destination, signal }: Fetching,
  place: InputPlace
): Promise<FetchedInput> {
  const { id, user, spec } = job.record
  let release: (() => void) | undefined
  const onLongList = async (): Promise<void> => {
    release ??= await acquireUserPermit(io, `fetch ${user}`, LONG_LISTS_PER_USER, signal)
  }
  try {
    const { files: listed, warnings } = await listInput(job.record, place, destination, { signal, onLongList })
    requireJobQuota(io.state, job, partsIn(listed))
    const path = { ...(await chooseDataPath(io, job.record, listed, signal)), warnings }
    await destination?.checkAtStart()
    // a job that reuses results needs all hashes first, and a single download shows its progress
    const startsEarly = isPassthrough(spec.partitioner) && spec.reuse === undefined && listed.length > 1
    if (spec.dataSource === undefined || !listed.every(isObject) || !(startsEarly || path.direct !== undefined))
      return { files: await download(io, job, listed, readRemoteFile, signal), ...path }
    const objects = listed.map(({ object }) => object)
    await writeListing(io, id, spec.dataSource, objects, signal)
    return { files: listed.map(({ path, size = 0 }) => ({ path, size, sha256: LISTED_KEY })), ...path }
  } finally {
    release?.()
  }
}

const isObject = ({ object }: RemoteFile): boolean => object?.size !== undefined

async function download<File extends Pick<RemoteFile, 'path' | 'size'>>(
  io: CoordinatorIo,
  { record: { id } }: Job,
  files: readonly File[],
  read: (file: File, signal: AbortSignal) => AsyncIterable<Uint8Array>,
  signal: AbortSignal
): Promise<readonly FileRef[]> {
  const content = io.locks.openStep(id, io.blobs)
  const step = io.steps.start(id, totalSize(files.map(({ size = 0 }) => ({ size }))))
  try {
    content.waitForSpace = await io.waits.spaceWaiter(id, signal)
    const fetched = await inParallel(files, TRANSFER_CONCURRENCY, signal, async (file, stop) => {
      const data = step.count(read(file, stop))
      // normalized as engines do
      const path = checkRelativePath(file.path)
      return { path, ...(await content.put(data, { signal: stop, maxBytes: LIMITS.inputBytes })) }
    })
    await io.blobs.sync()
    return fetched
  } finally {
    step.end()
    content.close()
  }
}
