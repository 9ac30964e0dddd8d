import { createHash } from 'node:crypto'
import type { BlobRef, Write } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import type { JobRecord } from '../../job-state.ts'
import { LOOSE, SHOWN, SHOWN_LISTS, UPLOADS } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { blocksOf } from '../job-images.ts'
import { LOCK_MS } from './job-locks.ts'

// Per-user access to blobs: a user has what they uploaded and what their jobs reference. Access and retention are
// independent of other users, or deduplication would be a side channel that reveals what others store.

/** Lifetime of an unreferenced upload. The rest of a job's input may take hours to arrive. */
export const LOOSE_MS = 24 * 3600_000
const HASHES_AT_ONCE = 1000
/** Disk usage of one hash's records, including the database log and mirror. */
const NOTE_BYTES = 1024

/** A `piece` is retained until its job completes or is aborted, `kept` content until the job is removed. */
type Stay = 'piece' | 'kept'
type Named = Pick<BlobRef, 'sha256'>

/** Whether the user uploaded this blob or has a job that references it. Does not imply that it exists. */
export async function isContentOf(io: CoordinatorIo, user: string, sha256: string): Promise<boolean> {
  if (await isUploadOf(io, user, sha256)) return true
  for await (const [key] of SHOWN.entries(io.store, [sha256, user])) {
    const [id = '', stay] = key.split('/')
    if (stillHas(io, id, stay as Stay)) return true
  }
  for (const { record } of io.state.jobs.values()) if (record.user === user && isInRecord(record, sha256)) return true
  return false
}

function isInRecord({ spec, state, receipt }: JobRecord, sha256: string): boolean {
  return (
    receipt?.sha256 === sha256 ||
    (!jobFinal(state) && isAmong(spec.source, sha256)) ||
    blocksOf(spec).some(({ files }) => isAmong(files, sha256)) ||
    (spec.earlier ?? []).some(({ app }) => isAmong(app.files, sha256))
  )
}

const FEW_FILES = 16
const HASHES = new WeakMap<readonly Named[], ReadonlySet<string>>()

/** Membership test with a cached index. The list must be immutable. */
export function isAmong(files: readonly Named[], sha256: string): boolean {
  if (files.length <= FEW_FILES) return files.some(file => file.sha256 === sha256)
  const hashes = HASHES.get(files) ?? new Set(files.map(file => file.sha256))
  HASHES.set(files, hashes)
  return hashes.has(sha256)
}

/** Records an upload, which is deleted unless a job or block of the user references it in time. Lock it first. */
export async function noteUpload(io: CoordinatorIo, user: string, sha256: string): Promise<void> {
  const notes = [LOOSE.put(sha256, io.clock.now()), UPLOADS.put([sha256, user, 'sent'], io.clock.now())]
  await io.reserve.record(NOTE_BYTES, async () => await io.store.batch(notes))
}

/**
 * Marks uploads as consumed by their job.
 * @param until later uploads belong to another job
 */
export async function noteUploadsUsed(
  { store }: CoordinatorIo,
  user: string,
  files: readonly Named[],
  until: number
): Promise<void> {
  for (const hashes of portionsOf(files)) {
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
  return ageMs <= LOOSE_MS && sentAt > ((await UPLOADS.get(store, [sha256, user, 'used'])) ?? 0)
}

/** Whether any user uploaded this blob for a future job or block. */
export async function isAwaitedUpload(io: CoordinatorIo, sha256: string): Promise<boolean> {
  for await (const [key] of UPLOADS.entries(io.store, sha256)) {
    const [user = '', what] = key.split('/')
    if (what === 'sent' && (await isUploadOf(io, user, sha256))) return true
  }
  return false
}

export async function forgetOldUploads({ store, clock, locks }: CoordinatorIo, signal: AbortSignal): Promise<void> {
  const old: string[] = []
  const flush = async (): Promise<void> => {
    signal.throwIfAborted()
    // a locked blob may have been uploaded again since the read
    const keys = old.splice(0).filter(key => !locks.isLocked(key.slice(0, key.indexOf('/'))))
    if (keys.length > 0) await store.batch(keys.map(key => UPLOADS.delete(key)))
  }
  for await (const [key, at] of UPLOADS.entries(store))
    if (Math.abs(clock.now() - at) > LOOSE_MS && old.push(key) >= HASHES_AT_ONCE) await flush()
  await flush()
}

/**
 * Grants a job's user access to blobs that it produced, since job file lists are too long to search per request. Await
 * it before disclosing the hashes. Idempotent.
 * @throws NS_E_DISK, as a user could fill the disk and then request millions of grants
 */
export async function noteShown(
  io: CoordinatorIo,
  { id, user }: Pick<JobRecord, 'id' | 'user'>,
  stay: Stay,
  files: readonly Named[]
): Promise<void> {
  if (io.hasAllContent(user)) return
  for (const hashes of portionsOf(files)) {
    const list = [id, stay, createHash('sha256').update(hashes.join()).digest('hex')]
    if ((await SHOWN_LISTS.get(io.store, list)) !== undefined) continue
    if (!stillHas(io, id, stay)) return
    await io.reserve.admit(hashes.length * NOTE_BYTES)
    const entries = hashes.map(sha256 => SHOWN.put([sha256, user, id, stay], true))
    await io.store.batch([SHOWN_LISTS.put(list, { user, hashes }), ...entries])
    // the job's cleanup may have run in the meantime
    if (!stillHas(io, id, stay)) await io.store.batch(withoutList(list, { user, hashes }))
  }
}

/** @param stay default: both */
export async function forgetShown(io: CoordinatorIo, id: string, signal: AbortSignal, stay?: Stay): Promise<void> {
  const under = stay === undefined ? [id] : [id, stay]
  let writes: Write[] = []
  for await (const [rest, shown] of SHOWN_LISTS.entries(io.store, under)) {
    signal.throwIfAborted()
    writes.push(...withoutList([...under, ...rest.split('/')], shown))
    if (writes.length < HASHES_AT_ONCE) continue
    await io.store.batch(writes)
    writes = []
  }
  if (writes.length > 0) await io.store.batch(writes)
}

function withoutList(list: readonly string[], { user, hashes }: { user: string; hashes: readonly string[] }): Write[] {
  return [SHOWN_LISTS.delete(list), ...hashes.map(sha256 => SHOWN.delete([sha256, user, ...list.slice(0, 2)]))]
}

function stillHas({ state }: CoordinatorIo, id: string, stay: Stay): boolean {
  const record = state.jobs.get(id)?.record
  return record !== undefined && (stay === 'kept' || !jobFinal(record.state))
}

function* portionsOf(files: readonly Named[]): Generator<readonly string[]> {
  for (let at = 0; at < files.length; at += HASHES_AT_ONCE)
    yield files.slice(at, at + HASHES_AT_ONCE).map(({ sha256 }) => sha256)
}
