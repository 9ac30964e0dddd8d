import { resolve } from 'node:path'
import type { RunningOutput } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import type { LogStream } from '../../model/task.ts'
import type { Assignment, RunProgress } from '../../protocol/commands.ts'
import type { Checkpointer } from '../runtime/checkpoints/checkpointer.ts'
import type { Downloads, FileLease, WantedFile } from './downloads.ts'
import type { RunPermits } from './run-permits.ts'
import type { ViewLayout } from '../runtime/view.ts'

interface Tail {
  offset: number
  bytes: number
  readonly pieces: Buffer[]
}

/** A command on a worker, from its assignment until it is reported. */
export class QueuedCommand {
  readonly assignment: Assignment
  readonly files: FileLease | undefined
  /** apart from `files`, because the command can do without it */
  readonly checkpointFile: FileLease | undefined
  attempt: number
  /** of its latest attempt */
  startedAt: number | undefined
  /** set by an earlier attempt on this worker */
  maxCalls: number | undefined
  /** while it waits for admission */
  waiting: { readonly since: number; readonly reason: () => string | undefined } | undefined
  checkpointer: Checkpointer | undefined
  /** of its latest attempt */
  permits: RunPermits | undefined
  /** passes on a checkpoint that has not reached the coordinator */
  resendCheckpoint: (() => Promise<void>) | undefined
  /** The connection that it came on has ended. Nothing is sent about it until the coordinator adopts it. */
  isUnclaimed = false
  /** part of its output may not have arrived, so the rest is sent only with the result */
  hasOutputGap = false
  isFinished = false
  readonly #releaseInputs: (() => void) | undefined
  #begunAt = 0
  #tails: Partial<Record<LogStream, Tail>> = {}

  constructor(assignment: Assignment, downloads: Downloads, { caller, cwd }: ViewLayout) {
    const { named, entries, checkpointKey, attempt } = assignment
    this.assignment = assignment
    this.attempt = attempt
    this.files = entries === undefined ? undefined : downloads.lease(wantedFiles(assignment))
    this.checkpointFile = checkpointKey === undefined ? undefined : downloads.lease([{ key: checkpointKey }])
    const inputs = caller?.root.content.prefetcher?.inputs
    this.#releaseInputs = inputs?.expect(named?.map(path => resolve(cwd, path)) ?? [])
  }

  get seq(): number {
    return this.assignment.command.seq
  }

  get progress(): RunProgress {
    const { seq, checkpointer } = this
    const ranMs = checkpointer?.ranMs ?? performance.now() - this.#begunAt
    return { seq, ranMs: Math.round(ranMs), unsavedMs: Math.round(checkpointer?.unsavedMs ?? ranMs) }
  }

  beginAttempt(): void {
    this.startedAt = Date.now()
    this.#begunAt = performance.now()
    this.#tails = {}
  }

  /** Keeps the end of each stream. */
  recordOutput(stream: LogStream, bytes: Buffer): void {
    const tail = (this.#tails[stream] ??= { offset: 0, bytes: 0, pieces: [] })
    tail.pieces.push(bytes)
    tail.bytes += bytes.length
    while (tail.bytes - (tail.pieces[0]?.length ?? 0) >= LIMITS.attemptLogBytes) {
      const dropped = tail.pieces.shift()?.length ?? 0
      tail.bytes -= dropped
      tail.offset += dropped
    }
  }

  outputSoFar(machine: string): RunningOutput {
    const tailOf = (stream: LogStream): RunningOutput[LogStream] => {
      const { offset = 0, pieces = [] } = this.#tails[stream] ?? {}
      const bytes = Buffer.concat(pieces)
      const excess = Math.max(0, bytes.length - LIMITS.attemptLogBytes)
      return { offset: offset + excess, data: bytes.toString('base64', excess) }
    }
    return { seq: this.seq, attempt: this.attempt, machine, stdout: tailOf('stdout'), stderr: tailOf('stderr') }
  }

  releaseFiles(): void {
    this.files?.release()
    this.#releaseInputs?.()
    this.checkpointFile?.release()
  }
}

function wantedFiles({ command, entries = [], stdinKey, valueSizes }: Assignment): WantedFile[] {
  return [
    ...entries.filter(entry => entry.kind === 'file'),
    ...(stdinKey === undefined ? [] : [{ key: stdinKey }]),
    ...(command.request?.values ?? []).map((key, i) => ({ key, size: valueSizes?.[i] }))
  ]
}
