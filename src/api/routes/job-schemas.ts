import { type Static, type TOptional, type TSchema, Type } from '@sinclair/typebox'
import { kindOf } from '../../model/address.ts'
import { DataLocationSchema, ParamsSchema } from '../../model/block.ts'
import { FileRefSchema } from '../../model/files.ts'
import { ABORT_AFTER, JobName, Predecessors, SubmissionSchema } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { JobViewSchema } from '../../model/job-view.ts'
import { LIMITS } from '../../model/limits.ts'
import { JOB_ID_PATTERN } from '../../model/task.ts'
import type { Order, OrderChange, OrderedJob } from '../../service/stored-order.ts'
import { Time, timeOf } from './common-schemas.ts'
import { pick } from '../../util/pick.ts'
import { CHANGEABLE_SETTINGS } from '../../model/job-settings.ts'
import { ManifestSchema } from '../../model/block.ts'
import { ASSET_REQUEST } from '../../model/asset.ts'

/** ByteNite's name for each job state. */
const STATES: Readonly<Record<string, string>> = {
  DRAFT: 'JOB_STATE_NEW',
  SUBMITTED: 'JOB_STATE_STARTED',
  PARTITIONING: 'JOB_STATE_PARTITIONING',
  RUNNING: 'JOB_STATE_PARTITIONED',
  STALLED: 'JOB_STATE_PARTITIONED',
  SETTLING: 'JOB_STATE_TASKS_COMPLETED',
  ASSEMBLING: 'JOB_STATE_MERGING',
  DELIVERING: 'JOB_STATE_DOWNLOADING',
  COMPLETED: 'JOB_STATE_COMPLETE',
  FAILED: 'JOB_STATE_FAILED',
  // ByteNite clients poll until they see COMPLETE or FAILED.
  CANCELLED: 'JOB_STATE_FAILED'
}

/** The internal states that match a ByteNite or internal state name. */
export function statesNamed(name: string): readonly string[] {
  const wanted = name.toUpperCase()
  return Object.entries(STATES).flatMap(([own, published]) =>
    own === wanted || published === wanted || published === `JOB_STATE_${wanted}` ? [own] : []
  )
}

const Location = Type.Union([DataLocationSchema, Type.Null()])

const TemplateInfo = Type.Object({
  id: Type.String(),
  owner: Type.String(),
  description: Type.String(),
  app: Type.String(),
  partitioner: Type.String(),
  assembler: Type.String()
})

export const JobSchema = Type.Object(
  {
    id: Type.String(),
    templateId: Type.String(),
    templateInfo: TemplateInfo,
    appId: Type.String(),
    name: Type.String(),
    description: Type.String(),
    state: Type.String({ enum: [...new Set(Object.values(STATES))] }),
    stateTimestamps: Type.Record(Type.String(), Type.String()),
    dataSource: Location,
    dataDestination: Location,
    params: Type.Object({
      preset: Type.String(),
      partitioner: ParamsSchema,
      app: ParamsSchema,
      assembler: ParamsSchema
    }),
    config: Type.Record(Type.String(), Type.Unknown()),
    priority: Type.String(),
    regions: Type.Object({ blacklist: Type.Array(Type.String()), whitelist: Type.Array(Type.String()) }),
    createdAt: Time,
    startAt: Time,
    startedAt: Time,
    submittedAt: Time,
    endedAt: Time,
    completedAt: Time,
    deletedAt: Time,
    duration: Type.Number({ description: 'seconds' }),
    paymentAmount: Type.Number({ description: 'ByteChips' }),
    numChunks: Type.Integer(),
    numUnitsEstimation: Type.String(),
    errorMessage: Type.String(),
    run: Type.Union([JobViewSchema, Type.Null()], {
      description: 'how the job runs: chunks, cost, rate, checks, and why it waits; null before it runs'
    })
  },
  { description: 'A job' }
)

export const JobReply = Type.Object({
  job: JobSchema,
  templateInfo: TemplateInfo,
  warnings: Type.Array(Type.String(), { description: 'fields of the request that were ignored' })
})

export function jobReply(
  ordered: OrderedJob,
  { uploadUrl, ignored = '' }: { readonly uploadUrl?: string; readonly ignored?: string } = {}
): Static<typeof JobReply> {
  const job = publishedJob(ordered, uploadUrl)
  return { job, templateInfo: job.templateInfo, warnings: ignored === '' ? [] : [ignored] }
}

export function publishedJob({ order, job, entered = {} }: OrderedJob, uploadUrl?: string): Static<typeof JobSchema> {
  const startedAt = timeOf(job?.createdAt)
  const endedAt = timeOf(job?.endedAt)
  const state = STATES[job?.state ?? 'DRAFT'] ?? 'JOB_STATE_NEW'
  const { user: owner, templateId, description, app, partitioner, assembler } = order
  return {
    id: order.id,
    templateId,
    templateInfo: { id: templateId, owner, description, app, partitioner, assembler },
    appId: app,
    name: order.name,
    description,
    state,
    stateTimestamps: {
      JOB_STATE_NEW: new Date(order.createdAt).toISOString(),
      ...Object.fromEntries<string>(
        Object.entries(entered).map(([own, at]) => [STATES[own] ?? own, new Date(at).toISOString()])
      )
    },
    dataSource: shownLocation(order.dataSource, uploadUrl),
    dataDestination: shownLocation(order.dataDestination),
    params: { preset: '', ...order.params },
    config: order.config,
    priority: 'EXECUTION_PRIORITY_UNDEFINED',
    regions: { blacklist: [], whitelist: [] },
    createdAt: timeOf(order.createdAt),
    startAt: null,
    submittedAt: startedAt,
    startedAt,
    endedAt,
    completedAt: endedAt,
    deletedAt: null,
    duration: job === undefined ? 0 : ((job.endedAt ?? Date.now()) - job.createdAt) / 1000,
    paymentAmount: Number(job?.cost ?? 0),
    numChunks: job?.chunks.total ?? 0,
    numUnitsEstimation: String(job?.chunks.total ?? 0),
    errorMessage: errorOf(job),
    run: job ?? null
  }
}

/** Size limit for the immutable fields repeated in each job update. */
const MAX_REPEATED_CHARS = 16 * 1024
const isLong = new WeakMap<Order, boolean>()

/**
 * A job update. Large immutable fields are omitted, since updates go out several times per second and are buffered per
 * reader.
 */
export function jobUpdateView(ordered: OrderedJob): Partial<Static<typeof JobSchema>> {
  const { order } = ordered
  const { params, config, dataSource, dataDestination, ...rest } = publishedJob(ordered)
  const same = { params, config, dataSource, dataDestination }
  if (!isLong.has(order)) isLong.set(order, JSON.stringify(same).length > MAX_REPEATED_CHARS)
  return isLong.get(order) === true ? rest : { ...rest, ...same }
}

function errorOf(job: JobView | undefined): string {
  if (job?.error === undefined) return ''
  return job.error.remedy === undefined ? job.error.message : `${job.error.message}. ${job.error.remedy}`
}

function shownLocation(location: Order['dataSource'], tempUrl?: string): Static<typeof Location> {
  if (location === undefined) return null
  const { sealedKey: _, ...params } = location.params ?? {}
  if (kindOf(location) === 'file') Object.assign(params, { tempUrl: tempUrl ?? '', name: params['name'] ?? '' })
  return { ...location, params }
}

type Settings = (typeof SubmissionSchema.properties.config)['properties']
/** Schema defaults are stripped, so that omitted settings come from the template. */
const settings = Object.fromEntries(
  Object.entries<TSchema>(SubmissionSchema.properties.config.properties).map(([name, { default: _, ...schema }]) => [
    name,
    Type.Optional(schema as TSchema)
  ])
) as { readonly [K in keyof Settings]: TOptional<Settings[K]> }
const Config = Type.Object(
  {
    ...settings,
    maxTaskRetries: Type.Optional(Type.Integer({ minimum: 0, maximum: 100, description: 'the published "retries"' }))
  },
  {
    description:
      'Limits and preferences. Times are seconds, amounts are ByteChips in decimal text; ' +
      '"nightshift job run --help" explains each'
  }
)

/** What can be changed after a job has started. */
export const SettingsInput = Type.Object(pick(settings, CHANGEABLE_SETTINGS), { additionalProperties: false })

export const StopQuery = Type.Object({
  after: Type.Optional(
    Type.Union(
      ABORT_AFTER.map(after => Type.Literal(after)),
      { description: 'checks: finished runs are checked and paid first; runs: running tasks finish too' }
    )
  )
})

const LOCATION_HELP =
  '"s3", "gcs" or "azure" with the params bucketName, name (a file, a directory/ or a pattern), secretId, and for S3 ' +
  'cloudRegion and endpoint; "url" with url, and secretId of a secret of the type "http"; "file" for an upload'
const jobFields = {
  templateId: Type.Optional(Type.String({ maxLength: 160, description: 'what to run; or name app and engines' })),
  app: Type.Optional(Type.String({ maxLength: 160, description: 'a tag, or sha256:<hash> of a pushed block' })),
  partitioner: Type.Optional(Type.String({ maxLength: 160 })),
  assembler: Type.Optional(Type.String({ maxLength: 160 })),
  name: Type.Optional(Type.String({ maxLength: 200 })),
  description: Type.Optional(Type.String({ maxLength: 4096 })),
  dataSource: Type.Optional<typeof DataLocationSchema>({ ...DataLocationSchema, description: LOCATION_HELP }),
  dataDestination: Type.Optional<typeof DataLocationSchema>({
    ...DataLocationSchema,
    description: 'where the results go: a bucket, named as in dataSource; default: they stay here'
  }),
  files: Type.Optional(
    Type.Array(FileRefSchema, { maxItems: 100_000, description: 'input that was sent to /content before' })
  ),
  after: Type.Optional(Predecessors),
  inputFrom: Type.Optional<typeof JobName>({
    ...JobName,
    description: 'a job of yours whose output is the input; this one waits for it'
  }),
  reuse: Type.Optional<typeof JobName>({
    ...JobName,
    description: 'an ended job of yours whose results are taken over; without app and template, it is repeated'
  }),
  params: Type.Optional(
    Type.Object({
      partitioner: Type.Optional(ParamsSchema),
      app: Type.Optional(ParamsSchema),
      assembler: Type.Optional(ParamsSchema)
    })
  ),
  ...ASSET_REQUEST,
  config: Type.Optional(Config)
}
export const JobChange = Type.Object(jobFields, { description: 'Job definition' })

export const JobInput = Type.Object(
  {
    ...jobFields,
    jobId: Type.Optional(
      Type.String({
        pattern: `${JOB_ID_PATTERN.source}|^$`,
        examples: ['j-abcdefghijklmnop'],
        description: 'client-chosen id, which makes the request idempotent'
      })
    ),
    run: Type.Optional(Type.Boolean({ description: 'run it at once; default: it waits for /jobs/{id}/run' }))
  },
  { description: 'A job to create' }
)

const UnsentBlock = Type.Optional(
  Type.Object({ manifest: ManifestSchema, paramsSchema: Type.Optional(Type.Record(Type.String(), Type.Unknown())) })
)

export const CheckInput = Type.Object({
  ...JobInput.properties,
  unsent: Type.Optional(
    Type.Object(
      { app: UnsentBlock, partitioner: UnsentBlock, assembler: UnsentBlock },
      { additionalProperties: false, description: 'blocks that are not pushed yet; they replace those that are named' }
    )
  )
})

export const PlanInput = Type.Object({
  ...jobFields,
  chunks: Type.Optional(
    Type.Integer({ minimum: 1, maximum: LIMITS.chunksPerJob, description: 'needed where the partitioner is a block' })
  )
})

/** ByteNite clients send settings either flat or under `config`. */
export const ConfigInput = Type.Object({ ...Config.properties, config: Type.Optional(Config) })

export function configOf({ config, ...flat }: Static<typeof ConfigInput>): Record<string, unknown> {
  const { maxTaskRetries, ...rest } = { ...flat, ...config } as Record<string, unknown>
  return { ...rest, ...(maxTaskRetries === undefined ? {} : { retries: maxTaskRetries }) }
}

/**
 * Extracts the requested changes. Drops empty fields, which ByteNite clients send for unset values, and fields that a
 * client must not set, such as the user.
 */
export function changeOf(input: Static<typeof JobChange>): OrderChange {
  const { config, ...rest } = input
  const filled = Object.fromEntries(
    Object.entries(rest).filter(([key, value]) => key in JobChange.properties && value !== '' && value !== undefined)
  )
  return { ...filled, ...(config === undefined ? {} : { config: configOf(config) }) }
}
