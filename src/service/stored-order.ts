import { schemaCheck } from '../data/blocks/json-file.ts'
import type { JobAccess } from '../coordinator/access/jobs.ts'
import { isRemote, kindOf } from '../model/address.ts'
import type { Block, DataLocation } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'
import { type EngineChoice, type Submission, SubmissionSchema } from '../model/job.ts'
import type { JobView } from '../model/job-view.ts'
import { describeErrors } from '../util/schema-errors.ts'
import { pick } from '../util/pick.ts'
import type { AssetRequest } from '../model/asset.ts'

export type Params = Readonly<Record<string, unknown>>

/** A job request. It is editable until started; from then on a job with the same id exists. */
export interface Order extends AssetRequest {
  readonly id: string
  readonly user: string
  readonly createdAt: number
  readonly name: string
  readonly description: string
  /** empty if no template was used */
  readonly templateId: string
  readonly app: string
  readonly partitioner: string
  readonly assembler: string
  readonly params: { readonly partitioner: Params; readonly app: Params; readonly assembler: Params }
  readonly dataSource?: DataLocation
  readonly dataDestination?: DataLocation
  /** previously uploaded input */
  readonly files?: readonly FileRef[]
  /** jobs that must complete first, as the user named them */
  readonly after?: readonly string[]
  /** the job whose output is the input */
  readonly inputFrom?: string
  /** the job whose results are taken over */
  readonly reuse?: string
  /** job settings; unknown ones are ignored */
  readonly config: Params
  /** if set and no job exists, the job was removed */
  readonly isStarted?: true
  /** additional memory used by its job */
  readonly jobBytes?: number
}

/** Fields of an order that a user sends. What is left out comes from the template. */
export type OrderChange = {
  readonly [K in keyof Omit<Order, 'id' | 'user' | 'createdAt' | 'params' | 'isStarted' | 'jobBytes'>]?: Order[K]
} & { readonly params?: { readonly [K in keyof Order['params']]?: Params } }

/** An order, and its job once it runs. */
export interface OrderedJob {
  readonly order: Order
  readonly job?: JobView
  /** when the job entered each state, where known */
  readonly entered?: ReturnType<JobAccess['entered']>
}

/** Rejects the temporary bucket as a source. ByteNite's examples use it so, but the job would have no input. */
export function requireSource({ dataSource }: Pick<OrderChange, 'dataSource'>): void {
  if (dataSource !== undefined && kindOf(dataSource) === 'bucket')
    throw new NightshiftError('NS_E_CONFIG', 'the temporary bucket takes results, and has no input for a job', {
      remedy: 'name it as dataDestination; for a file of yours use the dataSource "file", which takes an upload'
    })
}

/** Replaces parameters per block. */
export function mergeOrderParams(
  base: Order['params'] | undefined,
  change: OrderChange['params'] = {}
): Order['params'] {
  return { partitioner: {}, app: {}, assembler: {}, ...base, ...change }
}

/** Synthesizes an order for a job submitted without one. */
export function orderOf(id: string, { user, createdAt, spec }: ReturnType<JobAccess['submitted']>): Order {
  const { name, description, app, partitioner, assembler, params, config } = spec
  const tagOf = ({ manifest }: Block): string => `${manifest.name}@${manifest.version}`
  const nameOf = (engine: EngineChoice): string => ('builtin' in engine ? engine.builtin : tagOf(engine.block))
  return {
    id,
    user,
    createdAt,
    name,
    description,
    templateId: '',
    app: tagOf(app),
    partitioner: nameOf(partitioner),
    assembler: nameOf(assembler),
    params,
    ...pick(spec, ['dataSource', 'dataDestination']),
    config,
    isStarted: true
  }
}

export function orderOfCommands({ id, user, createdAt, name, app, partitioner, assembler, priority }: JobView): Order {
  const pipeline = {
    app,
    partitioner,
    assembler,
    params: mergeOrderParams(undefined),
    config: { trust: 'private', priority }
  }
  return { id, user, createdAt, name, description: '', templateId: '', ...pipeline, isStarted: true }
}

const checkRequest = schemaCheck(SubmissionSchema)
const CONFIG_KEYS = Object.keys(SubmissionSchema.properties.config.properties)

/** Converts an order to a submission. Throws NS_E_CONFIG listing every invalid field. */
export function submissionOf(order: Order): Submission {
  const { name, description, app, partitioner, assembler, params, files = [], dataSource, dataDestination } = order
  const request = {
    name: name || order.id,
    description,
    app,
    partitioner,
    assembler,
    params,
    source: files,
    ...pick(order, ['assets', 'shareAssets']),
    ...(dataSource !== undefined && (isRemote(dataSource) || kindOf(dataSource) === 'file') ? { dataSource } : {}),
    ...(dataDestination !== undefined && isRemote(dataDestination) ? { dataDestination } : {}),
    config: Object.fromEntries(Object.entries(order.config).filter(([key]) => CONFIG_KEYS.includes(key)))
  }
  const errors = checkRequest(request)
  if (errors === undefined) return request as unknown as Submission
  throw new NightshiftError('NS_E_CONFIG', `the job cannot run like this: ${describeErrors(errors)}`)
}
