import type { JobFiles } from '../../coordinator/access/job-files.ts'
import { predecessorFailed, predecessorPending, type Readiness } from '../../model/pipeline.ts'
import type { JobSource } from '../../service/job-source.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import type { CommandService } from './command-service.ts'
import type { CommandHistory } from './history.ts'
import type { ResultFileRef } from '../../model/files.ts'
import { coverageOf } from '../../model/partial-result.ts'

const MAX_CACHED_JOBS = 10_000

/** Presents command jobs to the service layer in the same way as partitioned jobs. */
export function commandJobSource(commands: CommandService): JobSource {
  const { history } = commands
  const committed = new BoundedMap<string, true>(MAX_CACHED_JOBS)
  return {
    ids: () => history.ids(),
    has: id => history.has(id),
    get: id => history.get(id),
    summary: id => history.get(id),
    entered: id => ({ RUNNING: history.record(id).createdAt }),
    running: id => history.running(id),
    readinessAfter: async id => await readinessAfter(history, committed, id),
    explain: history.explain.bind(history),
    chunk: history.chunk.bind(history),
    attempts: history.attempts.bind(history),
    profile: history.profile.bind(history),
    changes: history.changes.bind(history),
    log: history.log.bind(history),
    files: committedFiles(history),
    remove: history.remove.bind(history),
    setPaused: history.setPaused.bind(history),
    abort: async id => {
      commands.abort(id)
      history.abortInterrupted(id)
    }
  }
}

function committedFiles(history: CommandHistory): JobFiles {
  const { results } = history
  return {
    list: async id => {
      const files = await results.outputs(id)
      return async () => files
    },
    archive: async id => {
      const entries = await results.archiveEntries(id)
      return async () => entries
    },
    follow: async id => {
      await results.requireLog(id)
      return signal => results.follow(id, signal)
    },
    partial: async id => {
      const log = await results.requireLog(id)
      const done = [...log.commands].flatMap(([seq, { outcome }]) => (outcome?.hasFailed === false ? seq : []))
      const files: ResultFileRef[] = []
      for (const seq of done.sort((a, b) => a - b)) for (const file of await results.filesOf(log, seq)) files.push(file)
      const total = Math.max(history.record(id).total, done.at(-1) ?? 0)
      return { files, isAssembled: false, warnings: [], ...coverageOf(new Set(done), total, 1) }
    },
    open: results.byName.bind(results),
    receipt: async id => {
      const text = await history.receipt(id)
      return { read: () => text }
    }
  }
}

/**
 * The commands of a completed job have succeeded, but its client may yet fail to write their files.
 * @param known jobs that are known to be committed, by id and end time: a commit log may have millions of lines
 */
async function readinessAfter(history: CommandHistory, known: Map<string, true>, id: string): Promise<Readiness> {
  const { state, commitsFiles, endedAt, total } = history.record(id)
  if (state === 'CANCELLED') return { waiting: predecessorFailed(id, 'was aborted') }
  const key = `${id} ${endedAt}`
  if (commitsFiles !== true || known.has(key)) return {}
  const committed = await history.results.committedCount(id)
  if (committed === undefined) return { waiting: predecessorPending(id) }
  if (committed < total) return { waiting: predecessorFailed(id, 'could not write all of its files') }
  known.set(key, true)
  return {}
}
