import { appendFile, mkdir, open } from 'node:fs/promises'
import { join } from 'node:path'
import { LIMITS } from '../../model/limits.ts'
import type { AttemptId } from '../../model/task.ts'
import { DiskReserve } from '../../fs/disk-reserve.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { ignoreMissing, orUndefined } from '../../util/fallible.ts'
import { FailureStreak } from '../../util/failure-streak.ts'

export interface LogLine {
  readonly chunk: number
  readonly epoch: number
  /** arrival time, milliseconds since the epoch */
  readonly at: number
  readonly worker: string
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
}

/** Both streams, and the marks that say what they leave out. */
const MAX_ATTEMPT_CHARS = 2 * LIMITS.attemptLogBytes + 1024
const CUT_MARK = '\n[log cut here]\n'

/** Task output, one NDJSON file per job. Nothing depends on logs, so they are not synced. */
export class JobLogs {
  readonly #dir: () => string
  readonly #onError: (error: unknown) => void
  readonly #maxChars: number
  readonly #reserve: DiskReserve
  /** characters stored, by job and attempt */
  readonly #attemptChars = new Map<string, Map<string, number>>()
  readonly #jobChars = new Map<string, number>()
  /** jobs whose log has reached its limit, and says so */
  readonly #fullJobs = new Set<string>()
  /** notified when new lines are readable */
  readonly fresh = new JobListeners()
  #pending = new Map<string, string[]>()
  #writing: Promise<void> = Promise.resolve()
  readonly #writes = new FailureStreak()

  /**
   * @param onError called once per series of write failures; the job continues
   * @param reserve disk space that logs must leave free, since workers control their content
   */
  constructor(
    dir: string,
    onError: (error: unknown) => void,
    maxChars = LIMITS.jobLogChars,
    reserve = new DiskReserve(dir)
  ) {
    this.#dir = new RootedDir(dir).ownerGuardedPath()
    this.#maxChars = maxChars
    this.#reserve = reserve
    this.#onError = onError
  }

  /** Appends an attempt's output, truncated to the attempt and job limits. */
  add(attempt: AttemptId, worker: string, stream: string, text: string): void {
    const allowed = this.#allowed(attempt, text)
    if (allowed === '') return
    const line: LogLine = {
      chunk: attempt.chunk,
      epoch: attempt.epoch,
      at: Date.now(),
      worker,
      stream: stream === 'stderr' ? 'stderr' : 'stdout',
      text: allowed
    }
    const written = JSON.stringify(line)
    this.#jobChars.set(attempt.jobId, (this.#jobChars.get(attempt.jobId) ?? 0) + written.length)
    const lines = this.#pending.get(attempt.jobId)
    if (lines !== undefined) {
      lines.push(written)
      return
    }
    this.#pending.set(attempt.jobId, [written])
    this.#writing = this.#writing
      .then(async () => {
        await this.#flush(attempt.jobId)
        this.#writes.succeeded()
      })
      .catch((error: unknown) => {
        this.#writes.failed(() => this.#onError(error))
      })
  }

  #allowed(attempt: AttemptId, text: string): string {
    const attempts = this.#attemptChars.getOrInsertComputed(attempt.jobId, () => new Map<string, number>())
    const key = `${attempt.chunk}/${attempt.epoch}`
    const used = attempts.get(key) ?? 0
    const total = this.#jobChars.get(attempt.jobId) ?? 0
    const remaining = Math.min(MAX_ATTEMPT_CHARS - used, this.#maxChars - total)
    if (used > MAX_ATTEMPT_CHARS || this.#fullJobs.has(attempt.jobId)) return ''
    if (text.length > this.#maxChars - total) this.#fullJobs.add(attempt.jobId)
    attempts.set(key, used + text.length)
    return text.length <= remaining ? text : text.slice(0, Math.max(0, remaining)) + CUT_MARK
  }

  async #flush(jobId: string): Promise<void> {
    const lines = this.#pending.get(jobId) ?? []
    this.#pending.delete(jobId)
    await mkdir(this.#dir(), { recursive: true })
    // the leading newline terminates a partial line left by a crash
    const text = `\n${lines.join('\n')}\n`
    await this.#reserve.admit(text.length)
    await appendFile(this.#file(jobId), text)
    this.fresh.notify(jobId)
  }

  /** Reads a job's log from byte offset `start`. Yields each line with its end offset. */
  async *read(jobId: string, start = 0): AsyncGenerator<{ readonly line: LogLine; readonly end: number }> {
    await this.#writing
    const file = await open(this.#file(jobId)).catch(ignoreMissing)
    if (file === undefined) return
    const { mtime } = await file.stat()
    let end = start
    let rest = Buffer.alloc(0)
    for await (const part of file.createReadStream({ start }) as AsyncIterable<Buffer>) {
      rest = Buffer.concat([rest, part])
      for (let at = rest.indexOf('\n'); at >= 0; at = rest.indexOf('\n')) {
        const line = parsedLine(rest.toString('utf8', 0, at), mtime.getTime())
        rest = rest.subarray(at + 1)
        end += at + 1
        if (line !== undefined) yield { line, end }
      }
    }
  }

  /** Frees the counter of an attempt that will print no more. */
  attemptEnded({ jobId, chunk, epoch }: AttemptId): void {
    this.#attemptChars.get(jobId)?.delete(`${chunk}/${epoch}`)
  }

  /** Frees a finished job's counters. Its log stays. */
  ended(jobId: string): void {
    this.#attemptChars.delete(jobId)
    this.#jobChars.delete(jobId)
    this.#fullJobs.delete(jobId)
  }

  async remove(jobId: string): Promise<void> {
    await this.#writing
    await removeFile(this.#file(jobId))
  }

  async close(): Promise<void> {
    await this.#writing
  }

  #file(jobId: string): string {
    return join(this.#dir(), `${jobId}.ndjson`)
  }
}

/** Undefined for an empty or partial line. Lines in data format 1 have no timestamp. */
function parsedLine(text: string, defaultAt: number): LogLine | undefined {
  return orUndefined(() => ({ at: defaultAt, ...(JSON.parse(text) as Omit<LogLine, 'at'>) }))
}

export class JobListeners {
  readonly #byJob = new Map<string, Set<() => void>>()
  readonly #global = new Set<(jobId: string) => void>()

  notify(jobId: string): void {
    for (const listener of this.#byJob.get(jobId) ?? []) listener()
    for (const listener of this.#global) listener(jobId)
  }

  /** Subscribes to all jobs. Returns the unsubscribe function. */
  addForAll(listener: (jobId: string) => void): () => void {
    this.#global.add(listener)
    return () => this.#global.delete(listener)
  }

  /** Subscribes to one job. Returns the unsubscribe function. */
  add(jobId: string, listener: () => void): () => void {
    const set = this.#byJob.getOrInsertComputed(jobId, () => new Set())
    set.add(listener)
    return () => {
      set.delete(listener)
      if (set.size === 0) this.#byJob.delete(jobId)
    }
  }
}
