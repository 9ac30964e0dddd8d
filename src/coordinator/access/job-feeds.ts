import type { ChunkResult } from '../../model/block.ts'
import { asNightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { inputPathOf } from '../../model/result-names.ts'
import { jobEnded, jobFinal } from '../../model/states.ts'
import { rest } from '../../util/time-slicing.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import type { LogLine } from '../io/job-logs.ts'
import type { Job } from '../job-state.ts'
import { hasResults } from '../kept-results.ts'
import { JobChangeSignal } from './job-change-signal.ts'
import { readResultPage } from './result-feed.ts'

// Live feeds of running jobs. `JobAccess` documents the contract of each.

/** Minimum interval between updates of a feed. */
const THROTTLE_MS = 100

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
  const { record } = job
  let cursor = record.open?.firstEvent ?? 0
  for (let isLast = jobFinal(record); !isLast && !signal.aborted; await rest(THROTTLE_MS)) {
    const page = await readResultPage(io, record, cursor, signal).catch(async (error: unknown) => {
      if (!hasResults(record)) return { events: [], cursor, isLast: true }
      if (signal.aborted || asNightshiftError(error).code !== 'NS_E_DISK') throw error
      // the job also pauses until disk space is available
      await io.reserve.waitForSpace(signal)
      return { events: [], cursor, isLast: false }
    })
    for (const { kind, chunk: index, key, files } of page.events) {
      const input = job.chunks[index]?.input
      const inputPath = key ?? (input && inputPathOf(record.spec, { index, input }))
      if (kind === 'accepted') yield { chunk: index, inputPath, files }
    }
    ;({ cursor, isLast } = page)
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
