import { withRemoteRetries } from '../../data/sources/remote-stores.ts'
import type { StoredObject } from '../../data/sources/store-types.ts'
import type { DataLocation } from '../../model/block.ts'
import { STAGING_DIR } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type FileRef, totalSize } from '../../model/files.ts'
import { defuseGitPath } from '../../model/paths.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import type { Job } from '../job-state.ts'
import { readOutputs } from './content/output-list.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { Destination } from './destination.ts'
import { acquireUploadPermit, acquireUserPermit, LARGE_UPLOAD_BYTES, LONG_OUTPUT_LIST_FILES } from './user-permits.ts'
import { readIntact } from './job-storage.ts'

/** Concurrent transfers; small files are latency-bound. */
const TRANSFER_CONCURRENCY = 8

/** Writes a job's output to its destination. Starts over, idempotently, after a restart. */
export async function deliverOutputs(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<void> {
  const { user, spec, outputs: count } = job.record
  if (spec.dataDestination === undefined) return
  // a slow server can keep the list in memory indefinitely
  const release = count > LONG_OUTPUT_LIST_FILES ? await acquireUserPermit(io, `deliver ${user}`, 1, signal) : undefined
  await deliver(io, job, spec.dataDestination, signal).finally(release)
}

async function deliver(io: CoordinatorIo, job: Job, destination: DataLocation, signal: AbortSignal) {
  const { record } = job
  const { id, user } = record
  // sanitize the names, since a bucket may be mounted or copied to a directory
  const outputs = (await readOutputs(io.store, record)).map(file => ({ ...file, path: defuseGitPath(file.path) }))
  const { store, name } = await io.openPlace(record, destination)
  const oneLarge = createSemaphore(1)
  const upload = async ({ path, size, sha256 }: FileRef, stop: AbortSignal): Promise<void> => {
    const write = async (): Promise<void> => {
      const release = await acquireUploadPermit(io, user, size, stop)
      await store.write(path, step.count(readIntact(io.blobs, sha256)), size, stop, sha256).finally(release)
    }
    await withRemoteRetries(async () => await (size > LARGE_UPLOAD_BYTES ? oneLarge(write) : write()), {
      code: 'NS_E_OUTPUT_UNWRITABLE',
      what: `${path} could not be written to ${name}`,
      signal: stop
    })
  }
  const { staging } = io.storage.of(job)
  if (staging !== undefined && outputs.some(({ path }) => path.startsWith(`${STAGING_DIR}/`)))
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `the app writes to ${STAGING_DIR}/, which --direct reserves`, {
      remedy: `submit the job again with --reuse ${id} --no-direct`
    })
  const bucket = await Destination.open(io, record, signal)
  await bucket?.claim(outputs)
  const step = io.steps.start(id, totalSize(outputs))
  const copies = new Map<string, StoredObject>()
  await inParallel(outputs, TRANSFER_CONCURRENCY, signal, async (file, stop) => {
    const staged = await staging?.find(file.sha256)
    if (staging === undefined || staged === undefined) return await upload(file, stop)
    copies.set(file.sha256, await staging.copy(staged, file.path, stop))
    step.add(file.size)
  }).finally(step.end)
  if (bucket !== undefined) io.post({ kind: 'destination-checked', jobId: id, warnings: await bucket.finish(outputs) })
  await staging?.release(copies, signal)
}
