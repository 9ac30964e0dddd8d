import type { Collection } from '../../../kernel/collection.ts'
import { type Image, imageParts } from '../../../model/machine.ts'
import type { BlobRef, DurableBlobStore, Write } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import { HashSet } from '../../../util/hash-set.ts'
import type { Job, JobRecord } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import {
  BATCHES,
  BLOCKS,
  CHUNK_KEYS,
  CHUNKS,
  CUTS,
  DESTINATION_OBJECTS,
  FEED,
  JOB_SPECS,
  JOBS,
  LISTINGS,
  LONG_LISTS,
  LOOSE,
  OUTPUTS,
  PARTIAL_OUTPUTS,
  RESULTS,
  STAGED,
  TAGS,
  TASK_SPECS,
  UNCLEANED
} from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { blocksOf } from '../job-images.ts'
import { listedOutputs } from './output-list.ts'
import { expireOldUploads, revokeContentAccess, isAwaitedUpload, isOverdue, markUploadsUsed } from './user-content.ts'
import { hasResults } from '../../kept-results.ts'
import { filesOfClaim } from '../../billing/back-pay.ts'
import { versionsInUse } from '../assets/job-assets.ts'
import { removeAbandonedPulls } from '../assets/pull-asset.ts'

const DELETE_BATCH = 256

/** Refresh interval of the live set, since a new job may reference existing blobs. */
const LIVE_SET_TTL_MS = 10_000

/**
 * Deletes the input and chunks that only these jobs used, and their results once those are released. Keeps outputs,
 * everything of a job that can be retried, and the input of failed chunks. An aborted pass resumes at the next start.
 */
export async function removeJobContent(io: CoordinatorIo, jobs: readonly Job[], signal: AbortSignal): Promise<void> {
  const done = jobs.filter(({ record }) => jobFinal(record))
  if (done.length === 0) return
  for (const { record } of done) io.locks.releaseJob(record.id)
  // fixed before marking: results that are released during this pass get a pass of their own
  const keeping = new Set(done.flatMap(({ record }) => (hasResults(record) ? record : [])))
  await withContentInUse(io, async used => {
    let markedAt = io.clock.now()
    for (const { record } of done) {
      const { id, user, spec, createdAt } = record
      if (io.clock.now() - markedAt > LIVE_SET_TTL_MS) {
        await addContentInUse(io, used)
        markedAt = io.clock.now()
      }
      await markUploadsUsed(io, user, spec.source, createdAt)
      await revokeContentAccess(io, id, signal, 'piece')
      await deleteContent(io, intermediatesOf(io, id, spec.source), used, signal, createdAt)
      for (const records of [LONG_LISTS, PARTIAL_OUTPUTS, DESTINATION_OBJECTS])
        await deleteRecords(io, records, id, signal)
      if (!keeping.has(record)) {
        await revokeContentAccess(io, id, signal, 'result')
        for (const records of [RESULTS, FEED]) await deleteRecords(io, records, id, signal)
      }
      if (keeping.has(record) === hasResults(record)) await io.store.batch([UNCLEANED.delete(id), CUTS.delete(id)])
      io.log.debug({ job: id, name: spec.name }, 'cleaned up after a job')
    }
  })
}

/** Runs garbage collection, including cleanup left over from an earlier start. */
export async function collectContentGarbage(io: CoordinatorIo, signal: AbortSignal): Promise<void> {
  await eraseRemovedJobs(io, signal)
  const uncleaned: Job[] = []
  for await (const [id] of UNCLEANED.entries(io.store)) {
    const job = io.state.jobs.get(id)
    if (job !== undefined) uncleaned.push(job)
  }
  await removeJobContent(io, uncleaned, signal)
  await deleteOrphans(io, signal)
  await deleteLooseBlocks(io)
  await deleteLooseContent(io)
  await expireOldUploads(io, signal)
  await deleteUnusedTrees(io)
}

async function deleteUnusedTrees(io: CoordinatorIo): Promise<void> {
  const versions = await versionsInUse(io)
  await io.assets.collectGarbage(version => versions.has(version))
  await removeAbandonedPulls(io)
  const layers = new Set((await imagesToKeep(io)).flatMap(imageParts).map(({ sha256 }) => sha256))
  await io.layers.collectGarbage(layer => layers.has(layer))
}

/** Those of the library, and those of unfinished jobs, since their tags may have moved. */
async function imagesToKeep({ images, state }: CoordinatorIo): Promise<readonly Image[]> {
  const listed = (await images.list()).map(({ image }) => image)
  const specs = [...state.jobs.values()].flatMap(({ record }) => (jobFinal(record) ? [] : [record.spec]))
  return [
    ...listed,
    ...specs.flatMap(spec => [spec, ...(spec.earlier ?? [])]).flatMap(it => Object.values(it.images ?? {}))
  ]
}

const ORPHAN_BATCH = 100_000

/**
 * Deletes every blob without a reference or lock: rejected results, old receipts, and the output of interrupted steps.
 * Otherwise untrusted peers and members could fill the disk.
 */
async function deleteOrphans(io: CoordinatorIo, signal: AbortSignal): Promise<void> {
  const { store, state, blobs, locks, clock } = io
  // an idle node should not scan millions of files
  if (state.unfinishedJobs.size === 0 && locks.isQuiet()) return
  const startedAt = clock.now()
  const found: { readonly sha256: string }[] = []
  const flush = async (): Promise<void> => {
    if (found.length === 0) return
    // mark again: the first pass may have seen a job end that was not yet durable
    await withContentInUse(io, async used => await deleteContent(io, found.splice(0), used, signal, 0))
  }
  await withContentInUse(io, async used => {
    for await (const sha256 of blobs.hashes()) {
      signal.throwIfAborted()
      if (used.has(sha256) || locks.isLocked(sha256) || (await LOOSE.get(store, sha256)) !== undefined) continue
      if (found.push({ sha256 }) >= ORPHAN_BATCH) await flush()
    }
  })
  await flush()
  locks.recordSweep(startedAt)
}

/**
 * The blob store as the image library sees it. An image can name any blob as a layer, so a delete only marks it for
 * garbage collection, which also removes partial pulls. Lookups and writes retain blobs for a while, because an image
 * has no record during its pull.
 */
export function imageBlobStore(
  blobs: DurableBlobStore,
  { store, clock, locks }: Pick<CoordinatorIo, 'store' | 'clock' | 'locks'>
): DurableBlobStore {
  const note = async (sha256: string, seenAt: number): Promise<void> => await store.batch([LOOSE.put(sha256, seenAt)])
  return {
    has: async sha256 => {
      await locks.lock(sha256)
      const isHere = await blobs.has(sha256)
      if (isHere) await note(sha256, clock.now())
      return isHere
    },
    size: async sha256 => await blobs.size(sha256),
    content: async sha256 => await blobs.content(sha256),
    open: (sha256, range) => blobs.open(sha256, range),
    sync: async () => await blobs.sync(),
    put: async (data, options) => {
      const ref = await blobs.put(data, { ...options, lock: async sha256 => await locks.lock(sha256) })
      await note(ref.sha256, clock.now())
      return ref
    },
    delete: async sha256 => await note(sha256, 0)
  }
}

const MAX_LOOSE_PER_PASS = 10_000

/** Deletes blocks that no tag or job references, a day after their upload. */
async function deleteLooseBlocks(io: CoordinatorIo): Promise<void> {
  const { store, state, clock, locks, blocks, referencedBlocks } = io
  const pending = await referencedBlocks()
  if (pending === undefined) return
  const referenced = new Set(pending)
  for await (const { hash } of TAGS.values(store)) referenced.add(hash)
  for (const { record } of state.jobs.values()) {
    for (const { hash } of blocksOf(record.spec)) referenced.add(hash)
    for (const { app } of record.spec.earlier ?? []) referenced.add(app.hash)
  }
  for await (const [hash, { files }] of BLOCKS.entries(store)) {
    // a job that is being submitted locks the files of its blocks
    if (referenced.has(hash) || files.some(({ sha256 }) => locks.isLocked(sha256))) continue
    const seenAt = await Promise.all(files.map(async ({ sha256 }) => (await LOOSE.get(store, sha256)) ?? 0))
    if (!isOverdue(clock, Math.max(0, ...seenAt))) continue
    const loose = files.map(({ sha256 }) => LOOSE.put(sha256, 0))
    await blocks.deleteUntagged(hash, loose)
  }
}

/** Deletes unreferenced uploads, and blobs that were still locked when their job ended. */
async function deleteLooseContent(io: CoordinatorIo): Promise<void> {
  const due: string[] = []
  for await (const [sha256, seenAt] of LOOSE.entries(io.store)) {
    const isOld = isOverdue(io.clock, seenAt)
    if (isOld && !io.locks.isLocked(sha256) && !(await isAwaitedUpload(io, sha256))) due.push(sha256)
    if (due.length >= MAX_LOOSE_PER_PASS) break
  }
  if (due.length === 0) return
  await withContentInUse(io, async used => {
    for (const sha256 of due) if (!used.has(sha256)) await io.locks.delete(sha256, io.blobs, used)
  })
  // blobs uploaded again in the meantime stay loose
  await io.store.batch(due.filter(sha256 => !io.locks.isLocked(sha256)).map(sha256 => LOOSE.delete(sha256)))
}

/**
 * Erases removed jobs: their exclusive content, logs, then records. The spec goes last, because a spec without a job
 * marks an incomplete erase across restarts.
 */
export async function eraseRemovedJobs(io: CoordinatorIo, signal: AbortSignal): Promise<void> {
  const { store, state } = io
  // collect ids only: removed jobs count against no quota, so their file lists could exhaust memory
  const removed: string[] = []
  for await (const [id] of JOB_SPECS.entries(store))
    if (!state.jobs.has(id) && (await JOBS.get(store, id)) === undefined) removed.push(id)
  if (removed.length === 0) return
  for (const id of removed) io.locks.releaseJob(id)
  await withContentInUse(io, async used => {
    for (const id of removed) {
      signal.throwIfAborted()
      const source = (await JOB_SPECS.get(store, id))?.source ?? []
      await revokeContentAccess(io, id, signal)
      await deleteContent(io, intermediatesOf(io, id, source), used, signal)
      await deleteContent(io, listedOutputs(store, id), used, signal)
      await io.logs.remove(id)
      const ofBuckets = [LISTINGS, STAGED, DESTINATION_OBJECTS]
      const ofChunks = [RESULTS, FEED, LONG_LISTS, CHUNKS, CHUNK_KEYS]
      for (const records of [...ofChunks, BATCHES, OUTPUTS, PARTIAL_OUTPUTS, ...ofBuckets])
        await deleteRecords(io, records, id, signal)
      await store.batch([UNCLEANED, CUTS, OUTPUTS, TASK_SPECS, JOB_SPECS].map(records => records.delete(id)))
      io.log.info({ job: id }, 'a job was removed')
    }
  })
}

/** @param since blobs uploaded or reserved after this time stay for a day, as their job may not exist yet */
async function deleteContent(
  io: CoordinatorIo,
  content: AsyncIterable<BlobRef> | readonly Pick<BlobRef, 'sha256'>[],
  used: HashSet,
  signal: AbortSignal,
  since = Infinity
): Promise<void> {
  // deduplicates identical chunks
  const batch = new Set<string>()
  const flush = async (): Promise<void> => {
    signal.throwIfAborted()
    const awaited = new Set<string>()
    await Promise.all(
      [...batch].map(async sha256 => {
        const seenAt = await LOOSE.get(io.store, sha256)
        if (seenAt === undefined) return
        if (seenAt > since) batch.delete(sha256)
        else if (io.locks.isLocked(sha256) || (await isAwaitedUpload(io, sha256))) awaited.add(sha256)
      })
    )
    // an upload's lock can outlast a short job by minutes, so mark it for a later pass
    const held = [...batch].filter(sha256 => awaited.has(sha256) || io.locks.isLocked(sha256))
    const notes = held.map(sha256 => LOOSE.put(sha256, 0))
    if (notes.length > 0) await io.store.batch(notes)
    const unused = [...batch].filter(sha256 => !used.has(sha256) && !awaited.has(sha256))
    await Promise.all(unused.map(async sha256 => await io.locks.delete(sha256, io.blobs, used)))
    batch.clear()
  }
  for await (const { sha256 } of content) {
    signal.throwIfAborted()
    if (used.has(sha256)) continue
    batch.add(sha256)
    if (batch.size >= DELETE_BATCH) await flush()
  }
  await flush()
}

export async function deleteRecords(
  { store }: CoordinatorIo,
  records: Pick<Collection<unknown>, 'entries' | 'delete'>,
  id: string,
  signal: AbortSignal
): Promise<void> {
  const writes: Write[] = []
  for await (const [key] of records.entries(store, id)) {
    signal.throwIfAborted()
    writes.push(records.delete([id, key]))
    if (writes.length >= DELETE_BATCH) await store.batch(writes.splice(0))
  }
  await store.batch(writes)
}

export function jobsWithInput({ unfinishedJobs }: CoordinatorState, sha256: string): readonly string[] {
  return [...unfinishedJobs]
    .filter(
      ({ record, chunks }) =>
        record.spec.source.some(file => file.sha256 === sha256) || chunks.some(({ input }) => input.sha256 === sha256)
    )
    .map(({ record }) => record.id)
}

/** All of a job's blobs except its output. */
async function* intermediatesOf(
  { store }: CoordinatorIo,
  id: string,
  source: readonly BlobRef[]
): AsyncGenerator<BlobRef> {
  yield* source
  const task = await TASK_SPECS.get(store, id)
  if (task !== undefined) yield task
  for await (const { index, input, attempts, checkpoint } of CHUNKS.values(store, id)) {
    yield input
    if (checkpoint !== undefined) yield checkpoint.content
    for (const { epoch, result } of attempts)
      yield* (result?.isLong === true ? await LONG_LISTS.get(store, [id, index, epoch]) : result?.files) ?? []
  }
  for (const lists of [RESULTS, PARTIAL_OUTPUTS]) for await (const files of lists.values(store, id)) yield* files
}

/** Whether a job completed with failed chunks. */
function lacksChunks({ state, failed }: JobRecord): boolean {
  return state === 'COMPLETED' && failed > 0
}

/** Inputs of a completed job's failed chunks, kept for debugging. */
async function* inputsOfLostChunks({ store }: CoordinatorIo, record: JobRecord): AsyncGenerator<BlobRef> {
  if (!lacksChunks(record)) return
  for await (const { state, input } of CHUNKS.values(store, record.id)) if (state === 'FAILED') yield input
}

/** Blobs that a job still needs. May yield duplicates. */
async function* neededBy(io: CoordinatorIo, record: JobRecord): AsyncGenerator<BlobRef> {
  yield* jobFinal(record) ? inputsOfLostChunks(io, record) : intermediatesOf(io, record.id, record.spec.source)
  if (jobFinal(record) && hasResults(record))
    for await (const files of RESULTS.values(io.store, record.id)) yield* files
}

export async function jobDiskUsage(io: CoordinatorIo, record: JobRecord): Promise<number> {
  const sizes = new Map<string, number>()
  for await (const { sha256, size } of neededBy(io, record)) sizes.set(sha256, size)
  for await (const { sha256, size } of listedOutputs(io.store, record.id)) sizes.set(sha256, size)
  if (record.direct !== undefined)
    for (const sha256 of sizes.keys()) if (!(await io.blobs.has(sha256))) sizes.delete(sha256)
  return [...sizes.values()].reduce((sum, size) => sum + size, record.receipt?.size ?? 0)
}

/** Runs a deletion pass with the live set, which grows as blobs come into use during the pass. */
async function withContentInUse(io: CoordinatorIo, pass: (used: HashSet) => Promise<void>): Promise<void> {
  const used = new HashSet()
  await io.locks.withWriteBarrier(used, async () => {
    // locks are released when the referencing event is posted, before it is processed
    await io.caughtUp()
    await addContentInUse(io, used)
    await pass(used)
  })
}

/** Marks the blobs that blocks, images and jobs reference. */
async function addContentInUse(io: CoordinatorIo, used: HashSet): Promise<void> {
  const { store, state } = io
  for await (const { files } of BLOCKS.values(store)) for (const { sha256 } of files) used.add(sha256)
  for await (const [key, files] of OUTPUTS.entries(store))
    if (state.jobs.has(key.split('/')[0] ?? '')) for (const { sha256 } of files) used.add(sha256)
  for (const claim of state.claims.values()) for (const { sha256 } of filesOfClaim(claim)) used.add(sha256)
  for (const { sha256 } of (await imagesToKeep(io)).flatMap(imageParts)) used.add(sha256)
  for (const { record } of state.jobs.values()) {
    if (record.receipt !== undefined) used.add(record.receipt.sha256)
    if (jobFinal(record) && !lacksChunks(record)) continue
    for (const { last } of record.spec.earlier ?? []) if (last !== undefined) used.add(last.task.sha256)
    for await (const { sha256 } of neededBy(io, record)) used.add(sha256)
  }
  // One scan serves thousands of completed jobs. It comes last, as a job may complete meanwhile.
  for await (const [key, files] of RESULTS.entries(store)) {
    const record = state.jobs.get(key.split('/')[0] ?? '')?.record
    if (record !== undefined && hasResults(record)) for (const { sha256 } of files) used.add(sha256)
  }
}
