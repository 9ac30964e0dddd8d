import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { counted } from '../../model/labels.ts'
import { jobEnded } from '../../model/states.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { requireFreeDirectory } from '../../sdk/results/output-conflicts.ts'
import { type CommandOptions, EXIT, printResult, say } from '../output.ts'
import { TERMINAL } from '../terminal.ts'
import { type SettingOptions, settingsIn } from './job-options.ts'
import type { WaitCommand } from './job-wait.ts'
import { endedMapJob, findMapJob } from './map-jobs.ts'
import { settingText } from '../../model/job-history.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { type AssetRequest, parseAssetOptions } from '../../model/asset.ts'

interface AppOptions {
  readonly app?: string
  readonly hidden?: boolean
  readonly asset?: readonly string[]
  readonly shareAssets?: boolean
}

async function uploadedApp(client: Nightshift, id: string, { app, hidden }: AppOptions): Promise<string | undefined> {
  if (app === undefined) return undefined
  return await (await import('../../sdk/jobs/prepare-job.ts')).uploadApp(TERMINAL, client, app, id, { hidden })
}

/** Pushes the sources of `--asset`, then sends a change of the job with them. */
async function withChangedAssets(
  client: Nightshift,
  command: AppOptions,
  send: (assets: AssetRequest) => Promise<JobView>
): Promise<JobView> {
  if ((command.asset ?? command.app) === undefined) return await send({})
  const { pushSources, withSharingApproval } = await import('../../sdk/assets/push-asset.ts')
  const sources = parseAssetOptions(command.asset)
  const assets = sources && (await pushSources(TERMINAL, client, sources, { hidden: command.hidden }))
  const sent = await withSharingApproval(
    TERMINAL,
    command.shareAssets,
    async shareAssets => await send({ assets, shareAssets })
  )
  return sent.reply
}

export async function update(id: string, command: CommandOptions & SettingOptions & AppOptions): Promise<void> {
  const settings = settingsIn(command)
  const values = Object.entries(settings).map(([name, value]) => `${name} ${settingText(value)}`)
  if (values.length === 0 && (command.app ?? command.asset) === undefined)
    throw new NightshiftError('NS_E_USAGE', 'no setting to change was given', {
      remedy: 'add an option such as --budget; --help lists them'
    })
  const client = await findCoordinator(command.data)
  const app = await uploadedApp(client, id, command)
  const job = await withChangedAssets(
    client,
    command,
    async assets => await client.jobs.update(id, { ...settings, app, ...assets })
  )
  const changed = [
    ...(app === undefined ? [] : [`the app ${job.app}`]),
    ...Object.entries(job.assets ?? {})
      .filter(([slot]) => command.asset?.some(value => value.startsWith(`${slot}=`)))
      .map(([slot, { label, version }]) => `${label} (${version.slice(0, 12)}) as ${slot}`)
  ]
  if (changed.length > 0) values.push(`${changed.join(' and ')} for chunks that have not begun`)
  const text = jobEnded(job.state)
    ? `job ${job.id} has ended; runs that differed are paid if they agree under ${values.join(', ')}`
    : `job ${job.id} now has ${values.join(', ')}`
  printResult(command.output, job, text)
}

export async function pause(id: string, command: CommandOptions): Promise<void> {
  const job = await (await findCoordinator(command.data)).jobs.pause(id)
  printResult(
    command.output,
    job,
    `job ${job.id} is paused: what has begun will finish, and nothing new starts`,
    `  to continue it: nightshift job resume ${job.id}`
  )
}

export async function resume(id: string, command: CommandOptions): Promise<void> {
  const job = await (await findCoordinator(command.data)).jobs.resume(id)
  printResult(command.output, job, `job ${job.id} goes on`)
}

export async function abort(id: string, command: CommandOptions): Promise<void> {
  const local = JobDirectory.find(id)
  const isLive = local !== undefined && local.exitCode === undefined && (local.isUnfinished || local.isRunning)
  const job = isLive
    ? await abortMapJob(local, command.data)
    : await (await findCoordinator(command.data)).jobs.abort(id)
  printResult(command.output, job, `job ${job.id} is ${job.state}`)
  if ('canRetry' in job && command.output !== 'json')
    say(`  its results are kept; to continue it: nightshift job retry ${job.id}`)
}

async function abortMapJob(local: JobDirectory, data: string | undefined): Promise<Pick<JobView, 'id' | 'state'>> {
  await (await import('../map/follow.ts')).stopMapProcess(local)
  const job = await findMapJob(local, data)
  if (job === undefined) return endedMapJob(local)
  return jobEnded(job.state) ? job : await (await findCoordinator(data)).jobs.abort(job.id)
}

export interface RetryCommand extends Omit<WaitCommand, 'overwrite'>, SettingOptions, AppOptions {
  readonly assembler?: string
  readonly param?: readonly string[]
  readonly detach?: boolean
}

/** Runs what a job is missing, optionally with a fixed app or other settings. */
export async function retry(id: string, command: RetryCommand, env: NodeJS.ProcessEnv): Promise<number> {
  const { app, assembler, param, data, output, detach } = command
  const settings = settingsIn(command)
  const local = JobDirectory.find(id)
  // The coordinator can retry an isolated job by itself, but nobody would commit the results of a detached one.
  if (local !== undefined && (local.record.mode !== 'isolated' || local.record.isDetached)) {
    if ((app ?? assembler ?? param ?? command.asset) !== undefined)
      throw new NightshiftError('NS_E_USAGE', `job ${local.id} is a "map", which has no app or assembler to change`, {
        remedy: 'fix its script or input where they are, and retry without these options'
      })
    // for a map, --overwrite concerns only --out
    if (Object.keys(settings).some(name => name !== 'overwrite'))
      throw new NightshiftError('NS_E_USAGE', `job ${local.id} is a "map", which keeps the options that it was given`, {
        remedy: 'run the "map" again with the new options and --resume-failed, which skips what has succeeded'
      })
    return await (await import('./job-attach.ts')).retryMapJob(local, command, env)
  }
  const params = param === undefined ? undefined : (await import('../../sdk/jobs/params.ts')).retryParams(param)
  const client = await findCoordinator(data)
  if (command.out !== undefined) await requireFreeDirectory(command.out, (await client.jobs.get(id)).id, command)
  const fixedApp = await uploadedApp(client, id, command)
  const job = await withChangedAssets(
    client,
    command,
    async assets => await client.jobs.retry(id, fixedApp, { assembler, params, ...settings, ...assets })
  )
  const { total, done } = job.chunks
  const again = done < total ? `, ${total - done} run again with ${job.app}` : ''
  const text =
    total === 0
      ? `job ${job.id} goes on: its input is cut again`
      : `job ${job.id} goes on: ${done} of ${counted(total, 'chunk')} are kept${again}`
  if (detach === true) {
    printResult(output, job, text)
    return EXIT.done
  }
  say(text)
  return await (await import('./job-wait.ts')).waitForJob(job.id, command)
}
