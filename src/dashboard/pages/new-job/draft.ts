import { addressOf, locationOf } from '../../../model/address.ts'
import type { DataLocation } from '../../../model/block.ts'
import { withoutMoney } from '../../../model/bytechip.ts'
import type { SentFile } from '../../connection.ts'
import type { ListedJob, JsonSchema } from '../../data.ts'
import { quotedForPasting } from '../../parts/command.tsx'
import type { Values } from '../../parts/schema-form.tsx'
import { commandOfJob } from './command-app.ts'

/** A job as it is filled in. */
export interface Draft {
  readonly name: string
  /** the template that it came from, unless something of that was taken out */
  readonly template: string
  /** what is run: an app of the coordinator, or a command that is typed here */
  readonly kind: 'command' | 'app'
  readonly command: string
  readonly app: string
  readonly partitioner: string
  readonly assembler: string
  readonly params: { readonly partitioner: Values; readonly app: Values; readonly assembler: Values }
  readonly config: Values
  /** where the input is, when it is not sent from here: `s3://bucket/logs/*.gz` */
  readonly address: string
  /** the stored key to get in there */
  readonly secret: string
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

/** @param userId who fills it in: what another user named gets no key of theirs, no data of a template, no price */
export function draftOf(job: ListedJob, userId: string | undefined): Draft {
  const { name, appId, templateId: template, params, config, run, dataSource } = job
  const command = commandOfJob(job)
  const isOwn = job.templateInfo.owner === userId
  // one from a folder has its hash alone: any member can push another under its name
  const engine = (kind: 'partitioner' | 'assembler'): string =>
    isOwn && job.templateInfo[kind].startsWith('sha256:') ? job.templateInfo[kind] : (run?.[kind] ?? 'passthrough')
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
    ...whereIs(dataSource),
    ...(isOwn ? {} : { secret: '', template: '', config: withoutMoney(config) })
  }
}

/** The address of data that the coordinator reads itself, and the key to get in there. */
export function whereIs(dataSource: DataLocation | null | undefined): Pick<Draft, 'address' | 'secret'> {
  const address = dataSource ? addressOf(dataSource) : undefined
  const secret = dataSource?.params?.['secretId']
  return { address: address ?? '', secret: typeof secret === 'string' ? secret : '' }
}

/**
 * The draft's data at another address. It is tried while it is typed, and a web server is shown the key itself: so that
 * goes when the server changes, which may be a stranger's with half of the name.
 */
export function movedTo(address: string, before: Pick<Draft, 'address' | 'secret'>): Pick<Draft, 'address' | 'secret'> {
  const serverOf = (text: string): string | undefined => /^https?:[/\\]*[^/]*/.exec(text)?.[0]
  const server = serverOf(address)
  return { address, secret: server === undefined || server === serverOf(before.address) ? before.secret : '' }
}

/** Pieces that a text is cut into for a command, when no size is named: enough for some machines to share. */
const PIECES = 24
const LEAST_BYTES = 10_000

/** How the input of a command is cut: text by lines, and everything else by files. */
export function usualCut(files: readonly File[]): Pick<Draft, 'partitioner' | 'assembler'> & { readonly cut: Values } {
  const [file] = files
  const isText = files.length === 1 && file !== undefined && /^$|text|json|xml|csv/.test(file.type)
  if (!isText) return { partitioner: 'passthrough', assembler: files.length > 1 ? 'passthrough' : 'concat', cut: {} }
  const size = String(Math.max(LEAST_BYTES, Math.ceil(file.size / PIECES)))
  return { partitioner: 'lines', assembler: 'concat', cut: { size } }
}

export const JOB_LIMITS_FORM: JsonSchema = {
  properties: {
    budget: { type: 'string', title: 'Most it may cost', description: 'ByteChips; what is left comes back' },
    trust: {
      enum: ['open', 'verified', 'private', 'local'],
      default: 'open',
      title: 'Who may run it',
      description: 'Anybody; those who proved themselves; machines you named; only this coordinator'
    },
    taskTimeout: { type: 'integer', minimum: 1, title: 'Longest run of a chunk', description: 'seconds', default: 300 },
    retries: { type: 'integer', minimum: 0, maximum: 100, title: 'Further tries of a chunk that fails', default: 5 },
    allowWasm: { type: 'boolean', title: 'Run it without containers where that works' },
    allowPartial: { type: 'boolean', title: 'Deliver what succeeded when some chunks fail' }
  }
}

/** True for what the coordinator itself can read. */
export const isAddress = (text: string): boolean => /^(s3|gs|az|https?):\/\/[^/]/.test(text)

/** @param app what the job runs: for a command the app that was made of it */
export function bodyOf({ name, kind, command, ...draft }: Draft, app: string, files: readonly SentFile[]): object {
  const { template, partitioner, assembler, params, config, address, secret } = draft
  const title = name === '' ? command.trim().split('\n', 1)[0]?.slice(0, 80) : name
  return {
    app,
    partitioner,
    assembler,
    params,
    config,
    ...(kind === 'command' ? { description: command, name: title } : {}),
    ...(name === '' ? {} : { name }),
    ...(kind === 'command' || template === '' ? {} : { templateId: template }),
    ...(files.length === 0 ? {} : { files }),
    ...(isAddress(address) ? { dataSource: locationOf(address, secret === '' ? undefined : secret) } : {})
  }
}

/** Without quotes `--param` would not take such a value for a text. */
const LIKE_JSON = /^\s*(["[{]|([-+.\deE]+|true|false|null)\s*$)/

/** The same job for a terminal. */
export function commandOf(draft: Draft, files: readonly File[]): string {
  const { name, kind, command, app, partitioner, assembler, params, config, address, secret } = draft
  // a job or template of another user may have a path in place of an address or a block: the command would send it
  const input = isAddress(address) ? [quotedForPasting(address)] : files.map(file => quotedForPasting(file.name))
  const block = (tag: string, missing: string): string => (/^[\w-][\w@:.-]*$/.test(tag) ? tag : missing)
  if (kind === 'command')
    return `nightshift map ${input.length === 0 ? 'FILE' : input.join(' ')} -- ${quotedForPasting(`(${command}) < {}`)}`
  const option = (key: string, value: unknown): string => {
    const text = typeof value === 'string' && !LIKE_JSON.test(value) ? value : JSON.stringify(value)
    return `--param ${quotedForPasting(`${key}=${text}`)}`
  }
  // settings, too, come from templates and jobs of others
  const flag = (key: string): string =>
    quotedForPasting(`--${key.replaceAll(/[A-Z]/g, letter => `-${letter.toLowerCase()}`)}`)
  // behind an option that takes no value, one like "--out=…" would be an option of its own
  const setting = (key: string, value: string): string =>
    `${flag(key)}${/^\w/.test(value) ? ' ' : '='}${quotedForPasting(value)}`
  return [
    `nightshift job run --app ${block(app, 'APP')}`,
    ...(name === '' ? [] : [`--name ${quotedForPasting(name)}`]),
    ...(partitioner === 'passthrough' ? [] : [`--partitioner ${block(partitioner, 'ENGINE')}`]),
    ...(assembler === 'passthrough' ? [] : [`--assembler ${block(assembler, 'ENGINE')}`]),
    ...Object.entries(params.app).map(([key, value]) => option(`app.${key}`, value)),
    ...Object.entries(params.partitioner).map(([key, value]) => option(`partitioner.${key}`, value)),
    ...Object.entries(params.assembler).map(([key, value]) => option(`assembler.${key}`, value)),
    ...Object.entries(config).flatMap(([key, value]) =>
      value === false ? [] : [value === true ? flag(key) : setting(key, String(value))]
    ),
    ...input.map(file => `--input ${file}`),
    ...(!isAddress(address) || secret === '' ? [] : [`--secret ${quotedForPasting(secret)}`])
  ].join(' \\\n  ')
}
