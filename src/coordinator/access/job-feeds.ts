import type { ChunkResult } from '../../model/block.ts'
import { asNightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { inputPathOf } from '../../model/result-names.ts'
import { jobEnded } from '../../model/states.ts'
import { rest } from '../../util/time-slicing.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import type { LogLine } from '../io/job-logs.ts'
import { grantContentAccess } from '../io/content/user-content.ts'
import type { Job } from '../job-state.ts'
import { RESULTS } from '../tables.ts'

// Live feeds of running jobs. `JobAccess` documents the contract of each.

/** Minimum interval between updates of a feed. */
const THROTTLE_MS = 100
/** Access grants for result files are written in batches of this size. */
const GRANT_BATCH_FILES = 256

interface Followed {
  readonly record: Pick<Job['record'], 'id' | 'state'>
}

export async function* viewsOfJob(
  io: CoordinatorIo,
  job: Followed,
  view: () => JobView,
  signal: AbortSignal
): AsyncGenerator<JobView> {
  const changeSignal = new JobChangeSignal(io, job.record.id, signal)
  try {
    while (!signal.aborted) {
      yield view()
      if (jobEnded(job.record.state)) return
      await changeSignal.next()
      await rest(THROTTLE_MS)
    }
  } finally {
    changeSignal.stop()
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
      await rest(THROTTLE_MS)
    }
  } finally {
    stop()
  }
}

export async function* acceptedResults(io: CoordinatorIo, job: Job, signal: AbortSignal): AsyncGenerator<ChunkResult> {
  const { id } = job.record
  const changeSignal = new JobChangeSignal(io, id, signal)
  /** each chunk's epoch when its result was last emitted */
  const seen = new Map<number, number>()
  const grantAccess = async (results: readonly ChunkResult[]): Promise<readonly ChunkResult[]> => {
    try {
      await Promise.all(results.map(async ({ files }) => await grantContentAccess(io, job.record, 'result', files)))
      return results
    } catch (error) {
      if (signal.aborted || asNightshiftError(error).code !== 'NS_E_DISK') throw error
      // the job also pauses until disk space is available
      await io.reserve.waitForSpace(signal)
      return await grantAccess(results)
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
      for (const { index, epoch, input } of fresh) {
        const files = await RESULTS.get(io.store, [id, index])
        if (files === undefined) continue
        seen.set(index, epoch)
        read.push({ chunk: index, inputPath: inputPathOf(job.record.spec, { index, input }), files })
        listed += files.length + 1
        if (listed < GRANT_BATCH_FILES) continue
        yield* await grantAccess(read)
        read = []
        listed = 0
      }
      yield* await grantAccess(read)
      if (isLast) return
      await changeSignal.next()
      await rest(THROTTLE_MS)
    }
  } finally {
    changeSignal.stop()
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
  const changeSignal = new JobChangeSignal(io, job.record.id, signal)
  const stopLines = logs.fresh.add(job.record.id, () => changeSignal.notify())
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
      await changeSignal.next()
      await rest(THROTTLE_MS)
    }
  } finally {
    stopLines()
    changeSignal.stop()
  }
}

/** Change notifications of a job for one reader. A change that arrives while the reader is busy is latched. */
export class JobChangeSignal {
  readonly stop: () => void
  #hasChanged = false
  #wake: (() => void) | undefined

  /** @param signal counts as a change when it aborts */
  constructor(io: CoordinatorIo, jobId: string, signal: AbortSignal) {
    const onChange = (): void => this.notify()
    const stop = io.changes.add(jobId, onChange)
    signal.addEventListener('abort', onChange, { once: true })
    this.stop = () => {
      stop()
      signal.removeEventListener('abort', onChange)
    }
  }

  notify(): void {
    this.#hasChanged = true
    this.#wake?.()
  }

  async next(): Promise<void> {
    if (!this.#hasChanged)
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    this.#hasChanged = false
    this.#wake = undefined
  }
}
