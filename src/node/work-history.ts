import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { replaceFile } from '../fs/replace-file.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { tryParseJson } from '../util/json.ts'
import type { Logger } from '../util/logger.ts'
import type { TaskResult, WorkerEvent, WorkerState } from '../worker/state.ts'
import { descriptionLine } from '../model/invitation.ts'

const FILE = 'history.json'
const MAX_JOBS = 200
/** Bounds what a crash can lose. No money depends on this file. */
const WRITE_DELAY_MS = 30_000

const JobOfWorkSchema = Type.Object({
  coordinator: Type.String(),
  job: Type.String(),
  app: Type.String(),
  description: Type.Optional(Type.String()),
  isOfMember: Type.Optional(Type.Boolean()),
  /** tasks that ended here, and those of them that gave no result */
  tasks: Type.Number(),
  failed: Type.Number(),
  runMs: Type.Number(),
  /** when its latest task ended, milliseconds since the epoch */
  lastAt: Type.Number()
})
const HistorySchema = Type.Array(JobOfWorkSchema)

export type JobOfWork = Static<typeof JobOfWorkSchema>

/** The latest jobs that ran on this machine, for its owner. */
export class WorkHistory {
  readonly #file: string
  readonly #log: Logger
  readonly #jobs = new BoundedMap<string, JobOfWork>(MAX_JOBS)
  #timer: NodeJS.Timeout | undefined
  #writing = Promise.resolve()

  private constructor(file: string, log: Logger) {
    this.#file = file
    this.#log = log
  }

  /** An unreadable file starts an empty history. */
  static async open(dataDir: string, log: Logger): Promise<WorkHistory> {
    const history = new WorkHistory(join(dataDir, FILE), log)
    const saved = tryParseJson(await readFile(history.#file, 'utf8').catch(() => ''))
    if (Value.Check(HistorySchema, saved)) for (const job of saved) history.#jobs.set(keyOf(job), job)
    return history
  }

  /** Wraps `post`, so that a task is recorded before the core handles its end and may forget it. */
  observing(state: WorkerState, post: (event: WorkerEvent) => void): (event: WorkerEvent) => void {
    return event => {
      if (event.kind === 'task-done') this.#record(state, event.key, event.result)
      post(event)
    }
  }

  #record(state: WorkerState, taskKey: string, result: TaskResult): void {
    const task = state.attempts.get(taskKey) ?? state.cancelled.get(taskKey)
    if (task === undefined || (!result.ok && result.usage.wallMs === 0)) return
    const { coordinator, id } = task
    const key = keyOf({ coordinator, job: id.jobId })
    const announced = state.coordinators.get(coordinator)?.bids.get(id.jobId)?.announce
    const {
      app = announced?.appName ?? '',
      description = descriptionLine(announced?.appDescription),
      tasks = 0,
      failed = 0,
      runMs = 0
    } = this.#jobs.get(key) ?? {}
    this.#jobs.set(key, {
      coordinator,
      job: id.jobId,
      app,
      ...(description === '' ? {} : { description }),
      ...(task.member === undefined ? {} : { isOfMember: true }),
      tasks: tasks + 1,
      failed: result.ok ? failed : failed + 1,
      runMs: runMs + result.usage.wallMs,
      lastAt: Date.now()
    })
    this.#timer ??= setTimeout(() => this.#save(), WRITE_DELAY_MS).unref()
  }

  /** Newest first. */
  jobs(): readonly JobOfWork[] {
    return [...this.#jobs.values()].reverse()
  }

  async close(): Promise<void> {
    if (this.#timer !== undefined) this.#save()
    await this.#writing
  }

  #save(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
    const text = JSON.stringify([...this.#jobs.values()])
    this.#writing = this.#writing
      .then(async () => await replaceFile(this.#file, text))
      .catch((err: unknown) => this.#log.warn({ err }, 'the history of jobs could not be saved'))
  }
}

function keyOf({ coordinator, job }: Pick<JobOfWork, 'coordinator' | 'job'>): string {
  return `${coordinator}/${job}`
}
