import pLimit from 'p-limit'
import { AnswerRoom, LIST_BYTES } from '../../client/answer-room.ts'
import { type Following, followItems, followJob } from '../../client/follow.ts'
import type { JobClient } from '../../client/jobs-api.ts'
import type { ChunkResult } from '../../../model/block.ts'
import { type FileRef, resultHash } from '../../../model/files.ts'
import type { JobView } from '../../../model/job.ts'
import type { RecordedJob } from '../journal.ts'

/** Chunks whose results are handled at the same time. */
const CONCURRENT_CHUNKS = 4
/** What a result takes beside its text while it waits for its turn, roughly. */
const WAITING_BYTES = 512

/**
 * @param before the result that was handed over for this chunk last
 * @param isOfOutput the files are those in the chunk's directory of the job's output
 */
export type OnChunk = (result: ChunkResult, before: ChunkResult | undefined, isOfOutput: boolean) => Promise<void>

/** Names in an output are NFC, also those that a Mac hashed as NFD. */
export function hasHash({ files }: ChunkResult, hash: string | undefined): boolean {
  const apart = files.map(file => ({ ...file, path: file.path.normalize('NFD') }))
  return [files, apart].some(spelt => resultHash({ exitCode: 0, files: spelt }) === hash)
}

/**
 * Hands over the results of a job as they come, until it has ended.
 * @param onChunk called for every chunk with a result, and again when another result takes its place
 */
export async function followChunks(
  { job: id, chunks, byOthers }: RecordedJob,
  following: Following<JobClient>,
  onChunk: OnChunk,
  onChange: (job: JobView) => void
): Promise<JobView> {
  const handled = new Map<number, { readonly result: ChunkResult; readonly done: Promise<void> }>()
  const limit = pLimit(CONCURRENT_CHUNKS)
  const room = new AnswerRoom(LIST_BYTES)
  const valueOf = (result: ChunkResult): string => resultHash({ exitCode: 0, files: ownFiles(result) })
  const handle = (result: ChunkResult, isOfOutput = false): void => {
    // an untrusted worker can give a directory of the output any name
    if (!Number.isInteger(result.chunk) || chunks[result.chunk] === undefined) return
    const before = handled.get(result.chunk)
    if (before !== undefined && valueOf(before.result) === valueOf(result)) return
    if (byOthers === true && !isOfOutput) room.take(JSON.stringify(result), WAITING_BYTES)
    const done = limit(async () => {
      await before?.done
      await onChunk(result, before?.result, isOfOutput)
    })
    // its error is thrown below; until then it must not count as unhandled
    done.catch(() => undefined)
    handled.set(result.chunk, { result, done })
  }
  const results = (async () => {
    for await (const result of followItems<ChunkResult>(`/v1/computing/jobs/${id}/chunk-results`, following))
      handle(result)
  })()
  // the job may end, or the connection break for good, before the results are read
  results.catch(() => undefined)
  let job: JobView | undefined
  for await (job of followJob(id, following)) onChange(job)
  await results
  const client = await following.connect()
  // what was accepted last may be assembled already when it is asked for
  const last = resultsIn(await client.jobs.outputs(id))
  for (const result of last) handle(result, true)
  // a chunk may have lost its result and got no other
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
    const found = chunks.get(chunk) ?? []
    chunks.set(chunk, found)
    found.push(file)
  }
  return [...chunks].map(([chunk, own]) => ({ chunk, files: own }))
}

/** The files in the chunk's own directory: a worker may write into that of another. */
export function ownFiles({ chunk, files }: ChunkResult): readonly FileRef[] {
  return files.filter(({ path }) => path.startsWith(`${chunk}/`))
}
