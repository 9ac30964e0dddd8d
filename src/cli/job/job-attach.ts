// The `job` commands for a `map` job of this machine, and `job attach` for any job.
import { NightshiftError } from '../../model/errors.ts'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import { followLogs } from '../../sdk/client/follow.ts'
import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { RecordingReader } from '../../commands/client/jobs/recording.ts'
import { awaitAcceptance, prepareRetry, printDetachedHints } from '../map/detached.ts'
import { followRecording } from '../map/follow.ts'
import type { StreamName } from '../map/hangup.ts'
import { writeOutput } from '../map/printing.ts'
import { type Progress, ProgressDisplay } from '../map/progress.ts'
import { escapeControls, EXIT, printResult, say } from '../output.ts'
import { WaitController } from '../wait-controller.ts'
import { JobProgress } from './job-progress.ts'
import { type AwaitedJob, type WaitCommand, waitForJob } from './job-wait.ts'
import { endedMapJob, findMapJob, hasRecording } from './map-jobs.ts'

const NEWLINE = 0x0a

/** `nightshift job attach`: prints a job's output from its start, follows it, and returns its exit status. */
export async function attachToJob(id: string | undefined, command: WaitCommand): Promise<number> {
  const local = id === undefined ? latestJob() : JobDirectory.find(id)
  if (local !== undefined && hasRecording(local)) return await followMapJob(local, command, true)
  return await waitForJob(local?.id ?? id ?? '', command, attachToLogs)
}

function latestJob(): JobDirectory {
  const jobs = JobDirectory.all()
  const job = jobs.find(({ isUnfinished, isRunning }) => isUnfinished || isRunning) ?? jobs.find(hasRecording)
  if (job !== undefined) return job
  throw new NightshiftError('NS_E_JOB_UNKNOWN', 'no "map" runs on this machine, and none was detached', {
    remedy: 'name a job; "nightshift job list" shows them'
  })
}

/** `nightshift job wait`. A `map` job has ended only once its process has committed the last files. */
export async function waitForAnyJob(id: string, command: WaitCommand): Promise<number> {
  const local = JobDirectory.find(id)
  if (local?.record.isDetached !== true) return await waitForJob(id, command)
  const exitCode = await followMapJob(local, command, false)
  return local.exitCode === undefined ? exitCode : await reportEnd(local, command)
}

async function reportEnd(job: JobDirectory, command: WaitCommand): Promise<number> {
  const { id, exitCode = EXIT.error } = job
  const view = await findMapJob(job, command.data)
  const ended = endedMapJob(job)
  // The coordinator's state may differ, as it does not know whether the files could be written.
  if (view?.state === ended.state) return await waitForJob(id, command)
  const text = `job ${id} is ${ended.state.toLowerCase()}; its output: nightshift job attach ${id}`
  printResult(command.output, ended, text)
  return exitCode
}

/** `nightshift job retry` for a job that `map` has run from this machine. */
export async function retryMapJob(
  job: JobDirectory,
  command: WaitCommand & { readonly detach?: boolean },
  env: NodeJS.ProcessEnv
): Promise<number> {
  await prepareRetry(job, env)
  if (command.detach !== true) {
    // With JSON or --out, the result is reported as for any other job.
    const isPlain = command.output !== 'json' && command.out === undefined
    const exitCode = await followMapJob(job, command, isPlain)
    return isPlain || job.exitCode === undefined ? exitCode : await reportEnd(job, command)
  }
  const exitCode = await awaitAcceptance(job, new AbortController().signal)
  if (exitCode !== undefined) return exitCode
  const view = (await findMapJob(job, command.data)) ?? { id: job.id, state: 'RUNNING' }
  printResult(command.output, view, `job ${job.id} goes on`)
  if (command.output !== 'json') printDetachedHints(job)
  return EXIT.done
}

async function followMapJob(job: JobDirectory, command: WaitCommand, printsOutput: boolean): Promise<number> {
  const leaving = new WaitController(command.timeout)
  const print = outputPrinter(job)
  let progress: Progress | undefined
  const display = new ProgressDisplay(() => progress)
  try {
    for await (const { kind, read } of followRecording(job, leaving.signal))
      if (kind === 'progress') progress = JSON.parse(read().toString()) as Progress
      else if (kind !== 'delivered' && printsOutput) {
        const data = read()
        display.clear(process[kind].isTTY && data.at(-1) !== NEWLINE)
        await print(kind, data)
      }
    return job.exitCode ?? EXIT.jobFailed
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    display.close()
    say(`${leaving.cause}; the job goes on`)
    printDetachedHints(job)
    return leaving.exitCode
  } finally {
    display.close()
    leaving.close()
  }
}

/** `job logs` where no coordinator has the job. */
export async function printRecording(job: JobDirectory): Promise<void> {
  const print = outputPrinter(job)
  for (const { kind, read } of new RecordingReader(job.file('output')).frames())
    if (kind === 'stdout' || kind === 'stderr') await print(kind, read())
}

/** Isolated commands may have run on untrusted workers, whose control characters must not reach a terminal. */
function outputPrinter({ record }: JobDirectory): (stream: StreamName, data: Uint8Array) => Promise<void> {
  const decoders = { stdout: new TextDecoder(), stderr: new TextDecoder() }
  return async (stream, data) => {
    const isEscaped = record.mode === 'isolated' && process[stream].isTTY
    await writeOutput(stream, isEscaped ? escapeControls(decoders[stream].decode(data, { stream: true })) : data)
  }
}

/** Follows the task logs of a job that has no recording here. */
function attachToLogs({ job, connect, leaving: { signal } }: AwaitedJob): AwaitedJob['attached'] {
  const progress = new JobProgress()
  const printLogs = async (): Promise<void> => {
    for await (const line of followLogs<LogLine>(`/v1/computing/jobs/${job.id}/logs?follow=true`, {
      connect,
      signal
    })) {
      const name = line.stream === 'stderr' ? 'stderr' : 'stdout'
      progress.clear()
      await writeOutput(name, process[name].isTTY ? escapeControls(line.text) : line.text)
    }
  }
  const logs = printLogs()
  // It is awaited with the job's end.
  logs.catch(() => undefined)
  return { progress, logs }
}
