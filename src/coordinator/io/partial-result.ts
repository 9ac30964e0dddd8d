import { listGuard } from '../../data/blocks/task-files.ts'
import { type JobOutputFile, permissionsRequestedBy, type ResultSet } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { coverageOf, type PartialResult } from '../../model/partial-result.ts'
import type { Job } from '../job-state.ts'
import { hasResults } from '../kept-results.ts'
import { hasReleasedResults } from '../open-jobs.ts'
import { CHUNKS, PARTIAL_OUTPUTS } from '../tables.ts'
import { assembleResults, resultSet } from './assemble.ts'
import { deleteRecords } from './content/job-content.ts'
import { FILES_PER_RECORD, readOutputs } from './content/output-list.ts'
import { grantContentAccess } from './content/user-content.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { acquireUserPermit } from './user-permits.ts'

type Files = Pick<PartialResult, 'files' | 'isAssembled' | 'warnings'>

/** The accepted results of a job in any state, assembled if its assembler can do without the others. */
export async function partialResult(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<PartialResult> {
  const { record } = job
  const release = await acquireUserPermit(io, `partial ${record.user}`, 1, signal)
  try {
    await io.flushed()
    if (record.state === 'COMPLETED' && !hasReleasedResults(record)) return await completedResult(io, job)
    const all = resultSet(io, job)
    const done = new Set<number>()
    if (hasResults(record)) for await (const { chunk } of all.chunks()) done.add(chunk)
    const results = restrictedTo(all, done)
    const found = done.size === 0 ? await byChunk(results, []) : await assembled(io, job, results, signal)
    await grantContentAccess(io, record, 'result', found.files)
    return { ...found, ...coverageOf(done, record.chunkCount) }
  } finally {
    release()
  }
}

async function completedResult(io: CoordinatorIo, { record }: Job): Promise<PartialResult> {
  const done = new Set<number>()
  for await (const { index, state } of CHUNKS.values(io.store, record.id)) if (state === 'DECIDED') done.add(index)
  const files = await readOutputs(io.store, record)
  await grantContentAccess(io, record, 'kept', files)
  return { files, isAssembled: true, warnings: record.assemblerWarnings ?? [], ...coverageOf(done, record.chunkCount) }
}

/** The job goes on meanwhile, but every pass of the assembler must see the chunks that the response lists. */
function restrictedTo(all: ResultSet, done: ReadonlySet<number>): ResultSet {
  return {
    ...all,
    async *chunks() {
      let count = 0
      for await (const result of all.chunks()) {
        if (!done.has(result.chunk)) continue
        count++
        yield result
      }
      if (count < done.size)
        throw new NightshiftError('NS_E_JOB_STATE', 'a result was withdrawn meanwhile', { remedy: 'try again' })
    }
  }
}

async function assembled(io: CoordinatorIo, job: Job, results: ResultSet, signal: AbortSignal): Promise<Files> {
  const { assembler } = job.record.spec
  if (hasReleasedResults(job.record))
    return await byChunk(results, ['the assembler was not run, because consumed results were released'])
  if ('block' in assembler && permissionsRequestedBy(assembler.block).length > 0)
    return await byChunk(results, ['the assembler was not run, because it could publish the incomplete result'])
  let files: readonly JobOutputFile[] = []
  try {
    const { warnings } = await assembleResults(io, job, results, signal, async made => {
      files = made
      await keep(io, job, made, signal)
    })
    return { files, isAssembled: true, warnings }
  } catch (error) {
    if (signal.aborted || !(error instanceof NightshiftError)) throw error
    return await byChunk(results, [`the results could not be assembled: ${error.message}`])
  }
}

/** The files stay until the next request for them, or until the job has completed or is removed. */
async function keep(io: CoordinatorIo, job: Job, files: readonly JobOutputFile[], signal: AbortSignal): Promise<void> {
  const { id } = job.record
  // the job may complete during the download
  for (const { sha256 } of files) await io.locks.lock(sha256)
  await deleteRecords(io, PARTIAL_OUTPUTS, id, signal)
  for (let at = 0; at < files.length && io.state.jobs.has(id); at += FILES_PER_RECORD) {
    const page = files.slice(at, at + FILES_PER_RECORD).map(({ path, size, sha256 }) => ({ path, size, sha256 }))
    const write = PARTIAL_OUTPUTS.put([id, at], page)
    await io.reserve.record(write.value?.length ?? 0, async () => await io.store.batch([write]))
  }
}

async function byChunk(results: ResultSet, warnings: readonly string[]): Promise<Files> {
  const files: JobOutputFile[] = []
  const account = listGuard()
  for await (const result of results.chunks())
    for (const file of result.files) {
      account(file.path)
      files.push({ ...file, path: `${result.chunk}/${file.path}` })
    }
  return { files, isAssembled: false, warnings }
}
