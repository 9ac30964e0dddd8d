import type { ChunkResult } from '../../model/block.ts'
import { asNightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { jobEnded } from '../../model/states.ts'
import { rest } from '../../util/breaks.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import type { LogLine } from '../io/job-logs.ts'
import { noteShown } from '../io/content/user-content.ts'
import type { Job } from '../job-state.ts'
import { RESULTS } from '../tables.ts'

// Live feeds of running jobs. `JobAccess` documents the contract of each.

/** Minimum interval between updates of a feed. */
const CHANGES_MS = 100
/** Access grants for result files are written in batches of this size. */
const FILES_AT_ONCE = 256

interface Followed {
  readonly record: Pick<Job['record'], 'id' | 'state'>
}

export async function* viewsOfJob(
  io: CoordinatorIo,
  job: Followed,
  view: () => JobView,
  signal: AbortSignal
): AsyncGenerator<JobView> {
  const news = new JobNews(io, job.record.id, signal)
  try {
    while (!signal.aborted) {
      yield view()
      if (jobEnded(job.record.state)) return
      await news.next()
      await rest(CHANGES_MS)
    }
  } finally {
    news.stop()
  }
}

export async function* idsOfChangedJobs(io: CoordinatorIo, signal: AbortSignal): AsyncGenerator<string> {
  const changed = new Set<string>()
  let wake: () => void = () => undefined
  const stop = io.changes.addForAll(id => {
    changed.add(id)
    wake()
  })
  signal.addEventListener('abort', () => wake())
  try {
    while (!signal.aborted) {
      if (changed.size === 0)
        await new Promise<void>(resolve => {
          wake = resolve
        })
      const ids = [...changed]
      changed.clear()
      yield* ids
      await rest(CHANGES_MS)
    }
  } finally {
    stop()
  }
}

export async function* acceptedResults(io: CoordinatorIo, job: Job, signal: AbortSignal): AsyncGenerator<ChunkResult> {
  const { id } = job.record
  const news = new JobNews(io, id, signal)
  /** each chunk's epoch when its result was last emitted */
  const seen = new Map<number, number>()
  const shown = async (results: readonly ChunkResult[]): Promise<readonly ChunkResult[]> => {
    try {
      await Promise.all(results.map(async ({ files }) => await noteShown(io, job.record, 'piece', files)))
      return results
    } catch (error) {
      if (signal.aborted || asNightshiftError(error).code !== 'NS_E_DISK') throw error
      // the job also pauses until disk space is available
      await io.reserve.room(signal)
      return await shown(results)
    }
  }
  try {
    while (!signal.aborted) {
      const isLast = jobEnded(job.record.state)
      const fresh = job.chunks.filter(
        ({ index, state, epoch }) => seen.get(index) !== epoch && (state === 'VERIFIED' || state === 'DECIDED')
      )
      if (fresh.length > 0) await io.flushed()
      let read: ChunkResult[] = []
      let listed = 0
      for (const { index, epoch } of fresh) {
        const files = await RESULTS.get(io.store, [id, index])
        if (files === undefined) continue
        seen.set(index, epoch)
        read.push({ chunk: index, files })
        listed += files.length + 1
        if (listed < FILES_AT_ONCE) continue
        yield* await shown(read)
        read = []
        listed = 0
      }
      yield* await shown(read)
      if (isLast) return
      await news.next()
      await rest(CHANGES_MS)
    }
  } finally {
    news.stop()
  }
}

export async function* linesOfJob(
  io: CoordinatorIo,
  job: Followed,
  isWanted: (line: LogLine) => boolean,
  follow: boolean,
  signal: AbortSignal
): AsyncGenerator<LogLine> {
  const { logs } = io
  const news = new JobNews(io, job.record.id, signal)
  const stopLines = logs.fresh.add(job.record.id, () => news.tell())
  try {
    for (let position = 0; ;) {
      const isLast = !follow || signal.aborted || jobEnded(job.record.state)
      for await (const { line, end } of logs.read(job.record.id, position)) {
        // the filter may yield nothing for seconds, which would delay noticing a disconnected reader
        if (signal.aborted) return
        position = end
        if (isWanted(line)) yield line
      }
      if (isLast) return
      await news.next()
      await rest(CHANGES_MS)
    }
  } finally {
    stopLines()
    news.stop()
  }
}

/** Change notifications of a job for one reader. A change that arrives while the reader is busy is latched. */
export class JobNews {
  readonly stop: () => void
  #isNew = false
  #wake: (() => void) | undefined

  /** @param signal counts as a change when it aborts */
  constructor(io: CoordinatorIo, jobId: string, signal: AbortSignal) {
    const tell = (): void => this.tell()
    const stop = io.changes.add(jobId, tell)
    signal.addEventListener('abort', tell, { once: true })
    this.stop = () => {
      stop()
      signal.removeEventListener('abort', tell)
    }
  }

  tell(): void {
    this.#isNew = true
    this.#wake?.()
  }

  async next(): Promise<void> {
    if (!this.#isNew)
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    this.#isNew = false
    this.#wake = undefined
  }
}
