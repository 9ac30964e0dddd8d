import type { FileRef } from '../../../model/files.ts'
import type { Write } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import type { AttemptId } from '../../../model/task.ts'
import { LONG_LISTS, REJECTED } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'

// The list of a result that came to nothing only says what is to be deleted. Strangers can make each one of tens of
// megabytes: kept whole until their job ends, they would fill the disk, and then no job gets to its end.

/** Files that are looked for at a time. */
const AT_ONCE = 64

/** For an attempt that has just ended: keeps of its list only what is to be deleted. */
export async function shortenList(io: CoordinatorIo, { jobId, chunk, epoch }: AttemptId): Promise<void> {
  const key = [jobId, chunk, epoch]
  const files = (await LONG_LISTS.get(io.store, key)) ?? (await REJECTED.get(io.store, key))
  if (files !== undefined) await keep(io, jobId, key, await toDelete(io, files, new Set()), LONG_LISTS.delete(key))
}

/** Takes from these lists of a job what is gone by now, and what another of them names. */
export async function shortenLists(io: CoordinatorIo, jobId: string, signal: AbortSignal): Promise<void> {
  const named = new Set<string>()
  for await (const [key, files] of REJECTED.entries(io.store, jobId)) {
    signal.throwIfAborted()
    const left = await toDelete(io, files, named)
    if (left.length < Math.max(1, files.length)) await keep(io, jobId, [jobId, key], left)
  }
}

/**
 * The files that are here, or may be on their way, without their paths.
 * @param named hashes to leave out; those of the files are added
 */
async function toDelete({ locks, blobs }: CoordinatorIo, files: readonly FileRef[], named: Set<string>) {
  const left: FileRef[] = []
  const look = async ({ sha256, size }: FileRef): Promise<void> => {
    // in this order: what is fetched is locked until it is here
    if (!(locks.isLocked(sha256) || (await blobs.has(sha256))) || named.has(sha256)) return
    named.add(sha256)
    left.push({ path: '', size, sha256 })
  }
  for (let at = 0; at < files.length; at += AT_ONCE) await Promise.all(files.slice(at, at + AT_ONCE).map(look))
  return left
}

async function keep(
  { state, store }: CoordinatorIo,
  jobId: string,
  key: readonly (string | number)[],
  files: readonly FileRef[],
  ...beside: readonly Write[]
): Promise<void> {
  const job = state.jobs.get(jobId)
  // its lists are being read and deleted, or have been
  if (job === undefined || jobFinal(job.record.state)) return
  await store.batch([files.length === 0 ? REJECTED.delete(key) : REJECTED.put(key, files), ...beside])
}
