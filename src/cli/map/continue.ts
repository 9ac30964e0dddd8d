import { existsSync } from 'node:fs'
import { errorView, NightshiftError } from '../../model/errors.ts'
import { findCoordinator, ifCoordinatorRunning } from '../../sdk/client/connect.ts'
import { requestWithReconnect } from '../../sdk/client/follow.ts'
import { Nightshift } from '../../sdk/client/nightshift.ts'
import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { loadRequest, restoreRequest } from '../../commands/client/jobs/stored-request.ts'
import type { MappedCommand } from '../../commands/client/template/expand.ts'
import { hasStopped, readEndpoint, readLogin } from '../../api/endpoint.ts'
import { dataDirectory } from '../../util/paths.ts'
import { EXIT, say } from '../output.ts'
import { closedPipeStatus, execute, type MapSettings, watchOutput } from './execute.ts'
import { MapJob } from './map-job.ts'
import { enterDelegatedScope } from '../../runtime/programs/systemd-scope.ts'

/**
 * `nightshift job continue`: the process of a detached job. It has no signal handlers, so that a shutdown interrupts
 * the job like a crash, and does not end it.
 */
export async function continueMapJob(id: string, env: NodeJS.ProcessEnv): Promise<number> {
  const directory = new JobDirectory(id)
  if (!directory.isUnfinished || !directory.claim() || !directory.isUnfinished) return EXIT.done
  await enterDelegatedScope()
  const output = watchOutput()
  const job = MapJob.detached(directory)
  const run = async (): Promise<number> => {
    const stored = loadRequest<MappedCommand, MapSettings>(directory)
    process.umask(stored.umask)
    const call = { ...stored.settings, request: restoreRequest(stored, env), job, output }
    return await execute(call, async () => await connect(job))
  }
  try {
    return directory.has('deferred') ? await runAfterPredecessors(directory, job, env, run) : await run()
  } catch (error) {
    return closedPipeStatus(error, output)
  }
}

/** `map --after`. The coordinator lists such a job early, so it must hear of an end that comes before any command. */
async function runAfterPredecessors(
  directory: JobDirectory,
  job: MapJob,
  env: NodeJS.ProcessEnv,
  run: () => Promise<number>
): Promise<number> {
  const { expandWhenReady, reportEnd } = await import('./after.ts')
  const connectJob = async (): Promise<Nightshift | undefined> => await connect(job)
  try {
    if (directory.isDeferred) await expandWhenReady(directory, job, await connectJob(), env)
    const exitCode = await run()
    if (exitCode === EXIT.done) await reportEnd(job, connectJob)
    return exitCode
  } catch (error) {
    if (job.signal.aborted) {
      say(`job ${job.record.id} was aborted`)
      return EXIT.jobFailed
    }
    await reportEnd(job, connectJob, errorView(error))
    throw error
  }
}

/** The coordinator that the job was started with, whichever is the default by now. Waits for one that is stopped. */
async function connect({ record: { target }, signal }: MapJob): Promise<Nightshift | undefined> {
  if (target.kind === 'temporary') {
    const dataDir = dataDirectory('coordinator')
    const endpoint = await readEndpoint(dataDir)
    const isUp = endpoint !== undefined && !hasStopped(endpoint)
    return isUp ? await ifCoordinatorRunning(findCoordinator(dataDir)) : undefined
  }
  if (target.kind === 'login') {
    const login = await readLogin()
    if (login?.url === target.url) return new Nightshift(login)
    throw new NightshiftError('NS_E_UNAUTHORIZED', `you are no longer logged in to ${target.url}`, {
      remedy: 'log in there again, then use "nightshift job retry"'
    })
  }
  const { dataDir } = target
  if (!existsSync(dataDir))
    throw new NightshiftError('NS_E_NO_COORDINATOR', `${dataDir} was removed`, {
      remedy: 'repeat the "nightshift map" line with --resume'
    })
  const onAway = (): void => say('waiting for the coordinator; "nightshift up" starts it')
  const following = { connect: async () => await findCoordinator(dataDir), signal, onAway }
  return await requestWithReconnect(following, async client => client)
}
