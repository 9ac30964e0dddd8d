import { createHash } from 'node:crypto'
import { NightshiftError } from '../../model/errors.ts'
import { isBuiltin } from '../../model/job.ts'
import type { AddedChunk, NewChunk } from '../../model/open-job.ts'
import type { ChunkRef } from '../../model/pending-hash.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { requireJobQuota } from '../io/memory-quota.ts'
import { type AuthorizationCheck, inputNotUploaded } from '../io/submit.ts'
import type { Job } from '../job-state.ts'
import { keyDigestOf, openStateOf, requireSpaceFor } from '../open-jobs.ts'
import { CHUNK_KEYS } from '../tables.ts'

/** Database size of a new chunk with its key. */
const CHUNK_BYTES = 1024

interface KnownChunk {
  readonly index: number
  readonly digest: string
}

/** Adds all of these chunks that the job lacks, or none. Calls for one job must not overlap. */
export async function addNewChunks(
  io: CoordinatorIo,
  job: Job,
  chunks: readonly NewChunk[],
  requireRight: AuthorizationCheck
): Promise<readonly AddedChunk[]> {
  const { record } = job
  const { released } = openStateOf(record)
  await io.flushed()
  const fresh = new Map<string, KnownChunk & { readonly chunk: NewChunk; readonly sha256: string }>()
  const added: AddedChunk[] = []
  for (const chunk of chunks) {
    const { key } = chunk
    const sha256 = hashOf(chunk)
    const digest = keyDigestOf({ sha256 })
    const known = fresh.get(key) ?? (await findKey(io, job, key))
    if (known !== undefined && known.digest !== digest)
      throw new NightshiftError('NS_E_CHUNK_CONFLICT', `the key ${JSON.stringify(key)} already names other data`)
    const index = known?.index ?? record.chunkCount + fresh.size
    added.push({ key, chunk: index, isNew: known === undefined })
    if (known === undefined) fresh.set(key, { index, digest, chunk, sha256 })
  }
  if (fresh.size === 0) return added
  requireSpaceFor(job, fresh.size)
  requireJobQuota(io.state, job, record.chunkCount - released + fresh.size)
  await io.locks.withStep(record.id, io.blobs, async content => {
    const storing = [...fresh.values()].map(async ({ chunk: { key, data, check }, sha256 }): Promise<ChunkRef> => {
      const size =
        data === undefined ? await content.size(sha256) : (await content.put(Buffer.from(data, 'base64'))).size
      if (size === undefined) throw inputNotUploaded(key)
      return { sha256, size, key, ...(check === true && { mustCheck: true }) }
    })
    const inputs = await Promise.all(storing)
    await io.blobs.sync()
    requireRight()
    await io.reserve.record(inputs.length * CHUNK_BYTES, async () => {
      await io.request({ kind: 'add', jobId: record.id, inputs })
    })
  })
  return added
}

function hashOf({ key, data, sha256 }: NewChunk): string {
  if (data === undefined && sha256 !== undefined) return sha256
  if (data !== undefined && sha256 === undefined) return createHash('sha256').update(data, 'base64').digest('hex')
  throw new NightshiftError('NS_E_USAGE', `the chunk ${JSON.stringify(key)} needs either data or sha256`, {
    remedy: 'send small data in base64, and upload large data to /v1/computing/content first'
  })
}

const sourceIndexes = new WeakMap<object, ReadonlyMap<string, number>>()

/** Where the job's first input has one chunk for each file, their paths are keys too. */
async function findKey(io: CoordinatorIo, job: Job, key: string): Promise<KnownChunk | undefined> {
  const { id, spec } = job.record
  const { source } = spec
  if (!sourceIndexes.has(source)) sourceIndexes.set(source, new Map(source.map(({ path }, index) => [path, index])))
  const index = isBuiltin(spec.partitioner, 'passthrough') ? sourceIndexes.get(source)?.get(key) : undefined
  const input = index === undefined ? undefined : (job.chunks[index]?.input ?? source[index])
  if (index !== undefined && input !== undefined) return { index, digest: keyDigestOf(input) }
  const stored = await CHUNK_KEYS.get(io.store, [id, key])
  return stored && { index: stored[0], digest: stored[1] }
}
