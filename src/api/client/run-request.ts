import { basename } from 'node:path'
import { Readable } from 'node:stream'
import { type BlockFolder, readBlock } from '../../blocks/block-folder.ts'
import { isRemote, locationOf } from '../../model/address.ts'
import type { BlockKind, DataLocation, Template } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { openSource } from '../../sources/input-files.ts'
import type { ApiClient } from './api-client.ts'
import { requireIsolation } from './isolation.ts'
import type { JobRequest } from './nightshift.ts'
import { sentBlock, sentFiles } from './sent-files.ts'
import { uploadBlock, uploadFile } from './uploads.ts'

/** What `run` takes: a job whose app and data may be on this machine. */
export interface RunRequest extends Omit<JobRequest, 'jobId' | 'run' | 'files'> {
  /** a file, a folder or an address such as `s3://bucket/logs/*.gz`; or the data itself */
  readonly input?: string | Uint8Array | AsyncIterable<Uint8Array>
  /** an address such as `s3://bucket/results/`; without it the coordinator keeps the output for you */
  readonly output?: string
  /** the stored secret for these addresses */
  readonly secret?: string
  /** sends hidden files of the input and the app to machines of others too; without it they are left out there */
  readonly hidden?: boolean
  /** sends folders to a local cluster without isolation too, where they can do everything you can */
  readonly allowProcessIsolation?: boolean
}

/** Uploads what a job needs of this machine, and names it as the coordinator knows it. */
export async function requestOf(
  client: ApiClient,
  { input, output, secret, hidden = false, allowProcessIsolation, ...request }: RunRequest
): Promise<JobRequest> {
  const dataSource = typeof input === 'string' ? locationOf(input, secret) : undefined
  const dataDestination = output === undefined ? undefined : locationOf(output, secret)
  if (output !== undefined && dataDestination === undefined)
    throw new NightshiftError('NS_E_USAGE', `${output} is no address that the coordinator can write to`, {
      remedy: 'leave it out, and save the results: for (const file of await job.results()) await file.save(PATH)'
    })
  const isOfHere = typeof input === 'string' && dataSource === undefined
  const toAddress = isOfHere && (output !== undefined || (await goesToAddress(client, request)))
  return {
    ...(await withBlocks(client, request, { withHidden: hidden, allowProcessIsolation })),
    ...(input === undefined || dataSource !== undefined
      ? {}
      : { files: await uploaded(client, input, { trust: request.config?.trust, withHidden: hidden, toAddress }) }),
    ...(dataSource === undefined ? {} : { dataSource }),
    ...(dataDestination === undefined ? {} : { dataDestination })
  }
}

/** Whether the result goes to an address, by the request or by the template that it names. */
async function goesToAddress(client: ApiClient, { dataDestination, templateId = '' }: JobRequest): Promise<boolean> {
  if (dataDestination !== undefined) return isRemote(dataDestination)
  if (templateId === '') return false
  const path = `/v1/dev/templates/${encodeURIComponent(templateId)}`
  const stored = await client.get<{ readonly dataDestination: DataLocation | null }>(path)
  return stored.dataDestination !== null && isRemote(stored.dataDestination)
}

async function uploaded(
  client: ApiClient,
  input: NonNullable<RunRequest['input']>,
  options: Omit<Parameters<typeof sentFiles>[2], 'input'>
): Promise<FileRef[]> {
  if (typeof input !== 'string') {
    const data = input instanceof Uint8Array ? Readable.from([input]) : input
    return [{ path: 'data.bin', ...(await client.upload(data)) }]
  }
  const source = await openSource(input)
  try {
    const refs: FileRef[] = []
    const { sent, leftOut } = await sentFiles(client, source.files, { ...options, input })
    warnOfHidden(input, leftOut)
    for (const file of sent) refs.push(await uploadFile(client, file, undefined))
    return refs
  } finally {
    await source.close()
  }
}

function warnOfHidden(dir: string, leftOut: readonly Pick<FileRef, 'path'>[]): void {
  if (leftOut[0] === undefined) return
  process.emitWarning(
    `${leftOut.length} hidden files of ${dir}, such as ${leftOut[0].path}, ` +
      'were not sent, as machines of others may get them; "hidden: true" sends them'
  )
}

type BlockOptions = Parameters<typeof sentBlock>[2] & Pick<RunRequest, 'allowProcessIsolation'>

/**
 * For programs, which are told by a warning of the process what is left out.
 * @throws as `requireIsolation`
 */
export async function sentBlockWithWarning(
  client: ApiClient,
  folder: BlockFolder,
  options: BlockOptions
): Promise<BlockFolder> {
  if (options.allowProcessIsolation !== true) await requireIsolation(client, folder)
  const { sent, leftOut } = await sentBlock(client, folder, options)
  warnOfHidden(sent.dir, leftOut)
  return sent
}

/** Uploads blocks that are folders. What the template of an app says holds where the request says nothing. */
async function withBlocks(
  client: ApiClient,
  request: JobRequest,
  options: Omit<BlockOptions, 'trust'>
): Promise<JobRequest> {
  const named: { [K in BlockKind]?: string } = {}
  let template: Template | undefined
  for (const kind of ['app', 'partitioner', 'assembler'] as const) {
    const name = request[kind]
    if (name === undefined || !/^\.|[/\\]/.test(name)) continue
    const folder = await readBlock(name, kind)
    // the folder may be a stranger's, and must not open up what a stored template keeps private
    if (kind === 'app' && (request.templateId ?? '') === '') template = folder.template
    const trust = request.config?.trust ?? template?.config.trust
    const sent = await sentBlockWithWarning(client, folder, { ...options, trust })
    named[kind] = `sha256:${(await uploadBlock(client, sent, false)).hash}`
  }
  const { id, params, config, ...usual } = template ?? {}
  const name = request.name ?? id ?? (request.app === undefined ? undefined : basename(request.app))
  const wanted = Object.entries<unknown>(request.config ?? {}).filter(([, value]) => (value ?? undefined) !== undefined)
  return {
    ...usual,
    ...request,
    ...named,
    ...(name === undefined ? {} : { name }),
    params: { ...params, ...request.params },
    config: { ...config, ...Object.fromEntries(wanted) }
  }
}
