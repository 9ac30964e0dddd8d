// `map --after`. Predecessors write the files that patterns and lists name, so the input is expanded only once they
// have completed. Until then a detached job's directory holds its command line and its standard input.
import { createWriteStream, readFileSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { setTimeout as delay } from 'node:timers/promises'
import { deserialize, serialize } from 'node:v8'
import { NightshiftError } from '../../model/errors.ts'
import type { JobError } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import type { PredecessorReport } from '../../model/pipeline.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { requestWithReconnect } from '../../sdk/client/follow.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { JobDirectory, MapJobRecord } from '../../commands/client/jobs/job-directory.ts'
import { checkPredecessors } from '../../commands/client/jobs/predecessors.ts'
import { saveRequest } from '../../commands/client/jobs/stored-request.ts'
import { commandSlots } from '../../sdk/command-target.ts'
import { programOf } from '../../commands/client/template/expand.ts'
import { say } from '../output.ts'
import { detach } from './detached.ts'
import type { MapSettings } from './execute.ts'
import type { MapJob } from './map-job.ts'
import type { MapOptions } from './options.ts'
import { checkedSources, commandRequestOf, type MapWords } from './request.ts'

const POLL_MS = 1000
const STARTING = reason('PREDECESSOR_PENDING', 'its predecessors have finished, and its input is being read')
const STANDARD_INPUT = /^(-|\/dev\/stdin|\/dev\/fd\/0)$/
const DESCRIPTOR = /^\/(dev|proc\/self)\/fd\//

/** A detached job whose input is not expanded yet. */
interface DeferredJob extends Pick<PredecessorReport, 'after' | 'pending'> {
  readonly words: MapWords
  readonly settings: MapSettings
  readonly jobs: number | undefined
  readonly umask: number
}

interface Invocation {
  readonly client: Nightshift | undefined
  readonly words: MapWords
  readonly options: MapOptions
  readonly env: NodeJS.ProcessEnv
}

/** Without `--detach`: returns once the predecessors have completed. */
export async function waitInForeground({ client, words, options }: Invocation): Promise<void> {
  checkedSources(words, options)
  await waitForPredecessors(client, options.after ?? [], undefined, async () => undefined)
}

/** With `--detach`: stores the command line, and starts the process that waits. Returns the exit code. */
export async function detachAfter(
  directory: JobDirectory,
  record: MapJobRecord,
  settings: MapSettings,
  { client, words, options, env }: Invocation
): Promise<number> {
  const lists = checkedSources(words, options).flatMap(source => ('file' in source ? source.file : []))
  const pipe = lists.find(file => DESCRIPTOR.test(file) && !STANDARD_INPUT.test(file))
  if (pipe !== undefined)
    throw new NightshiftError('NS_E_USAGE', `${pipe} will be closed by the time that the job starts`, {
      remedy: 'pass that input on standard input, or in a file'
    })
  const { after, pending } = await checkPredecessors(client, options.after ?? [])
  const jobs = options.jobs?.(await commandSlots(client))
  const deferred: DeferredJob = { words, settings, jobs, umask: process.umask(), after, pending }
  return await detach(directory, record, env, async signal => {
    if (lists.some(file => STANDARD_INPUT.test(file)))
      await pipeline(process.stdin, createWriteStream(directory.file('input'), { mode: 0o600, flush: true }), {
        signal
      })
    directory.write('deferred', serialize(deferred))
  })
}

/**
 * In the job's process: waits for the predecessors, then expands the input and stores the request.
 * @throws if `job.signal` aborts, which it also does when the job is aborted at the coordinator
 */
export async function expandWhenReady(
  directory: JobDirectory,
  job: MapJob,
  client: Nightshift | undefined,
  env: NodeJS.ProcessEnv
): Promise<void> {
  let deferred = deserialize(readFileSync(directory.file('deferred'))) as DeferredJob
  const { words, settings, jobs, after } = deferred
  const { mode, startedAt } = job.record
  const name = programOf({ words: words.command })
  const announce = async (why: Reason): Promise<void> => {
    const view = await tellCoordinator(job, client, 'wait', { name, after, reason: why, since: startedAt })
    if (view?.state === 'CANCELLED') job.abort()
    job.signal.throwIfAborted()
  }
  await waitForPredecessors(client, deferred.pending, job.signal, async (pending, why) => {
    if (pending.length < deferred.pending.length) {
      // A job that has completed may be removed before the others do.
      deferred = { ...deferred, pending }
      directory.write('deferred', serialize(deferred))
    }
    await announce(why)
    job.progress = {
      name,
      total: 0,
      succeeded: 0,
      failed: 0,
      startedAt,
      earlier: 0,
      waiting: why.text,
      isAccepted: true
    }
    job.publishProgress()
  })
  await announce(STARTING)
  process.umask(deferred.umask)
  directory.delete('stdin')
  const options = { ...settings.options, jobs: jobs === undefined ? undefined : () => jobs }
  const slots = async (): Promise<number> => await withReconnect(client, job.signal, commandSlots)
  const request = await commandRequestOf(words, options, {
    env,
    mode,
    slots,
    spoolDirectory: async () => directory.path
  })
  saveRequest(directory, request, settings)
  directory.delete('input')
}

/** Tells the coordinator of a job that has ended without submitting a command. */
export async function reportEnd(
  job: MapJob,
  connect: () => Promise<Nightshift | undefined>,
  error?: JobError
): Promise<void> {
  const hasSubmitted = job.progress?.isAccepted === true && job.progress.total > 0
  if (!hasSubmitted && !job.signal.aborted) await tellCoordinator(job, await connect(), 'end-wait', { error })
}

/** Only a command job is listed while it waits. An isolated one needs its id for the job that it will submit. */
async function tellCoordinator(
  { record, signal }: MapJob,
  client: Nightshift | undefined,
  verb: 'wait' | 'end-wait',
  body: object
): Promise<Partial<JobView> | undefined> {
  if (record.target.kind !== 'local' || record.mode === 'isolated') return undefined
  const path = `/v1/computing/commands/${record.id}/${verb}`
  return await withReconnect(client, signal, async connected => await connected?.post<Partial<JobView>>(path, body))
}

/** @param onWait called after each check that leaves something to wait for */
async function waitForPredecessors(
  client: Nightshift | undefined,
  names: readonly string[],
  signal: AbortSignal | undefined,
  onWait: (pending: readonly string[], why: Reason) => Promise<void>
): Promise<void> {
  let left = names
  let shown = ''
  for (;;) {
    const { pending, waiting } = await withReconnect(client, signal, async to => await checkPredecessors(to, left))
    if (waiting === undefined) return
    if (waiting.text !== shown) say(`waiting: ${waiting.text}`)
    shown = waiting.text
    left = pending
    await onWait(pending, waiting)
    await delay(POLL_MS, undefined, { signal })
  }
}

async function withReconnect<T>(
  client: Nightshift | undefined,
  signal: AbortSignal | undefined,
  send: (client: Nightshift | undefined) => Promise<T>
): Promise<T> {
  if (client === undefined) return await send(undefined)
  return await requestWithReconnect({ connect: client.reconnect, signal }, send)
}
