import { createSemaphore } from '../../../util/limits/semaphore.ts'
import { ResponseBudget, LIST_BUDGET_BYTES } from '../../../sdk/client/response-budget.ts'
import { type ReconnectOptions, followItems, followJob } from '../../../sdk/client/follow.ts'
import type { JobClient } from '../../../sdk/client/jobs-api.ts'
import type { ChunkResult } from '../../../model/block.ts'
import { type FileRef, resultHash } from '../../../model/files.ts'
import type { JobView } from '../../../model/job-view.ts'
import type { RecordedJob } from '../journal.ts'

const CONCURRENT_CHUNKS = 4
/** Approximate memory overhead of a queued result. */
const QUEUED_RESULT_BYTES = 512

/**
 * @param before the previous result delivered for this chunk
 * @param isFromJobOutput the files come from the chunk's directory in the job's output
 */
export type OnChunk = (result: ChunkResult, before: ChunkResult | undefined, isFromJobOutput: boolean) => Promise<void>

/** Names in an output are NFC, also those that a Mac hashed as NFD. */
export function hasHash({ files }: ChunkResult, hash: string | undefined): boolean {
  const decomposed = files.map(file => ({ ...file, path: file.path.normalize('NFD') }))
  return [files, decomposed].some(variant => resultHash({ exitCode: 0, files: variant }) === hash)
}

/**
 * Delivers chunk results as they arrive, until the job ends.
 * @param onChunk called for each result, and again if another result replaces it
 */
export async function followChunks(
  { job: id, chunks, byOthers }: RecordedJob,
  following: ReconnectOptions<JobClient>,
  onChunk: OnChunk,
  onChange: (job: JobView) => void
): Promise<JobView> {
  const handled = new Map<number, { readonly result: ChunkResult; readonly done: Promise<void> }>()
  const limit = createSemaphore(CONCURRENT_CHUNKS)
  const budget = new ResponseBudget(LIST_BUDGET_BYTES)
  const valueOf = (result: ChunkResult): string => resultHash({ exitCode: 0, files: ownFiles(result) })
  const handle = (result: ChunkResult, isFromJobOutput = false): void => {
    // an untrusted worker can give a directory of the output any name
    if (!Number.isInteger(result.chunk) || chunks[result.chunk] === undefined) return
    const before = handled.get(result.chunk)
    if (before !== undefined && valueOf(before.result) === valueOf(result)) return
    if (byOthers === true && !isFromJobOutput) budget.take(JSON.stringify(result), QUEUED_RESULT_BYTES)
    const done = limit(async () => {
      await before?.done
      await onChunk(result, before?.result, isFromJobOutput)
    })
    // Awaited below; avoid an unhandled rejection until then.
    done.catch(() => undefined)
    handled.set(result.chunk, { result, done })
  }
  const results = (async () => {
    for await (const result of followItems<ChunkResult>(`/v1/computing/jobs/${id}/chunk-results`, following))
      handle(result)
  })()
  // The job may end, or the connection fail permanently, before this is awaited.
  results.catch(() => undefined)
  let job: JobView | undefined
  for await (job of followJob(id, following)) onChange(job)
  await results
  const client = await following.connect()
  // The last results may have been assembled before the stream delivered them.
  const last = resultsIn(await client.jobs.outputs(id))
  for (const result of last) handle(result, true)
  // A result may have been revoked without a replacement.
  const kept = new Set(last.map(({ chunk }) => chunk))
  for (const chunk of handled.keys()) if (!kept.has(chunk)) handle({ chunk, files: [] }, true)
  await Promise.all([...handled.values()].map(async ({ done }) => await done))
  return job ?? (await client.jobs.get(id))
}

/** The results of a complete job: its output has a directory for each chunk. */
function resultsIn(output: readonly FileRef[]): readonly ChunkResult[] {
  const chunks = new Map<number, FileRef[]>()
  for (const file of output) {
    const chunk = Number(file.path.slice(0, file.path.indexOf('/')))
    const found = chunks.getOrInsert(chunk, [])
    found.push(file)
  }
  return [...chunks].map(([chunk, own]) => ({ chunk, files: own }))
}

/** The files in the chunk's own directory: a worker may write into that of another. */
export function ownFiles({ chunk, files }: ChunkResult): readonly FileRef[] {
  return files.filter(({ path }) => path.startsWith(`${chunk}/`))
}
