// How other processes watch and stop a job that has a directory on this machine.
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { NightshiftError } from '../../model/errors.ts'
import { startJobProcess } from '../../commands/client/jobs/background.ts'
import type { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { type Frame, RecordingReader } from '../../commands/client/jobs/recording.ts'
import { deadline } from '../../util/deadline.ts'
import { orUndefined } from '../../util/fallible.ts'
import { EXIT } from '../output.ts'

const POLL_MS = 100
/** A process that keeps dying, as for lack of memory, is not started forever. */
const MAX_STARTS = 5
const CRASH_LOG_CHARS = 1000
const ABORT_TIMEOUT_MS = 60_000

/**
 * Yields the frames of a job's recording until the job has ended. Continues a detached job that has no process.
 * @param isStarting whether a process that was just started for the job still runs
 * @throws NS_E_JOB_STATE if the job has no process and cannot get one
 */
export async function* followRecording(
  job: JobDirectory,
  signal: AbortSignal,
  isStarting: () => boolean = () => false
): AsyncGenerator<Frame> {
  const reader = new RecordingReader(job.file('output'))
  const { isOfThisMachine } = job
  for (let starts = 0; ;) {
    // In this order, a process that ends between the two checks is not taken for one that died.
    const hasProcess = !isOfThisMachine || isStarting() || job.isRunning
    const hasEnded = job.exitCode !== undefined || !job.has('record.json')
    for (const frame of reader.frames()) {
      signal.throwIfAborted()
      yield frame
    }
    if (hasEnded) return
    if (!hasProcess) {
      if (!job.isUnfinished || ++starts > MAX_STARTS) throw processGone(job)
      isStarting = await startJobProcess(job)
    }
    await delay(POLL_MS, undefined, { signal })
  }
}

function processGone(job: JobDirectory): NightshiftError {
  const log = orUndefined(() => readFileSync(job.file('crash.log'), 'utf8').slice(-CRASH_LOG_CHARS).trim()) ?? ''
  return new NightshiftError('NS_E_JOB_STATE', `the process of job ${job.id} has died${log === '' ? '' : `: ${log}`}`, {
    remedy: `"nightshift job ${job.isUnfinished ? 'attach' : 'retry'} ${job.id}" runs what is left`
  })
}

/** Asks a job's process to stop, and waits until it has committed what was finished. */
export async function stopMapProcess(job: JobDirectory): Promise<void> {
  job.write('abort', '')
  const timeout = deadline(ABORT_TIMEOUT_MS)
  try {
    for await (const _ of followRecording(job, timeout)) continue
  } catch (error) {
    if (timeout.aborted)
      throw new NightshiftError('NS_E_JOB_STATE', `job ${job.id} was asked to stop, but has not stopped yet`, {
        remedy: `"nightshift job attach ${job.id}" waits for that`
      })
    if (!(error instanceof NightshiftError)) throw error
    // No process can run it, as when its directory is gone.
    job.end(EXIT.jobFailed)
  }
}
