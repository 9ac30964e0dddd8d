import { isolatedScan } from '../../data/engines/process/engine-process.ts'
import { partitionerFor } from '../../data/engines/engines.ts'
import { MIN_SCANNED_CHUNK_BYTES } from '../../data/engines/process/scan.ts'
import type { SourceFile } from '../../model/block.ts'
import { totalSize } from '../../model/files.ts'
import type { ChunkRef } from '../../model/pending-hash.ts'
import { blobSource } from '../../data/sources/input-files.ts'
import type { JobRecord } from '../job-state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { processLimits } from './run-engine.ts'

/** Partitioners whose chunks can be byte ranges of their input. */
const SCANNING: readonly string[] = ['rows', 'lines', 'bytes']
/** A smaller input is copied in the time that a scan takes to start. */
const MIN_SCANNED_BYTES = 16 * 1024 ** 2

/** Finds the chunk boundaries of a large input. Undefined where it has to be streamed through its partitioner. */
export async function scanInput(
  io: CoordinatorIo,
  { user, spec }: Pick<JobRecord, 'user' | 'spec'>,
  options: Parameters<typeof isolatedScan>[4]
): Promise<readonly ChunkRef[] | undefined> {
  const { partitioner, source, params } = spec
  // results are matched by the hashes of the chunks, which a scan does not compute
  if (spec.reuse !== undefined) return undefined
  if ('block' in partitioner || !SCANNING.includes(partitioner.builtin)) return undefined
  const bytes = totalSize(source)
  if (bytes < Math.max(MIN_SCANNED_BYTES, source.length * MIN_SCANNED_CHUNK_BYTES)) return undefined
  const engine = await partitionerFor(partitioner.builtin, blobSource(io.blobs, source))
  if (engine === undefined || 'program' in engine) return undefined
  const locate = async (): Promise<(string | undefined)[]> => {
    const paths = []
    for (const { sha256 } of source) paths.push(await io.blobs.pathOf(sha256))
    return paths
  }
  const paths = await locate()
  const files = blobSource(io.blobs, source).map((file, i): SourceFile => {
    const hostPath = paths[i]
    return hostPath === undefined ? file : { ...file, hostPath }
  })
  try {
    return await isolatedScan(engine.name, processLimits(io, user), files, params.partitioner, options)
  } finally {
    // throws for a file that changed meanwhile, which is then the cause of any parse error too
    await locate()
  }
}
