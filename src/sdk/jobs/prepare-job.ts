import { existsSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { findCoordinator } from '../client/connect.ts'
import type { Nightshift } from '../client/nightshift.ts'
import type { JobRequest } from '../client/jobs-api.ts'
import { type BlockDirectory, requireFittingTemplate } from '../../data/blocks/block-directory.ts'
import { normaliseTemplate, readTemplate } from '../../data/blocks/template.ts'
import {
  type BlockParams,
  DEFAULT_ENGINE,
  defaultsFor,
  type RequestDefaults,
  type RequestFields,
  withoutAlternatives
} from '../../data/blocks/request-defaults.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import type { BlockKind, DataLocation, Template } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { addressOf, isRemote, locationOf } from '../../model/address.ts'
import { defaultJobName } from '../../model/job-name.ts'
import { buildJob, type JobIntent } from './build-job.ts'
import { approveSharing, blockToSend } from '../approval/sharing.ts'
import type { JobOptions } from './options.ts'
import { mergeParams } from './params.ts'
import type { Frontend } from '../frontend.ts'
import { requireApproval } from '../approval/approve.ts'
import { blockCapabilities, templateCapabilities } from '../approval/capabilities.ts'
import { uploadBlock } from '../client/uploads.ts'
import { readBlockDir, refersToBlockDir } from './block-name.ts'
import { localPathsOf } from './local-paths.ts'
import { FLAG_SETTINGS, type JobConfig, settingsWith } from '../../model/job-settings.ts'
import { pick } from '../../util/pick.ts'
import { fetchTemplate } from './stored-templates.ts'
import { parseAssetOptions } from '../../model/asset.ts'

/** A job that was read and validated locally, but not uploaded yet. */
export interface PreparedJob {
  readonly template: Template | undefined
  readonly app: string | BlockDirectory
  readonly partitioner: string | BlockDirectory
  readonly assembler: string | BlockDirectory
  readonly params: BlockParams
  readonly options: JobOptions
  /** one-line summary of the settings taken from a template, if any */
  readonly fromTemplate: string | undefined
}

/** Reads and validates the template, blocks and parameters. */
export async function prepareJob(frontend: Frontend, options: JobOptions): Promise<PreparedJob> {
  if (options.reuse !== undefined && options.runsHere === true)
    throw new NightshiftError('NS_E_USAGE', 'a cluster that is started for one job has no earlier job to reuse', {
      remedy: 'leave out --local-cluster'
    })
  if (options.open === true && options.runsHere === true)
    throw new NightshiftError('NS_E_USAGE', 'no other command can reach a cluster that is started for one job', {
      remedy: 'leave out --local-cluster, and start a cluster with "nightshift up"'
    })
  if (options.reuse !== undefined && (options.app ?? options.template) === undefined)
    return await repeatedJob(frontend, options.reuse, options)
  const isStored = options.template !== undefined && !isTemplateFile(options.template)
  const named = options.template === undefined ? undefined : await loadTemplate(frontend, options.template, options)
  // A stored template is untrusted, so its block names never resolve to local directories.
  const blockOf = async (typed: string | undefined, name: string, kind: BlockKind): Promise<string | BlockDirectory> =>
    typed === undefined && isStored ? name : await blockOrTag(frontend, typed ?? name, kind)
  const appName = options.app ?? named?.app
  if (appName === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the job names no app', {
      remedy: 'name it with --app DIR or --app TAG, or a template with --template FILE'
    })
  const app = await blockOf(options.app, appName, 'app')
  if (named === undefined && typeof app !== 'string') requireFittingTemplate(app, options)
  const template = named ?? (typeof app === 'string' ? undefined : app.template)
  const file = options.template ?? (typeof app === 'string' ? undefined : join(app.dir, 'template.json'))
  if (named === undefined && file !== undefined)
    await requireApproval(frontend, file, templateCapabilities(file, { ...template, app: undefined }))
  const defaults = templateDefaults(template, options)
  const engine = async (kind: 'partitioner' | 'assembler'): Promise<string | BlockDirectory> =>
    await blockOf(options[kind], besideTemplate(defaults[kind] ?? DEFAULT_ENGINE, file), kind)
  return {
    template,
    fromTemplate: template === undefined || file === undefined ? undefined : templateLine(defaults, options, file),
    app,
    partitioner: await engine('partitioner'),
    assembler: await engine('assembler'),
    params: mergeParams(defaults.params, options.param ?? []),
    options
  }
}

/** The coordinator fills in the empty names from the earlier job. A local input is read again where it was. */
async function repeatedJob(frontend: Frontend, name: string, options: JobOptions): Promise<PreparedJob> {
  const { id } = await (await findCoordinator(options.data)).jobs.get(name)
  // the coordinator must not choose whose input is sent
  const known = id.startsWith(name) || id.startsWith(`j-${name}`) ? localPathsOf(id) : {}
  const input = options.input ?? (existsSync(known.input ?? '') ? known.input : undefined)
  const hidden = options.hidden ?? (input !== undefined && resolve(input) === known.input ? known.hidden : undefined)
  const engine = async (kind: 'partitioner' | 'assembler'): Promise<string | BlockDirectory> =>
    options[kind] === undefined ? '' : await blockOrTag(frontend, options[kind], kind)
  return {
    template: undefined,
    fromTemplate: `app and settings${input === options.input ? '' : `, and the input ${input}`}: from job ${id}`,
    app: '',
    partitioner: await engine('partitioner'),
    assembler: await engine('assembler'),
    params: typedParams(options),
    options: { ...options, reuse: id, input, hidden }
  }
}

/** Decides by name alone, so that a file in untrusted data cannot shadow a stored template. */
function isTemplateFile(name: string): boolean {
  return /[/\\]|\.json$/.test(name)
}

/** Loads a template from a file or from the coordinator. */
async function loadTemplate(frontend: Frontend, name: string, { data, runsHere }: JobOptions): Promise<Template> {
  if (isTemplateFile(name)) {
    const template = await readTemplate(name)
    await requireApproval(frontend, name, templateCapabilities(name, template))
    return template
  }
  const client = await findCoordinator(data)
  const fields = Object.entries(await fetchTemplate(client, name)).filter(([, value]) => value !== null)
  const template = normaliseTemplate(Object.fromEntries(fields), name)
  if (runsHere !== true || !client.isElsewhere || remote(template.dataDestination) === undefined) return template
  // The remote coordinator would receive results of data that was never sent to it.
  frontend.say(`ignoring the destination of ${name}: the template is from ${client.url} and the job runs here`)
  return { ...template, dataDestination: undefined }
}

/** A tag such as `hello@1.0`, or a hash. A directory cannot shadow one: it must be written `./hello@1.0`. */
const TAG = /^([\w-]+@|sha256:)[^/\\]+$/

/** Resolves a name to a block directory, or else leaves it as the name of a pushed block or built-in engine. */
export async function blockOrTag(frontend: Frontend, name: string, kind: BlockKind): Promise<string | BlockDirectory> {
  if (TAG.test(name) || (kind !== 'app' && builtinEngines[kind](name) !== undefined)) return name
  if (await refersToBlockDir(frontend, name)) {
    const dir = await readBlockDir(frontend, name, kind)
    await requireApproval(frontend, dir.dir, blockCapabilities(dir.block))
    return dir
  }
  if (/[/\\]/.test(name) || name.startsWith('.')) {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `there is no directory ${name}`, {
      remedy: `name the directory of a block of type "${kind}", or its tag`
    })
  }
  return name
}

/** A template inside an app directory has none of these that raise the cost. */
const TEMPLATED = settingsWith('templated')

function typedSettings(options: JobOptions): Partial<JobConfig> {
  return pick({ ...options, memoryMiB: options.memory }, FLAG_SETTINGS)
}

function typedParams({ param = [] }: JobOptions): BlockParams {
  return mergeParams({ partitioner: {}, app: {}, assembler: {} }, param)
}

/** What the options leave of a template. Fewer of its fields apply here than in the API. */
function templateDefaults(template: Template | undefined, options: JobOptions): RequestDefaults {
  const typed: RequestFields = {
    ...pick(options, ['name', 'partitioner', 'assembler']),
    params: typedParams(options),
    config: typedSettings(options)
  }
  const applicable: RequestFields = {
    ...(template && pick(template, ['partitioner', 'assembler', 'params'])),
    name: options.template === undefined ? undefined : template?.id,
    config: pick<Partial<JobConfig>, keyof JobConfig>(template?.config ?? {}, TEMPLATED),
    dataSource: options.input === undefined ? remote(template?.dataSource) : undefined,
    dataDestination: options.out === undefined ? remote(template?.dataDestination) : undefined
  }
  return defaultsFor(typed, withoutAlternatives(typed, applicable))
}

/** An engine that a template names with "./" is a directory beside the template. */
function besideTemplate(engine: string, templateFile: string | undefined): string {
  return engine.startsWith('./') && templateFile !== undefined ? join(dirname(templateFile), engine) : engine
}

/** "cut by lines, 1000 a chunk: from hello/template.json" */
function templateLine(defaults: RequestDefaults, options: JobOptions, file: string): string | undefined {
  const isTyped = (owner: keyof BlockParams, name: string): boolean =>
    options.param?.some(text => text.startsWith(`${owner}.${name}=`) || text.startsWith(`${owner}.${name}.`)) === true
  const settings = (owner: keyof BlockParams): string[] =>
    Object.entries(defaults.params[owner])
      .filter(([name]) => !isTyped(owner, name))
      .map(([name, value]) => {
        const text = typeof value === 'string' ? value : JSON.stringify(value)
        return owner === 'partitioner' && (name === 'count' || name === 'size') ? `${text} a chunk` : `${name} ${text}`
      })
  const isUsed = (kind: 'partitioner' | 'assembler'): boolean => (defaults[kind] ?? DEFAULT_ENGINE) !== DEFAULT_ENGINE
  const locations = [
    ['input of', defaults.dataSource],
    ['result to', defaults.dataDestination]
  ] as const
  const parts = [
    ...locations.flatMap(([what, place]) =>
      place === undefined ? [] : [`${what} ${addressOf(place) ?? place.dataSourceDescriptor}`]
    ),
    ...(isUsed('partitioner') ? [`cut by ${defaults.partitioner}`] : []),
    ...settings('partitioner'),
    ...(isUsed('assembler') ? [`joined by ${defaults.assembler}`] : []),
    ...settings('assembler'),
    ...settings('app').map(text => `app: ${text}`),
    ...Object.entries(pick(defaults.config, FLAG_SETTINGS)).map(([name, value]) => `${name} ${String(value)}`)
  ]
  return parts.length === 0 ? undefined : `${parts.join(', ')}: from ${file}`
}

/** Uploads what the coordinator lacks and returns the request to submit. */
export async function uploadJob(
  frontend: Frontend,
  client: Nightshift,
  job: PreparedJob,
  signal: AbortSignal,
  intent?: JobIntent
): Promise<JobRequest> {
  const { options, template } = job
  const { input, out, secret, outSecret = secret } = options
  const defaults = templateDefaults(template, options)
  const dataSource = input === undefined ? defaults.dataSource : locationOf(input, secret)
  const dataDestination = out === undefined ? defaults.dataDestination : locationOf(out, outSecret)
  if (secret !== undefined && dataSource === undefined && dataDestination === undefined && options.asset === undefined)
    throw new NightshiftError('NS_E_USAGE', '--secret is for addresses, and neither --input nor --out is one', {
      remedy: 'leave it out, or name an address such as s3://BUCKET/PATH'
    })
  const local = {
    name: options.name ?? defaults.name ?? nameOf(job),
    ...pick(job, ['app', 'partitioner', 'assembler', 'params']),
    files: [],
    input: dataSource === undefined ? input : undefined,
    after: options.after && [...options.after],
    reuse: options.reuse,
    assets: parseAssetOptions(options.asset),
    shareAssets: options.shareAssets,
    dataSource,
    dataDestination,
    config: { ...defaults.config, ...typedSettings(options) }
  }
  return await buildJob(client, local, {
    intent,
    frontend,
    out: dataDestination === undefined ? out : undefined,
    hidden: options.hidden,
    secret,
    trust: options.trust,
    signal,
    approve: async dir => await approveSharing(frontend, client, dir, signal),
    onBlock: async (kind, sent) =>
      kind === 'app' ? await reportShadowedApp(frontend, client, options.app ?? '', sent) : undefined
  })
}

/** Returns the location if it is remote storage. The other kinds apply only to jobs created through the API. */
function remote(location: DataLocation | undefined): DataLocation | undefined {
  return location !== undefined && isRemote(location) ? location : undefined
}

/** A directory takes precedence over a pushed app of the same name. Reports this when the two differ. */
async function reportShadowedApp(
  frontend: Frontend,
  client: Nightshift,
  typed: string,
  { block }: BlockDirectory
): Promise<void> {
  if (!/^[\w-]+$/.test(typed)) return
  const pushed = (await client.blocks.list('apps')).filter(({ tag }) => tag.startsWith(`${typed}@`)).at(-1)
  if (pushed === undefined || (pushed.hash === block.hash && pushed.active)) return
  frontend.say(
    `the app is the directory ${typed} as it is now, not ${pushed.tag}${pushed.active ? '' : ', which is inactive'}; ` +
      `"--app ${pushed.tag}" means the pushed one`
  )
}

function nameOf({ app, options }: PreparedJob): string {
  const appName = typeof app === 'string' ? app : app.block.manifest.name
  const { input = '-' } = options
  if (input === '-' || appName === '') return appName
  // The name appears in shared receipts, so drop the URL's credentials and signature.
  const url = /^https?:\/\//.test(input) && URL.canParse(input) ? new URL(input) : undefined
  return defaultJobName(appName, basename(url === undefined ? input : url.host + url.pathname))
}

/** Returns an app reference for the coordinator: a tag unchanged, or a directory's hash after uploading it. */
export async function uploadApp(
  frontend: Frontend,
  client: Nightshift,
  name: string,
  jobId: string,
  { hidden }: Pick<JobOptions, 'hidden'>
): Promise<string> {
  const app = await blockOrTag(frontend, name, 'app')
  await (await import('../approval/unsandboxed.ts')).approveForCluster(frontend, [app], client)
  if (typeof app === 'string') return app
  const { trust } = (await client.jobs.get(jobId)).verification
  const sent = await blockToSend(frontend, client, app, { hidden, trust })
  return `sha256:${(await uploadBlock(client, sent, false)).hash}`
}
