import type { JobAccess } from '../coordinator/access/jobs.ts'
import type { JobRecord } from '../coordinator/job-state.ts'
import { asNightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import {
  type ChainLink,
  mainReason,
  predecessorFailed,
  predecessorGone,
  predecessorPending,
  type PredecessorReport,
  type Readiness
} from '../model/pipeline.ts'
import type { Logger } from '../util/logger.ts'
import type { JobList } from './job-list.ts'
import { resolvePredecessor } from './predecessors.ts'
import type { User } from './records.ts'
import { pick } from '../util/pick.ts'

const POLL_MS = 250

interface PipelineContext {
  readonly jobs: JobAccess
  readonly list: JobList
  readonly log: Logger
}

/**
 * Starts the jobs that wait for others, of either kind. It stores nothing: each pass compares the waiting jobs with
 * their predecessors and tells the core what has changed, so a restart needs no recovery. It polls because a `map` is
 * complete only once its client has committed the last file, of which there is no notification.
 */
export class Pipelines {
  readonly #context: PipelineContext
  readonly #timer = setInterval(() => this.#poll(), POLL_MS).unref()
  #pass: Promise<void> | undefined

  constructor(context: PipelineContext) {
    this.#context = context
  }

  async close(): Promise<void> {
    clearInterval(this.#timer)
    await this.#pass
  }

  /** Checks that a job of this user could follow these, and reports what it would wait for. */
  async report(user: User, names: readonly string[]): Promise<PredecessorReport> {
    const after = names.map(name => resolvePredecessor(this.#context.list, user, name))
    const found = await this.#readinessOfAll(after)
    const waiting = mainReason([...found.values()].map(it => it.waiting))
    const pending = [...found].filter(([, it]) => (it.waiting ?? it.error) !== undefined).map(([id]) => id)
    return { after, pending, ...(waiting === undefined ? {} : { waiting }) }
  }

  /** A job with its nearest direct and indirect predecessors and successors, oldest first. Empty if it has none. */
  chain(user: User, id: string): readonly ChainLink[] {
    const { list } = this.#context
    const afterOf = (of: string): readonly string[] => list.sourceOf(of).summary(of)?.after ?? []
    const successors = new Map<string, string[]>()
    for (const other of list.startedIds())
      for (const predecessor of afterOf(other)) {
        const known = successors.getOrInsert(predecessor, [])
        known.push(other)
      }
    const ids = new Set([...reachable(id, afterOf), ...reachable(id, of => successors.get(of) ?? [])])
    if (ids.size === 1) return []
    return [...ids]
      .flatMap(other => (list.isVisible(user, other) ? (list.get(user, other).job ?? []) : []))
      .sort((a, b) => a.createdAt - b.createdAt)
      .map(job => pick(job, ['id', 'name', 'state', 'reason', 'after', 'inputFrom']))
  }

  #poll(): void {
    this.#pass ??= this.#review()
      .catch((err: unknown) => {
        const isShuttingDown = asNightshiftError(err).code === 'NS_E_ABORTED'
        if (!isShuttingDown) this.#context.log.error({ err }, 'waiting jobs could not be reviewed')
      })
      .finally(() => (this.#pass = undefined))
  }

  async #review(): Promise<void> {
    const { jobs } = this.#context
    const records = jobs.waiting()
    const found = await this.#readinessOfAll(records.flatMap(({ spec }) => spec.after ?? []))
    const updates = records.flatMap(record => {
      const readiness = combined(record, found)
      const isKnown = readiness.waiting !== undefined && readiness.waiting.text === record.reason?.text
      return isKnown ? [] : [jobs.reportPredecessors(record.id, readiness)]
    })
    await Promise.all(updates)
  }

  async #readinessOfAll(ids: readonly string[]): Promise<ReadonlyMap<string, Readiness>> {
    const found = new Map<string, Readiness>()
    for (const id of new Set(ids)) found.set(id, await this.#readinessAfter(id))
    return found
  }

  /** Whether a job that follows only this one can start. */
  async #readinessAfter(id: string): Promise<Readiness> {
    const source = this.#context.list.sourceOf(id)
    const record = source.summary(id)
    if (record === undefined) return { error: predecessorGone(id, 'was removed') }
    switch (record.state) {
      case 'COMPLETED':
      case 'CANCELLED':
        return await source.readinessAfter(id)
      case 'FAILED':
        return { waiting: predecessorFailed(id, 'has failed') }
      default:
        // A failure further up is passed down the chain.
        return { waiting: record.reason?.code === 'PREDECESSOR_FAILED' ? record.reason : predecessorPending(id) }
    }
  }
}

function combined({ spec }: Readonly<JobRecord>, found: ReadonlyMap<string, Readiness>): Readiness {
  const all = (spec.after ?? []).map(id => found.get(id) ?? {})
  return all.find(({ error }) => error !== undefined) ?? { waiting: mainReason(all.map(({ waiting }) => waiting)) }
}

/** Searches breadth first, up to the limit. */
function reachable(start: string, next: (id: string) => readonly string[]): ReadonlySet<string> {
  const found = new Set([start])
  for (const id of found) for (const other of next(id)) if (found.size <= LIMITS.predecessors) found.add(other)
  return found
}
