import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { RunningTask } from '../../coordinator/access/jobs.ts'
import { describeFailure } from '../scheduler/results.ts'
import { runningOn } from '../scheduler/status.ts'
import type { JobMachine } from '../scheduler/task.ts'
import type { JobLogs } from '../../coordinator/io/job-logs.ts'
import {
  commandAppName,
  type CommandEvent,
  type CommandResources,
  type CommandResult,
  type RunningOutput
} from '../../model/command.ts'
import type { JobView } from '../../model/job-view.ts'
import { reason, type Reason } from '../../model/reasons.ts'
import { chunkTaskId } from '../../model/task.ts'
import { OWNER } from '../../service/users.ts'
import { LoggedStream } from './running-log.ts'
import type { CommandJobRecord } from '../../service/records.ts'
import { CommandLines } from './command-lines.ts'
import { pausedReason, withEntry } from '../../model/job-history.ts'

/** A stored attempt can lack its start and limits. */
export interface RecordedAttempt extends AttemptView {
  /** its command line, which names its input */
  readonly command?: string | undefined
  readonly startedAt?: number
  readonly limits?: Pick<CommandResources, 'memoryLimitMiB' | 'timeoutMs'>
}

/** What a client's journal says of its job, which outweighs what the coordinator has recorded. */
export interface ClientProgress {
  readonly succeeded: number
  readonly failed: number
  /** with the commands that it has not submitted yet */
  readonly total: number
}

const STREAMS = ['stdout', 'stderr'] as const

const keyOf = ({ chunk, attempt, worker }: Pick<RunningTask, 'chunk' | 'attempt' | 'worker'>): string =>
  `${chunk}/${attempt}/${worker}`

/**
 * Keeps what `job list`, `job tasks` and `job logs` show of one command job. A job that is opened again submits only
 * what is left, so the counts in `record` start from zero then, and `totals` has those of the whole job.
 */
export class JobRecorder {
  readonly record: CommandJobRecord
  /** not yet written */
  readonly attempts: RecordedAttempt[] = []
  readonly lines = new CommandLines()
  running: readonly RunningTask[] = []
  readonly #logs: JobLogs
  readonly #onChange: () => void
  #waiting: string | undefined
  #firstFailure = ''
  #earlier: ClientProgress = { succeeded: 0, failed: 0, total: 0 }
  /** whether the client has counted the earlier failures; the executor handles its own */
  #countsFailures = false
  /** when each running attempt was first seen with a slot */
  #startTimes = new Map<string, number>()
  /** the running attempts whose output someone has asked for */
  readonly #logged = new Map<string, Record<(typeof STREAMS)[number], LoggedStream>>()

  constructor(record: CommandJobRecord, logs: JobLogs, onChange: () => void) {
    this.record = record
    this.#logs = logs
    this.#onChange = onChange
  }

  /** The record with the counts of all openings, as it is stored. */
  get totals(): CommandJobRecord {
    const { record } = this
    const { succeeded, failed, total } = this.#earlier
    return {
      ...record,
      total: Math.max(total, succeeded + failed + record.total),
      succeeded: succeeded + record.succeeded,
      failed: failed + record.failed
    }
  }

  /** Why the job starts nothing, if it is paused. */
  get pause(): Reason | undefined {
    return this.record.isPaused === true ? pausedReason(this.record.id) : undefined
  }

  setPaused(isPaused: boolean, user: string): void {
    const { record } = this
    if (isPaused === (record.isPaused === true)) return
    if (isPaused) record.isPaused = true
    else delete record.isPaused
    record.history = withEntry(record.history, { at: Date.now(), user, action: isPaused ? 'pause' : 'resume' })
    this.#waiting = undefined
    this.#onChange()
  }

  /** Continues the record of a job that was interrupted or has ended. */
  reopen(): void {
    const { record } = this
    const { succeeded, failed } = this.totals
    this.#earlier = { succeeded, failed, total: 0 }
    Object.assign(record, { state: 'RUNNING', total: 0, succeeded: 0, failed: 0 })
    delete record.endedAt
    delete record.error
    delete record.reason
    this.#firstFailure = ''
    this.progress([], undefined)
  }

  setEarlier(progress: ClientProgress): void {
    this.#earlier = progress
    this.#countsFailures = true
  }

  attempt(worker: string, result: CommandResult): void {
    const id = { chunk: result.seq, epoch: result.attempts }
    const { cpuMs, peakMemoryBytes, ...limits } = result.resources ?? { cpuMs: 0, peakMemoryBytes: 0 }
    const usage = { wallMs: Math.round(result.wallMs), cpuMs, peakMemoryBytes }
    const latestStart = Date.now() - usage.wallMs
    // the worker's clock may be off
    const startedAt = result.startedAt < this.record.createdAt ? latestStart : Math.min(result.startedAt, latestStart)
    const outcome =
      result.exitCode === 0
        ? ({ state: 'SETTLED', chunkState: 'DECIDED' } as const)
        : ({
            state: 'FAILED',
            chunkState: 'FAILED',
            reason: reason('CHUNK_FAILED', `on ${result.machine}: ${describeFailure(result)}`)
          } as const)
    this.record.attempts++
    const succeededOn = (this.record.succeededOn ??= {})
    if (result.exitCode === 0) succeededOn[worker] = (succeededOn[worker] ?? 0) + 1
    const command = this.lines.textOf(result.seq)
    this.attempts.push({ worker, command, ...id, price: '0', usage, startedAt, limits, ...outcome })
    const key = keyOf({ chunk: result.seq, attempt: result.attempts, worker })
    for (const stream of STREAMS) {
      if (result[stream].size === 0) continue
      const logged = this.#logged.get(key)?.[stream] ?? new LoggedStream()
      this.#logs.add(
        { jobId: this.record.id, ...id },
        worker,
        stream,
        logged.end(result[stream], result[`${stream}End`])
      )
    }
    this.#logs.attemptEnded({ jobId: this.record.id, ...id })
    this.#logged.delete(key)
    this.#startTimes.delete(key)
  }

  logRunning(outputs: readonly RunningOutput[]): void {
    for (const output of outputs) {
      const task = this.running.find(({ chunk, attempt }) => chunk === output.seq && attempt === output.attempt)
      // The attempt may have ended since its worker answered.
      if (task === undefined || !this.#startTimes.has(keyOf(task))) continue
      const logged = this.#logged.getOrInsertComputed(keyOf(task), () => ({
        stdout: new LoggedStream(),
        stderr: new LoggedStream()
      }))
      const id = { jobId: this.record.id, chunk: task.chunk, epoch: task.attempt }
      for (const stream of STREAMS) this.#logs.add(id, task.worker, stream, logged[stream].add(output[stream]))
      // The latest output matters most, so only the job's limit applies, and not the attempt's.
      this.#logs.attemptEnded(id)
    }
  }

  finished(result: CommandResult): void {
    this.lines.delete(result.seq)
    if (result.exitCode === 0) this.record.succeeded++
    else if (this.record.failed++ === 0)
      this.#firstFailure = `; command ${result.seq} on ${result.machine}: ${describeFailure(result)}`
  }

  progress(machines: readonly JobMachine[], waiting: string | undefined): void {
    this.#waiting = waiting
    this.running = machines.flatMap(machine =>
      runningOn(machine).map(({ command: { seq: chunk }, attempts }) => ({
        id: chunkTaskId({ jobId: this.record.id, chunk }),
        chunk,
        attempt: attempts,
        worker: machine.peer,
        state: 'RUNNING'
      }))
    )
    this.#startTimes = new Map(this.running.map(task => [keyOf(task), this.startOf(task)]))
    this.#onChange()
  }

  startOf(task: RunningTask): number {
    return this.#startTimes.get(keyOf(task)) ?? Date.now()
  }

  end({ state, machines, error }: Omit<Extract<CommandEvent, { type: 'end' }>, 'type'>): void {
    const { record } = this
    const { failed, total } = this.totals
    record.state = state === 'COMPLETED' && this.#countsFailures && failed > 0 ? 'FAILED' : state
    record.endedAt = Date.now()
    delete record.isPaused
    delete record.reason
    record.warnings = machines.flatMap(({ name, dropped }) =>
      dropped === undefined ? [] : `${name} was left out: ${dropped}`
    )
    if (record.state === 'FAILED')
      record.error = error ?? {
        code: 'NS_E_CHUNK_FAILED',
        message: `${failed} of ${total} commands failed${this.#firstFailure}`,
        remedy: `fix the cause, then run "nightshift job retry ${record.id}"`
      }
    this.lines.clear()
    this.#logs.ended(record.id)
    this.#logged.clear()
    this.progress([], undefined)
  }

  /** A command appears as a chunk. */
  view(): JobView {
    const {
      total,
      succeeded,
      failed,
      attempts,
      succeededOn: _,
      isResumable: __,
      commitsFiles: ___,
      ...shared
    } = this.totals
    const rate =
      shared.state === 'RUNNING' ? ((succeeded + failed) * 1000) / Math.max(1, Date.now() - shared.createdAt) : 0
    const checks = { batches: 0, audits: 0, revoked: 0, comparisons: 0, disagreements: 0 }
    return {
      ...shared,
      ...(shared.reason === undefined ? {} : { state: 'SUBMITTED' }),
      ...(this.#waiting === undefined ? {} : { state: 'STALLED', reason: reason('NO_WORKERS', this.#waiting) }),
      ...(this.pause === undefined || shared.reason !== undefined ? {} : { state: 'STALLED', reason: this.pause }),
      ...(rate > 0 && this.pause === undefined
        ? { etaMs: Math.ceil(((total - succeeded - failed) * 1000) / rate) }
        : {}),
      isCommandJob: true,
      user: OWNER,
      app: commandAppName(shared.name),
      partitioner: 'passthrough',
      assembler: 'passthrough',
      verification: {
        confidence: 99,
        trust: 'private',
        checks,
        overhead: attempts / Math.max(1, succeeded + failed),
        suspect: false
      },
      chunks: { total, done: succeeded, failed, active: this.running.length },
      rate,
      cost: '0',
      ownWork: '0',
      budget: '0',
      executions: attempts,
      disputes: 0,
      referenceRuns: 0,
      strikes: 0,
      outputs: 0
    }
  }
}
