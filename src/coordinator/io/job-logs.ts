import { appendFile, mkdir, open } from 'node:fs/promises'
import { join } from 'node:path'
import { LIMITS } from '../../model/limits.ts'
import type { AttemptId } from '../../model/task.ts'
import { DiskReserve } from '../../fs/disk-reserve.ts'
import { whileOwn } from '../../fs/same-owners.ts'
import { removeFile } from '../../fs/remove-tree.ts'

export interface LogLine {
  readonly chunk: number
  readonly epoch: number
  /** when it came, milliseconds since the epoch */
  readonly at: number
  readonly worker: string
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
}

/**
 * Output of tasks, one NDJSON file per job. Logs only help people: nothing depends on them, so they are written without
 * flushing.
 */
export class JobLogs {
  readonly #dir: () => string
  readonly #onError: (error: unknown) => void
  readonly #mostChars: number
  readonly #reserve: DiskReserve
  /** characters kept of each attempt, by job */
  readonly #attemptChars = new Map<string, Map<string, number>>()
  readonly #jobChars = new Map<string, number>()
  /** tells when new lines of a job can be read */
  readonly fresh = new JobListeners()
  #pending = new Map<string, string[]>()
  #writing: Promise<void> = Promise.resolve()
  #isFailing = false

  /**
   * @param onError called when lines could not be written, once until some can be; the job goes on without them
   * @param reserve what logs may not take of the disk: workers say what is in them
   */
  constructor(
    dir: string,
    onError: (error: unknown) => void,
    mostChars = LIMITS.jobLogChars,
    reserve = new DiskReserve(dir)
  ) {
    this.#dir = whileOwn(dir)
    this.#mostChars = mostChars
    this.#reserve = reserve
    this.#onError = onError
  }

  /** Adds output of an attempt, as far as the limits of the attempt and of its job allow. */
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
        this.#isFailing = false
      })
      .catch((error: unknown) => {
        if (!this.#isFailing) this.#onError(error)
        this.#isFailing = true
      })
  }

  #allowed(attempt: AttemptId, text: string): string {
    const attempts = this.#attemptChars.get(attempt.jobId) ?? new Map<string, number>()
    this.#attemptChars.set(attempt.jobId, attempts)
    const key = `${attempt.chunk}/${attempt.epoch}`
    const used = attempts.get(key) ?? 0
    const total = this.#jobChars.get(attempt.jobId) ?? 0
    const room = Math.min(2 * LIMITS.attemptLogBytes - used, this.#mostChars - total)
    if (room <= 0) return ''
    attempts.set(key, used + text.length)
    return text.length <= room ? text : text.slice(0, room) + '\n[log cut here]\n'
  }

  async #flush(jobId: string): Promise<void> {
    const lines = this.#pending.get(jobId) ?? []
    this.#pending.delete(jobId)
    await mkdir(this.#dir(), { recursive: true })
    // the first line break ends a line that a killed coordinator left unfinished
    const text = `\n${lines.join('\n')}\n`
    await this.#reserve.admit(text.length)
    await appendFile(this.#file(jobId), text)
    this.fresh.tell(jobId)
  }

  /** The lines kept of a job from byte `start` of its file on, oldest first, each with the byte at which it ends. */
  async *read(jobId: string, start = 0): AsyncGenerator<{ readonly line: LogLine; readonly end: number }> {
    await this.#writing
    const file = await open(this.#file(jobId)).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined
      throw error
    })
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

  /** Frees the counters of a job that has ended; its lines stay. */
  ended(jobId: string): void {
    this.#attemptChars.delete(jobId)
    this.#jobChars.delete(jobId)
  }

  /** Deletes the lines of a job. */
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

/** Undefined for an empty line, and for one that was never finished. Lines of data format 1 have no time. */
function parsedLine(text: string, defaultAt: number): LogLine | undefined {
  try {
    return { at: defaultAt, ...(JSON.parse(text) as Omit<LogLine, 'at'>) }
  } catch {
    return undefined
  }
}

/** Listeners by job. */
export class JobListeners {
  readonly #byJob = new Map<string, Set<() => void>>()
  readonly #ofAll = new Set<(jobId: string) => void>()

  tell(jobId: string): void {
    for (const listener of this.#byJob.get(jobId) ?? []) listener()
    for (const listener of this.#ofAll) listener(jobId)
  }

  /** Calls `listener` with the id of each job that has news until the returned function is called. */
  addForAll(listener: (jobId: string) => void): () => void {
    this.#ofAll.add(listener)
    return () => this.#ofAll.delete(listener)
  }

  /** Calls `listener` whenever a job has news until the returned function is called. */
  add(jobId: string, listener: () => void): () => void {
    const set = this.#byJob.get(jobId) ?? new Set()
    set.add(listener)
    this.#byJob.set(jobId, set)
    return () => {
      set.delete(listener)
      if (set.size === 0) this.#byJob.delete(jobId)
    }
  }
}
