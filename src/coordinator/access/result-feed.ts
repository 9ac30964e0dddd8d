import { NightshiftError } from '../../model/errors.ts'
import type { ResultEvent, ResultPage } from '../../model/open-job.ts'
import { isBuiltin } from '../../model/job.ts'
import { jobEnded } from '../../model/states.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { grantContentAccess } from '../io/content/user-content.ts'
import type { JobRecord } from '../job-state.ts'
import { hasResults } from '../kept-results.ts'
import { requireCursor } from '../open-jobs.ts'
import { specOfApp } from '../scheduling/task.ts'
import { FEED, type FeedEntry, RESULTS } from '../tables.ts'
import { JobChangeSignal } from './job-change-signal.ts'

/** A page ends at this many events and files. */
const PAGE_ITEMS = 2000

/**
 * Reads a job's feed, and waits while it has nothing new.
 * @param after default: the oldest event
 * @param waiting ends the wait
 */
export async function readResultPage(
  io: CoordinatorIo,
  record: JobRecord,
  after: number | undefined,
  waiting: AbortSignal
): Promise<ResultPage> {
  const changes = new JobChangeSignal(io, record.id, waiting)
  try {
    for (let cursor = after ?? record.open?.firstEvent ?? 0; ; await changes.next()) {
      const page = await readPage(io, record, cursor)
      if (page.events.length > 0 || page.isLast || waiting.aborted) return page
      cursor = page.cursor
    }
  } finally {
    changes.stop()
  }
}

async function readPage(io: CoordinatorIo, record: JobRecord, after: number): Promise<ResultPage> {
  requireCursor(record, after)
  const { events: end = 0, state } = record
  await io.flushed()
  const events: ResultEvent[] = []
  let [cursor, items] = [end, 0]
  for await (const [position, entry] of FEED.from(io.store, record.id, after)) {
    if (position >= end || items >= PAGE_ITEMS) {
      cursor = Math.min(position, end)
      break
    }
    const files = entry.kind === 'accepted' ? await RESULTS.get(io.store, [record.id, entry.chunk]) : []
    if (files !== undefined) events.push({ ...eventOf(record, entry), cursor: position + 1, files })
    items += 1 + (files?.length ?? 0)
  }
  // after the read, which must not have passed over what was deleted meanwhile
  requireEvents(record, after)
  const files = events.flatMap(event => event.files)
  await grantContentAccess(io, record, 'result', files)
  return { events, cursor, isLast: jobEnded(state) && cursor === end }
}

function requireEvents(record: JobRecord, after: number): void {
  const { id, events, open } = record
  if (events === undefined || (!hasResults(record) && after < events))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} no longer has the results of its single chunks`, {
      remedy: `its output is still here: nightshift job get ${id}`
    })
  if (open !== undefined && after < open.firstEvent)
    throw new NightshiftError('NS_E_JOB_STATE', `the first ${open.firstEvent} events of job ${id} were released`, {
      remedy: `read from the cursor ${open.firstEvent} or a later one`
    })
}

function eventOf({ spec }: JobRecord, entry: FeedEntry): Omit<ResultEvent, 'cursor' | 'files'> {
  const { kind, chunk, workers, error } = entry
  const { manifest, hash } = specOfApp(spec, entry.app ?? 0).app
  const key = entry.key ?? (isBuiltin(spec.partitioner, 'passthrough') ? spec.source[chunk]?.path : undefined)
  const app = `${manifest.name}@${manifest.version}`
  return { kind, chunk, key, app, appHash: hash, workers, checked: entry.checked === true, error }
}
