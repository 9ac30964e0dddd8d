import { buffer } from 'node:stream/consumers'
import { constants, open } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { AbortAfter, JobSettings, JobUpdate } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { isHidden, defuseGitPath } from '../../model/paths.ts'
import {
  followJob,
  followLogs,
  followResults,
  type ReconnectOptions,
  requestWithReconnect,
  watchJob
} from './follow.ts'
import type { JobClient } from './jobs-api.ts'
import { checkOwner, makeDirectory } from '../../fs/ownership.ts'
import { symlinkRedirectError } from '../../fs/symlink-exposure.ts'
import type { PartialResult } from '../../model/partial-result.ts'
import type { JobConfig } from '../../model/job-settings.ts'
import type { ResultEvent } from '../../model/open-job.ts'
import { decodeText } from '../../util/decode-text.ts'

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

/** A file of a job's output. */
export class ResultFile {
  /** relative path, such as `part-1/words.txt`; `.git` and `HEAD` get the suffix `.off` so that git ignores them */
  readonly name: string
  readonly size: number
  readonly sha256: string
  readonly #nightshift: JobClient

  constructor(nightshift: JobClient, { path, size, sha256 }: FileRef) {
    this.#nightshift = nightshift
    this.name = path
    this.size = size
    this.sha256 = sha256
  }

  /** Streams the content. */
  async read(signal?: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    return await this.#nightshift.download(this, 0, signal)
  }

  /** @throws NS_E_INPUT_UNREADABLE unless it is UTF-8, or UTF-16 with a byte order mark */
  async text(): Promise<string> {
    return decodeText(await buffer(await this.read()), this.name, 'NS_E_INPUT_UNREADABLE')
  }

  /**
   * Saves the file, creating parent directories.
   * @throws NS_E_PATH_UNSAFE if the target is a symlink, a symlink redirects the job-chosen part of the path, or
   * another user pre-created a path component in a shared directory like /tmp
   */
  async save(named: string, signal?: AbortSignal): Promise<void> {
    const path = resolve(named)
    // In `save(`out/${file.name}`)` the program chose `out`, and the job the rest.
    if (path.endsWith(`/${this.name}`)) {
      const root = new RootedDir(path.slice(0, -this.name.length))
      const located = root.confine(this.name)
      if (isHidden(root.display(located)) && !isHidden(this.name)) throw symlinkRedirectError(named, located)
    }
    await makeDirectory(dirname(path))
    checkOwner(path)
    await using file = await open(path, OVERWRITE_FLAGS).catch((error: unknown) => {
      if ((error as NodeJS.ErrnoException).code !== 'ELOOP') throw error
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} is a symlink`, { remedy: 'pass the path of its target' })
    })
    // Check again after opening: another user could have created the file in between (TOCTOU).
    checkOwner(path)
    await pipeline(await this.read(signal), file.createWriteStream())
  }
}

/** O_NOFOLLOW, because an untrusted directory may contain symlinks and the job chooses the file names. */
const OVERWRITE_FLAGS = constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC | constants.O_NOFOLLOW
