import { addressOf, locationOf } from '../../../model/address.ts'
import type { JobProvenance } from '../../../api/routes/job-details.ts'
import type { AssetChoices } from '../../../model/asset.ts'
import type { DataLocation } from '../../../model/block.ts'
import type { SettingWith } from '../../../model/job-settings.ts'
import type { SentFile } from '../../connection.ts'
import type { ListedJob, JsonSchema } from '../../data.ts'
import { assetChoicesOf } from '../../parts/asset-fields.tsx'
import type { Values } from '../../parts/schema-form.tsx'
import { commandOfJob } from './command-app.ts'
import type { NamedFile } from './sent-files.ts'
import { quoted } from '../../../model/shell-word.ts'

export interface Draft {
  readonly name: string
  /** source template; cleared when one of its values is removed */
  readonly template: string
  /** a pushed app, or a typed command */
  readonly kind: 'command' | 'app'
  readonly command: string
  readonly app: string
  readonly partitioner: string
  readonly assembler: string
  readonly params: { readonly partitioner: Values; readonly app: Values; readonly assembler: Values }
  readonly config: Values
  /** by slot, in place of those that the app names */
  readonly assets?: AssetChoices | undefined
  /** URL of remote input, such as `s3://bucket/logs/*.gz` */
  readonly address: string
  /** id of the secret for `address` */
  readonly secret: string
  /** URL in a bucket for the output, with the same secret; default: it stays on the coordinator */
  readonly destination?: string
  /** the job whose results are taken over */
  readonly reuse?: string | undefined
  /** the job whose output is the input, unless another is given */
  readonly inputFrom?: string | undefined
  readonly description?: string | undefined
}

export const EMPTY: Draft = {
  name: '',
  template: '',
  kind: 'app',
  command: '',
  app: '',
  partitioner: 'passthrough',
  assembler: 'passthrough',
  params: { partitioner: {}, app: {}, assembler: {} },
  config: {},
  address: '',
  secret: ''
}

/** @param userId the current user; another user's job is copied without secret, template and payment settings */
export function draftOf(job: ListedJob, userId: string | undefined): Draft {
  const { name, appId, templateId: template, params, config, run, dataSource } = job
  const command = commandOfJob(job)
  const isOwn = job.templateInfo.owner === userId
  // Keep an unregistered engine's hash: any member could push another under its name.
  const engine = (kind: 'partitioner' | 'assembler'): string =>
    run === null || (isOwn && job.templateInfo[kind].startsWith('sha256:')) ? job.templateInfo[kind] : run[kind]
  return {
    name,
    template,
    kind: command === undefined ? 'app' : 'command',
    command: command ?? '',
    app: command === undefined ? appId : '',
    partitioner: engine('partitioner'),
    assembler: engine('assembler'),
    params: { partitioner: params.partitioner, app: params.app, assembler: params.assembler },
    config,
    assets: isOwn ? assetChoicesOf(run) : {},
    ...dataSourceFields(dataSource),
    ...(isOwn ? {} : { secret: '', template: '', config: inheritedFrom(config) })
  }
}

/** A draft as its owner edits it. Unlike a copy, it keeps its destination. */
export function editedDraftOf(job: ListedJob, { reuse, assets }: JobProvenance): Draft {
  const destination = job.dataDestination === null ? undefined : addressOf(job.dataDestination)
  return { ...draftOf(job, job.templateInfo.owner), reuse, assets, description: job.description, destination }
}

/** Whether the form can hold all of a draft. One that the API has made may have more. */
export function fitsForm(job: ListedJob, origin: JobProvenance): boolean {
  const body = bodyOf(editedDraftOf(job, origin), '', [])
  const isKept = (name: 'dataSource' | 'dataDestination'): boolean =>
    Object.entries(job[name]?.params ?? {}).every(([key, value]) => body[name]?.params?.[key] === value)
  return (origin.after ?? origin.inputFrom) === undefined && isKept('dataSource') && isKept('dataDestination')
}

/** The compiler keeps this equal to the model's list, whose schemas would add half a megabyte to the page. */
const INHERITABLE: Readonly<Record<SettingWith<'inheritable'> | 'maxTaskRetries', true>> = {
  taskTimeout: true,
  jobTimeout: true,
  retries: true,
  maxTaskRetries: true,
  priority: true,
  allowPartial: true,
  trust: true,
  allowWasm: true,
  nameByInput: true,
  parallel: true,
  isolation: true,
  isTestJob: true
}

function inheritedFrom(config: Readonly<Record<string, unknown>>): Record<string, unknown> {
  return Object.fromEntries(Object.entries(config).filter(([name]) => Object.hasOwn(INHERITABLE, name)))
}

/** The URL and secret id of a remote data source. */
export function dataSourceFields(dataSource: DataLocation | null | undefined): Pick<Draft, 'address' | 'secret'> {
  const address = dataSource ? addressOf(dataSource) : undefined
  const secret = dataSource?.params?.['secretId']
  return { address: address ?? '', secret: typeof secret === 'string' ? secret : '' }
}

/**
 * Changes the data URL, and clears the secret if the HTTP host changed. The URL is probed while being typed and the
 * server receives the raw key, so a half-typed host name could leak it.
 */
export function movedTo(address: string, before: Pick<Draft, 'address' | 'secret'>): Pick<Draft, 'address' | 'secret'> {
  const serverOf = (text: string): string | undefined => /^https?:[/\\]*[^/]*/.exec(text)?.[0]
  const server = serverOf(address)
  return { address, secret: server === undefined || server === serverOf(before.address) ? before.secret : '' }
}

/** Default number of chunks for a command's text input: enough for several machines. */
const DEFAULT_CHUNKS = 24
const MIN_CHUNK_BYTES = 10_000

/** Default partitioning for a command: text by lines, anything else by file. */
export function defaultPartitioning(
  files: readonly File[]
): Pick<Draft, 'partitioner' | 'assembler'> & { readonly cut: Values } {
  const [file] = files
  const isText = files.length === 1 && file !== undefined && /^$|text|json|xml|csv/.test(file.type)
  if (!isText) return { partitioner: 'passthrough', assembler: files.length > 1 ? 'passthrough' : 'concat', cut: {} }
  const size = String(Math.max(MIN_CHUNK_BYTES, Math.ceil(file.size / DEFAULT_CHUNKS)))
  return { partitioner: 'lines', assembler: 'concat', cut: { size } }
}

export const TOLERANCE_FIELD: JsonSchema = {
  type: 'number',
  minimum: 0,
  maximum: 1,
  title: 'Tolerance',
  description: 'the share by which numbers in results may differ'
}

export const JOB_LIMITS_FORM: JsonSchema = {
  properties: {
    budget: {
      type: 'string',
      format: 'amount',
      title: 'Budget',
      description: 'ByteChips; the unspent part is refunded'
    },
    trust: {
      enum: ['open', 'verified', 'private', 'local'],
      default: 'open',
      title: 'Trust level',
      description: 'open: any worker; verified: proven workers; private: allowlisted workers; local: this coordinator'
    },
    taskTimeout: { type: 'integer', minimum: 1, title: 'Chunk timeout', description: 'seconds', default: 300 },
    retries: { type: 'integer', minimum: 0, maximum: 100, title: 'Retries per chunk', default: 5 },
    confidence: {
      type: 'number',
      minimum: 50,
      maximum: 99.999,
      title: 'Check only a sample',
      description: 'the percentage of results that must be correct; empty: every untrusted result is checked'
    },
    replicas: { type: 'integer', minimum: 1, maximum: 7, title: 'Results that must agree' },
    tolerance: TOLERANCE_FIELD,
    seed: { type: 'integer', minimum: 0, title: 'Seed', description: 'makes CHUNK_SEED repeatable' },
    allowWasm: { type: 'boolean', title: 'Run it without containers where that works' },
    allowPartial: { type: 'boolean', title: 'Deliver partial results if some chunks fail' }
  }
}

/** Whether this is a URL that the coordinator can fetch. */
export const isAddress = (text: string): boolean => /^(s3|gs|az|https?):\/\/[^/]/.test(text)

export const isBucketAddress = (text = ''): boolean => /^(s3|gs|az):\/\/[^/]/.test(text)

/** The destination that applies, and the settings that go with it. A copied job has `direct`, but no destination. */
function outputOf({ address, destination, config }: Pick<Draft, 'address' | 'destination' | 'config'>) {
  if (isBucketAddress(address) && isBucketAddress(destination)) return { destination, config }
  const { direct: _, ...rest } = config
  return { destination: undefined, config: rest }
}

/** @param app the app to run; for a command, its generated app */
export function bodyOf({ name, kind, command, ...draft }: Draft, app: string, files: readonly SentFile[]) {
  const { template, partitioner, assembler, params, address, secret } = draft
  const { destination, config } = outputOf(draft)
  const secretId = secret === '' ? undefined : secret
  const title = name === '' ? command.trim().split('\n', 1)[0]?.slice(0, 80) : name
  return {
    app,
    partitioner,
    assembler,
    params,
    config,
    ...(kind === 'command' ? { description: command, name: title } : { description: draft.description }),
    ...(name === '' ? {} : { name }),
    ...(kind === 'command' || template === '' ? {} : { templateId: template }),
    ...(draft.reuse === undefined ? {} : { reuse: draft.reuse }),
    ...(files.length === 0 ? {} : { files }),
    assets: kind === 'app' && Object.keys(draft.assets ?? {}).length > 0 ? draft.assets : undefined,
    inputFrom: files.length > 0 || isAddress(address) ? undefined : draft.inputFrom,
    dataSource: isAddress(address) ? locationOf(address, secretId) : undefined,
    dataDestination: destination === undefined ? undefined : locationOf(destination, secretId)
  }
}

/** Strings that `--param` would parse as JSON unless quoted. */
const LIKE_JSON = /^\s*(["[{]|([-+.\deE]+|true|false|null)\s*$)/

export function commandOf(draft: Draft, files: readonly NamedFile[]): string {
  const { name, kind, command, app, partitioner, assembler, params, address, secret } = draft
  const { destination, config } = outputOf(draft)
  // Another user's job or template may give a local path as URL or block, which the CLI would upload.
  const input = isAddress(address) ? [quoted(address)] : files.map(file => quoted(file.name))
  const block = (tag: string, missing: string): string => (/^[\w-][\w@:.-]*$/.test(tag) ? tag : missing)
  if (kind === 'command')
    return `nightshift map ${input.length === 0 ? 'FILE' : input.join(' ')} -- ${quoted(`(${command}) < {}`)}`
  const option = (key: string, value: unknown): string => {
    const text = typeof value === 'string' && !LIKE_JSON.test(value) ? value : JSON.stringify(value)
    return `--param ${quoted(`${key}=${text}`)}`
  }
  return [
    `nightshift job run --app ${block(app, 'APP')}`,
    ...(name === '' ? [] : [`--name ${quoted(name)}`]),
    ...(partitioner === 'passthrough' ? [] : [`--partitioner ${block(partitioner, 'ENGINE')}`]),
    ...(assembler === 'passthrough' ? [] : [`--assembler ${block(assembler, 'ENGINE')}`]),
    ...Object.entries(params.app).map(([key, value]) => option(`app.${key}`, value)),
    ...Object.entries(params.partitioner).map(([key, value]) => option(`partitioner.${key}`, value)),
    ...Object.entries(params.assembler).map(([key, value]) => option(`assembler.${key}`, value)),
    ...settingFlags({ ...config, assets: draft.assets }),
    ...(draft.reuse === undefined ? [] : [`--reuse ${draft.reuse}`]),
    ...input.map(file => `--input ${file}`),
    ...(destination === undefined ? [] : [`--out ${quoted(destination)}`]),
    ...(!isAddress(address) || secret === '' ? [] : [`--secret ${quoted(secret)}`])
  ].join(' \\\n  ')
}

/** A job's settings as options of the command line. */
export function settingFlags({ assets = {}, ...config }: Values): readonly string[] {
  // Setting names are untrusted too.
  const flag = (key: string): string => quoted(`--${key.replaceAll(/[A-Z]/g, letter => `-${letter.toLowerCase()}`)}`)
  // Prevents argument injection: after a boolean flag, a value like "--out=…" would parse as an option.
  const setting = (key: string, value: string): string =>
    key === 'memoryMiB'
      ? setting('memory', `${value}M`)
      : `${flag(key)}${/^\w/.test(value) ? ' ' : '='}${quoted(value)}`
  return [
    ...Object.entries(assets as AssetChoices).map(([slot, name]) => `--asset ${quoted(`${slot}=${name}`)}`),
    ...Object.entries(config).flatMap(([key, value]) =>
      value === false ? [] : [value === true ? flag(key) : setting(key, String(value))]
    )
  ]
}
