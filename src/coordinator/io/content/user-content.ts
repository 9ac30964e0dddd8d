import { createHash } from 'node:crypto'
import type { BlobRef, Write } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import type { JobRecord } from '../../job-state.ts'
import { LOOSE, CONTENT_GRANTS, CONTENT_GRANT_LISTS, UPLOADS } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { blocksOf } from '../job-images.ts'
import { LOCK_MS } from './job-locks.ts'
import { hasResults } from '../../kept-results.ts'
import { calendarOf, type Clock } from '../../../model/services.ts'

// Per-user access to blobs: a user has what they uploaded and what their jobs reference. Access and retention are
// independent of other users, or deduplication would be a side channel that reveals what others store.

/** Lifetime of an unreferenced upload. The rest of a job's input may take hours to arrive. */
export const LOOSE_TTL_MS = 24 * 3600_000
const HASHES_PER_WRITE = 1000
/** Disk usage of one hash's records, including the database log and mirror. */
const RECORD_BYTES = 1024

/** A `piece` is retained while its job may still run, a `result` until it is released, `kept` content until removal. */
type Retention = 'piece' | 'result' | 'kept'
type Hashed = Pick<BlobRef, 'sha256'>

/** Whether the user uploaded this blob or has a job that references it. Does not imply that it exists. */
export async function isContentOf(io: CoordinatorIo, user: string, sha256: string): Promise<boolean> {
  if (await isUploadOf(io, user, sha256)) return true
  for await (const [key] of CONTENT_GRANTS.entries(io.store, [sha256, user])) {
    const [id = '', retention] = key.split('/')
    if (isRetained(io, id, retention as Retention)) return true
  }
  for (const { record } of io.state.jobs.values()) if (record.user === user && isInRecord(record, sha256)) return true
  return false
}

function isInRecord(record: JobRecord, sha256: string): boolean {
  const { spec, receipt } = record
  return (
    receipt?.sha256 === sha256 ||
    (!jobFinal(record) && includesHash(spec.source, sha256)) ||
    blocksOf(spec).some(({ files }) => includesHash(files, sha256)) ||
    (spec.earlier ?? []).some(({ app }) => includesHash(app.files, sha256))
  )
}

const MAX_LINEAR_SCAN = 16
const HASHES = new WeakMap<readonly Hashed[], ReadonlySet<string>>()

/** Membership test with a cached index. The list must be immutable. */
export function includesHash(files: readonly Hashed[], sha256: string): boolean {
  if (files.length <= MAX_LINEAR_SCAN) return files.some(file => file.sha256 === sha256)
  const hashes = HASHES.getOrInsertComputed(files, () => new Set(files.map(file => file.sha256)))
  return hashes.has(sha256)
}

/** Records an upload, which is deleted unless a job or block of the user references it in time. Lock it first. */
export async function recordUpload(io: CoordinatorIo, user: string, sha256: string): Promise<void> {
  const notes = [LOOSE.put(sha256, io.clock.now()), UPLOADS.put([sha256, user, 'sent'], io.clock.now())]
  await io.reserve.record(RECORD_BYTES, async () => await io.store.batch(notes))
}

/**
 * Marks uploads as consumed by their job.
 * @param until later uploads belong to another job
 */
export async function markUploadsUsed(
  { store }: CoordinatorIo,
  user: string,
  files: readonly Hashed[],
  until: number
): Promise<void> {
  for (const hashes of batchesOf(files)) {
    const times = await Promise.all(hashes.map(async sha256 => await UPLOADS.get(store, [sha256, user, 'sent'])))
    // an older job that ends later must not revive an upload that another job consumed
    const used = hashes.filter((_, i) => (times[i] ?? Infinity) <= until)
    if (used.length > 0) await store.batch(used.map(sha256 => UPLOADS.put([sha256, user, 'used'], until)))
  }
}

async function isUploadOf({ store, clock }: CoordinatorIo, user: string, sha256: string): Promise<boolean> {
  const sentAt = await UPLOADS.get(store, [sha256, user, 'sent'])
  if (sentAt === undefined) return false
  const ageMs = Math.abs(clock.now() - sentAt)
  if (ageMs < LOCK_MS) return true
  return ageMs <= LOOSE_TTL_MS && sentAt > ((await UPLOADS.get(store, [sha256, user, 'used'])) ?? 0)
}

/** Whether any user uploaded this blob for a future job or block. */
export async function isAwaitedUpload(io: CoordinatorIo, sha256: string): Promise<boolean> {
  for await (const [key] of UPLOADS.entries(io.store, sha256)) {
    const [user = '', what] = key.split('/')
    if (what === 'sent' && (await isUploadOf(io, user, sha256))) return true
  }
  return false
}

/** Whether loose content of this time has had its day. The time 0 marks content that is due at once. */
export function isOverdue(clock: Clock, seenAt: number): boolean {
  return seenAt === 0 || Math.min(Math.abs(clock.now() - seenAt), calendarOf(clock).ageOf(seenAt)) > LOOSE_TTL_MS
}

export async function expireOldUploads({ store, clock, locks }: CoordinatorIo, signal: AbortSignal): Promise<void> {
  const old: string[] = []
  const flush = async (): Promise<void> => {
    signal.throwIfAborted()
    // a locked blob may have been uploaded again since the read
    const keys = old.splice(0).filter(key => !locks.isLocked(key.slice(0, key.indexOf('/'))))
    if (keys.length > 0) await store.batch(keys.map(key => UPLOADS.delete(key)))
  }
  for await (const [key, at] of UPLOADS.entries(store))
    if (isOverdue(clock, at) && old.push(key) >= HASHES_PER_WRITE) await flush()
  await flush()
}

/**
 * Grants a job's user access to blobs that it produced, since job file lists are too long to search per request. Await
 * it before disclosing the hashes. Idempotent.
 * @throws NS_E_DISK, as a user could fill the disk and then request millions of grants
 */
export async function grantContentAccess(
  io: CoordinatorIo,
  { id, user }: Pick<JobRecord, 'id' | 'user'>,
  retention: Retention,
  files: readonly Hashed[]
): Promise<void> {
  if (io.hasAllContent(user)) return
  for (const hashes of batchesOf(files)) {
    const list = [id, retention, createHash('sha256').update(hashes.join()).digest('hex')]
    if ((await CONTENT_GRANT_LISTS.get(io.store, list)) !== undefined) continue
    if (!isRetained(io, id, retention)) return
    await io.reserve.admit(hashes.length * RECORD_BYTES)
    const entries = hashes.map(sha256 => CONTENT_GRANTS.put([sha256, user, id, retention], true))
    await io.store.batch([CONTENT_GRANT_LISTS.put(list, { user, hashes }), ...entries])
    // the job's cleanup may have run in the meantime
    if (!isRetained(io, id, retention)) await io.store.batch(listDeletes(list, { user, hashes }))
  }
}

/** @param retention default: all */
export async function revokeContentAccess(
  io: CoordinatorIo,
  id: string,
  signal: AbortSignal,
  retention?: Retention
): Promise<void> {
  const under = retention === undefined ? [id] : [id, retention]
  const writes: Write[] = []
  for await (const [rest, shown] of CONTENT_GRANT_LISTS.entries(io.store, under)) {
    signal.throwIfAborted()
    writes.push(...listDeletes([...under, ...rest.split('/')], shown))
    if (writes.length >= HASHES_PER_WRITE) await io.store.batch(writes.splice(0))
  }
  if (writes.length > 0) await io.store.batch(writes)
}

function listDeletes(list: readonly string[], { user, hashes }: { user: string; hashes: readonly string[] }): Write[] {
  return [
    CONTENT_GRANT_LISTS.delete(list),
    ...hashes.map(sha256 => CONTENT_GRANTS.delete([sha256, user, ...list.slice(0, 2)]))
  ]
}

function isRetained({ state }: CoordinatorIo, id: string, retention: Retention): boolean {
  const record = state.jobs.get(id)?.record
  return (
    record !== undefined && (retention === 'kept' || (retention === 'result' ? hasResults(record) : !jobFinal(record)))
  )
}

function* batchesOf(files: readonly Hashed[]): Generator<readonly string[]> {
  for (let at = 0; at < files.length; at += HASHES_PER_WRITE)
    yield files.slice(at, at + HASHES_PER_WRITE).map(({ sha256 }) => sha256)
}
