import { fstatSync } from 'node:fs'
import { isatty } from 'node:tty'
import { JobDirectory, type MapJobRecord } from '../../commands/client/jobs/job-directory.ts'
import { RecordingWriter } from '../../commands/client/jobs/recording.ts'
import type { JobRun } from '../../commands/client/types.ts'
import { syncPathsNow } from '../../fs/sync.ts'
import { divertOutput, type StreamName, surviveHangup } from './hangup.ts'
import { writeOutput } from './printing.ts'
import type { Progress } from './progress.ts'

/** How often progress is recorded and an abort is looked for. A shorter job that succeeds needs no directory. */
const TICK_MS = 1000

/**
 * The job that this process runs, as other processes see it in its `JobDirectory`. Output is recorded there from the
 * start in a detached job, and from the hangup on in one that has lost its terminal.
 */
export class MapJob {
  readonly record: MapJobRecord
  progress: Progress | undefined
  readonly #directory: JobDirectory
  readonly #aborted = new AbortController()
  readonly #timer = setInterval(() => this.#tick(), TICK_MS).unref()
  readonly #hadTerminal = isatty(1) || isatty(2)
  /** set until the directory is created */
  #store: (() => void) | undefined
  #recording: RecordingWriter | undefined
  #recordedProgress = ''

  private constructor(record: MapJobRecord) {
    this.record = record
    this.#directory = new JobDirectory(record.id)
  }

  /** @param saveRequest stores what `job retry` needs */
  static inForeground(record: MapJobRecord, saveRequest: (directory: JobDirectory) => void): MapJob {
    const job = new MapJob(record)
    const directory = job.#directory
    job.#store = () => {
      directory.create()
      directory.claim()
      directory.write('record.json', JSON.stringify(record), { flush: false })
      saveRequest(directory)
    }
    surviveHangup(job.#sink)
    return job
  }

  /** @param directory claimed by this process */
  static detached(directory: JobDirectory): MapJob {
    const job = new MapJob(directory.record)
    job.#record()
    job.#checkAbort()
    divertOutput(job.#sink)
    return job
  }

  get run(): JobRun {
    const { id, round, isDetached } = this.record
    return { id, round, isDetached, delivered: isDetached ? this.#recording?.delivered : undefined }
  }

  /** Aborts when `job abort` asks for it. */
  get signal(): AbortSignal {
    return this.#aborted.signal
  }

  /** Has the effect of `job abort`. */
  abort(): void {
    this.#directory.write('abort', '')
    this.#aborted.abort()
  }

  /** Writes part of a command's final output. Unlike a notice between two parts, a recording attributes it. */
  readonly writeOutput = async (stream: StreamName, data: Uint8Array | string, seq: number): Promise<void> => {
    if (this.record.isDetached) this.#record().write(stream, Buffer.from(data), seq)
    else await writeOutput(stream, data)
  }

  /** Notes that all output of a command is written. */
  delivered(seq: number): void {
    if (this.record.isDetached) this.#record().write('delivered', new Uint8Array(), seq)
  }

  /** Syncs what has been printed, if it went to the recording or was redirected to a file. */
  syncOutput(): void {
    if (this.#recording !== undefined) this.#directory.syncOutput()
    if (!this.record.isDetached && fstatSync(1).isFile()) syncPathsNow(['/dev/fd/1'])
  }

  /** Records the progress now, for a caller that waits for it. */
  publishProgress(): void {
    const text = JSON.stringify(this.progress) as string | undefined
    if (this.#recording === undefined || text === undefined || text === this.#recordedProgress) return
    this.#recordedProgress = text
    this.#recording.write('progress', Buffer.from(text))
  }

  /** Ends the job. With a recording that happens when the process exits, so that it has the last error too. */
  finish(exitCode: number): void {
    clearInterval(this.#timer)
    if (this.#recording !== undefined) return
    try {
      if (exitCode !== 0) {
        this.#create()
        this.#directory.end(exitCode)
      } else if (this.#store === undefined) this.#directory.remove()
    } catch {
      // Without the directory there is no `job retry`, but --resume-failed still works.
    }
  }

  readonly #sink = (stream: StreamName, data: Uint8Array): void => this.#record().write(stream, data)

  #create(): void {
    const store = this.#store
    this.#store = undefined
    store?.()
  }

  #record(): RecordingWriter {
    if (this.#recording !== undefined) return this.#recording
    this.#create()
    this.#recording = new RecordingWriter(this.#directory.file('output'))
    // A process that is killed, as at shutdown, gets no such event, and so leaves its job to be continued.
    process.once('exit', code => this.#directory.end(code))
    return this.#recording
  }

  #checkAbort(): void {
    if (this.#directory.has('abort')) this.#aborted.abort()
  }

  #tick(): void {
    try {
      this.#create()
      this.#checkAbort()
      if (this.#hadTerminal && !isatty(1) && !isatty(2)) this.#record()
      this.publishProgress()
    } catch {
      // A full disk costs only the progress display of `job attach`.
    }
  }
}
