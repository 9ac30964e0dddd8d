// Starts the process of a detached job, for `map --detach` and `job retry`.
import { hostname } from 'node:os'
import { NightshiftError } from '../../model/errors.ts'
import { startJobProcess, storeEnvironment } from '../../commands/client/jobs/background.ts'
import type { JobDirectory, MapJobRecord } from '../../commands/client/jobs/job-directory.ts'
import { changedVariables, loadRequest } from '../../commands/client/jobs/stored-request.ts'
import { EXIT, printResult, say } from '../output.ts'
import { WaitController } from '../wait-controller.ts'
import { stopMapProcess, followRecording } from './follow.ts'
import type { Progress } from './progress.ts'

const MAX_LISTED_VARIABLES = 10

/**
 * `map --detach`: prints the job's id once a coordinator has it. Until then errors and Ctrl-C end it as usual.
 * @param save writes what the job is to run into its directory
 */
export async function detach(
  job: JobDirectory,
  record: MapJobRecord,
  env: NodeJS.ProcessEnv,
  save: (signal: AbortSignal) => Promise<void>
): Promise<number> {
  using leaving = new WaitController(undefined, true)
  try {
    await start(job, record, env, async () => await save(leaving.signal))
    const exitCode = await awaitAcceptance(job, leaving.signal)
    if (exitCode !== undefined) return exitCode
    printResult(record.format, { id: job.id }, job.id)
    if (record.format !== 'json') printDetachedHints(job)
    return EXIT.done
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    if (job.has('record.json')) await stopMapProcess(job)
    say(leaving.cause)
    return leaving.exitCode
  }
}

async function start(
  job: JobDirectory,
  record: MapJobRecord,
  env: NodeJS.ProcessEnv,
  save: () => Promise<void>
): Promise<void> {
  try {
    job.create()
    job.write('record.json', JSON.stringify(record))
    await save()
    await storeEnvironment(job, env)
  } catch (error) {
    job.remove()
    throw error
  }
}

/**
 * Starts the job's process, and passes its notices on until a coordinator has the job.
 * @returns the exit code if the job has failed before that
 */
export async function awaitAcceptance(job: JobDirectory, signal: AbortSignal): Promise<number | undefined> {
  const stdout: Buffer[] = []
  for await (const frame of followRecording(job, signal, await startJobProcess(job))) {
    if (frame.kind === 'stderr') process.stderr.write(frame.read())
    else if (frame.kind === 'stdout') stdout.push(frame.read())
    else if (frame.kind === 'progress' && (JSON.parse(frame.read().toString()) as Progress).isAccepted === true)
      return undefined
  }
  if (job.exitCode === EXIT.done) return undefined
  process.stdout.write(Buffer.concat(stdout))
  return job.exitCode
}

export function printDetachedHints({ id }: JobDirectory): void {
  say(`  nightshift job attach ${id}   shows its output and progress\n  nightshift job abort ${id}    stops it`)
}

/**
 * Prepares the next round of a job that has failed, was aborted or has lost its process. It runs detached, with the
 * environment of this process.
 * @throws NS_E_JOB_STATE if there is nothing to retry
 */
export async function prepareRetry(job: JobDirectory, given: NodeJS.ProcessEnv): Promise<void> {
  const { record, exitCode } = job
  if (exitCode === EXIT.done)
    throw new NightshiftError('NS_E_JOB_STATE', `all commands of job ${job.id} have succeeded`, {
      remedy: 'to run them again, repeat its "nightshift map" line'
    })
  if (job.isUnfinished || (exitCode === undefined && (job.isRunning || !job.isOfThisMachine)))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${job.id} has not ended`, {
      remedy: `follow it with "nightshift job attach ${job.id}", or end it with "nightshift job abort ${job.id}"`
    })
  const env = { ...given, PWD: record.cwd }
  // A job that has ended while it waited for others has not had its first round.
  const hasBegun = !job.isDeferred
  const changed = hasBegun ? changedVariables(loadRequest(job), env) : []
  if (changed.length > 0) {
    const names =
      changed.slice(0, MAX_LISTED_VARIABLES).join(', ') + (changed.length > MAX_LISTED_VARIABLES ? ', …' : '')
    say(`warning: the commands get this shell's environment, which differs from their first in ${names}`)
  }
  const next = { round: record.round + (hasBegun ? 1 : 0), startedAt: Date.now(), isDetached: true, host: hostname() }
  job.write('record.json', JSON.stringify({ ...record, ...next }))
  job.delete('output', 'abort', 'crash.log')
  await storeEnvironment(job, env)
  job.delete('exit-code')
}
