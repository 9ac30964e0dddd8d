import { basename, resolve } from 'node:path'
import type { ApiClient } from '../client/api-client.ts'
import { requireIsolation } from '../client/isolation.ts'
import type { JobRequest } from '../client/jobs-api.ts'
import { type BlockDirectory, requireFittingTemplate } from '../../data/blocks/block-directory.ts'
import { fieldsOfTemplate, withDefaults, withoutAlternatives } from '../../data/blocks/request-defaults.ts'
import { realLocation, RootedDir } from '../../fs/rooted-dir.ts'
import { locationOf } from '../../model/address.ts'
import type { BlockKind } from '../../model/block.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { UNATTENDED } from '../frontend.ts'
import { buildJob, type JobIntent } from './build-job.ts'
import { sendableBlock } from './sending.ts'
import { readBlockDir } from './block-name.ts'

/** The argument of `run`: a job whose app and data may be local. */
export interface RunRequest extends Omit<JobRequest, 'jobId' | 'run' | 'files'> {
  /** a file, a directory, a URL such as `s3://bucket/logs/*.gz`, `job:ID` for a job's output, or the data itself */
  readonly input?: string | Uint8Array | AsyncIterable<Uint8Array>
  /** a URL such as `s3://bucket/results/`; by default the coordinator stores the output */
  readonly output?: string
  /** by directory below `ASSETS_DIR`: an asset's name, a path such as `./checkpoint`, `hf:OWNER/NAME` or a URL */
  readonly assets?: Record<string, string>
  /** the stored secret for these URLs */
  readonly secret?: string
  /** whether untrusted machines get hidden files of the input and app; if there are some, it must be given */
  readonly hidden?: boolean
  /** allow blocks on a local cluster without isolation, where they run with your privileges */
  readonly allowProcessIsolation?: boolean
}

/** Uploads a job's local blocks and input, and returns the request to submit. */
export async function requestOf(
  client: ApiClient,
  { input, output, secret, hidden, allowProcessIsolation, ...request }: RunRequest,
  intent?: JobIntent
): Promise<JobRequest> {
  const dataSource = typeof input === 'string' ? locationOf(input, secret) : undefined
  const dataDestination = output === undefined ? undefined : locationOf(output, secret)
  if (output !== undefined && dataDestination === undefined)
    throw new NightshiftError('NS_E_USAGE', `${output} is not a URL that the coordinator can write to`, {
      remedy: 'leave it out, and save the results: for (const file of await job.results()) await file.save(PATH)'
    })
  const app = await blockNamed(request.app, 'app')
  const blockDir = typeof app === 'object' ? app : undefined
  // A downloaded app's template must not weaken the privacy settings of a stored template.
  const template = (request.templateId ?? '') === '' ? blockDir?.template : undefined
  if (blockDir !== undefined && template !== undefined) requireFittingTemplate(blockDir, request)
  const filled = withDefaults(request, withoutAlternatives(request, fieldsOfTemplate(template)))
  const engine = async (kind: 'partitioner' | 'assembler'): Promise<string | BlockDirectory | undefined> => {
    const name = filled[kind]
    if (request[kind] !== undefined || blockDir === undefined) return await blockNamed(name, kind)
    if (name?.startsWith('./') !== true) return name
    const dir = resolve(blockDir.dir, name)
    return new RootedDir(blockDir.dir).contains(realLocation(dir)) ? await readBlockDir(UNATTENDED, dir, kind) : name
  }
  const job = {
    ...filled,
    name: filled.name ?? (request.app === undefined ? undefined : basename(request.app)),
    app,
    partitioner: await engine('partitioner'),
    assembler: await engine('assembler'),
    // empty parameters would replace those of a stored template
    params: template === undefined ? request.params : filled.params,
    ...(dataSource === undefined ? { input } : { dataSource }),
    ...(dataDestination === undefined ? {} : { dataDestination })
  }
  return await buildJob(client, job, {
    intent,
    frontend: UNATTENDED,
    hidden,
    secret,
    trust: request.config?.trust,
    approve: async block => (allowProcessIsolation === true ? undefined : await requireIsolation(client, block)),
    onPullError: warnOfPull
  })
}

/** A directory as `blocks.push` sends it. */
export async function pushedBlock(
  client: ApiClient,
  dir: string,
  { hidden, allowProcessIsolation }: Pick<RunRequest, 'hidden' | 'allowProcessIsolation'>
): Promise<BlockDirectory> {
  const blockDir = await readBlockDir(UNATTENDED, dir)
  if (allowProcessIsolation !== true) await requireIsolation(client, blockDir)
  return await sendableBlock(client, blockDir, { frontend: UNATTENDED, hidden })
}

async function blockNamed(name: string | undefined, kind: BlockKind): Promise<string | BlockDirectory | undefined> {
  return name !== undefined && /^\.|[/\\]/.test(name) ? await readBlockDir(UNATTENDED, name, kind) : name
}

function warnOfPull(error: unknown): void {
  const { message, remedy } = asNightshiftError(error)
  UNATTENDED.warn(`the image was not pulled beforehand: ${message}; ${remedy}`)
}
