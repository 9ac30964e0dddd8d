import type { LogLine } from '../../coordinator/io/job-logs.ts'
import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { AbortAfter, JobSettings, JobUpdate } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { defuseGitPath } from '../../model/paths.ts'
import {
  followJob,
  followLogs,
  followResults,
  type ReconnectOptions,
  requestWithReconnect,
  watchJob
} from './follow.ts'
import type { JobClient } from './jobs-api.ts'
import type { PartialResult } from '../../model/partial-result.ts'
import type { JobConfig } from '../../model/job-settings.ts'
import type { ResultEvent } from '../../model/open-job.ts'
import { ResultFile } from './result-file.ts'

export type ChunkOutcome = ResultEvent<ResultFile>

/** A submitted job. Its streams survive disconnects and coordinator restarts. */
export class JobHandle {
  readonly id: string
  readonly #nightshift: JobClient

  constructor(nightshift: JobClient, id: string) {
    this.#nightshift = nightshift
    this.id = id
  }

  /** Fetches the current state. */
  async status(): Promise<JobView> {
    return await this.#nightshift.jobs.get(this.id)
  }

  /** Yields the job after every change, ending with its final state. */
  events(signal?: AbortSignal): AsyncGenerator<JobView> {
    return followJob(this.id, this.#following(signal))
  }

  /** Streams task output until the job ends. */
  logs(signal?: AbortSignal): AsyncGenerator<LogLine> {
    return followLogs<LogLine>(`/v1/computing/jobs/${this.id}/logs?follow=true`, this.#following(signal))
  }

  /**
   * Waits for the job to complete.
   * @throws the job's error if it failed, or NS_E_ABORTED if it was aborted
   */
  async wait(signal?: AbortSignal): Promise<JobView> {
    const last = await watchJob(this.id, this.#following(signal))
    if (last.state === 'COMPLETED') return last
    const { code, message, remedy } = last.error ?? { code: 'NS_E_ABORTED', message: `job ${this.id} was aborted` }
    throw new NightshiftError(code as ErrorCode, message, remedy === undefined ? {} : { remedy })
  }

  /** Waits for the job and returns its output files. Throws like `wait`. */
  async results(signal?: AbortSignal): Promise<readonly ResultFile[]> {
    await this.wait(signal)
    const files = await this.#nightshift.jobs.outputs(this.id)
    return files.map(file => this.#resultFile(file))
  }

  /**
   * Yields each result as it is accepted, each revocation and each failed chunk. Ends, or throws, like `wait`.
   * @param options.after the cursor of an earlier outcome
   */
  async *asCompleted({ after, signal }: { after?: number; signal?: AbortSignal } = {}): AsyncGenerator<
    ChunkOutcome,
    void
  > {
    for await (const { events } of followResults(this.id, after, this.#following(signal)))
      for (const event of events) yield { ...event, files: event.files.map(file => this.#resultFile(file)) }
    await this.wait(signal)
  }

  /** Has the job start nothing new, and complete with what is computed. With `runs`, running tasks finish first. */
  async finish(after?: AbortAfter): Promise<JobView> {
    const following = { connect: this.#nightshift.reconnect }
    return await requestWithReconnect(following, async ({ jobs }) => await jobs.finish(this.id, after))
  }

  /** Returns what is finished so far without waiting, assembled if the assembler can do without the rest. */
  async partialResults(): Promise<PartialResult<ResultFile>> {
    const { files, ...rest } = await this.#nightshift.jobs.partial(this.id)
    return { ...rest, files: files.map(file => this.#resultFile(file)) }
  }

  /** Aborts the job and releases its unspent budget. */
  async abort(): Promise<void> {
    await this.#nightshift.jobs.abort(this.id)
  }

  /** Changes the settings of the unfinished job. `app` is a pushed one, or a directory such as `./model`. */
  async update({ app, hidden, ...settings }: JobUpdate & { readonly hidden?: boolean }): Promise<JobView> {
    if (app === undefined) return await this.#nightshift.jobs.update(this.id, settings)
    const { requestOf } = await import('../jobs/run-request.ts')
    const config = { trust: (await this.status()).verification.trust as JobConfig['trust'] }
    const uploaded = await requestOf(this.#nightshift, { app, config, hidden })
    return await this.#nightshift.jobs.update(this.id, { ...settings, app: uploaded.app })
  }

  /** Lets running work finish, and starts nothing new until `resume`. */
  async pause(): Promise<JobView> {
    return await this.#nightshift.jobs.pause(this.id)
  }

  async resume(): Promise<JobView> {
    return await this.#nightshift.jobs.resume(this.id)
  }

  /** Continues the job after a failure, an abort or a partial result. Its accepted results are kept. */
  async retry(settings: JobSettings = {}): Promise<JobView> {
    return await this.#nightshift.jobs.retry(this.id, undefined, settings)
  }

  #resultFile(file: FileRef): ResultFile {
    return new ResultFile(this.#nightshift, { ...file, path: defuseGitPath(file.path) })
  }

  #following(signal: AbortSignal | undefined): ReconnectOptions {
    return { connect: this.#nightshift.reconnect, signal }
  }
}
