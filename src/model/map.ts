import { type Static, Type } from '@sinclair/typebox'
import { GpuAmount } from './gpu.ts'
import { BYC_PATTERN } from './bytechip.ts'
import { OkCodes } from './command.ts'
import { Choice, closed } from './files.ts'
import { JOB_SETTINGS } from './job-settings.ts'
import { LIMITS } from './limits.ts'
import { CheckedFilesSchema, CompareRulesSchema, Tolerance } from './comparison.ts'
import { JOB_DETERMINISMS } from './job-settings.ts'

const Texts = (description: string) => Type.Optional(Type.Array(Type.String(), { description }))
const Flag = (description: string) => Type.Optional(Type.Boolean({ description }))
const Positive = Type.Optional(Type.Number({ exclusiveMinimum: 0 }))
const Values = Type.Array(Type.Union([Type.String(), Type.Number()]))

export const MAP_DETERMINISMS = [...JOB_DETERMINISMS, 'none'] as const

/** Parameters of `nightshift.map()` and `POST /v1/computing/map`. Several input kinds form a Cartesian product. */
export const MapParametersSchema = Type.Object(
  {
    command: Type.Union([Type.String({ minLength: 1 }), Type.Array(Type.String(), { minItems: 1 })], {
      description: 'a shell line or an argument vector, with replacement strings such as {}'
    }),
    cwd: Type.Optional(Type.String()),
    files: Texts('input files and globs'),
    values: Type.Optional(Values),
    grid: Type.Optional(Type.Record(Type.String(), Values, { description: 'values for {name}' })),
    basefiles: Texts('files and directories that every command needs'),
    env: Type.Optional(Type.Record(Type.String(), Type.String(), { description: 'added to the environment' })),
    write: Texts('further directories that commands may write to'),
    network: Flag('commands may use the network; default: true, unless they are isolated'),
    overwrite: Flag('make no .old backups'),
    inPlace: Flag('run in the real directory, without sandbox or transaction'),
    isolated: Flag('run as a stored job, with only the named files'),
    resume: Type.Optional(Choice(['ended', 'succeeded'])),
    image: Type.Optional(Type.String({ minLength: 1 })),
    assets: Type.Optional(
      Type.Record(Type.String(), Type.String({ minLength: 1 }), {
        description: 'by directory below ASSETS_DIR: a name or a source'
      })
    ),
    shareAssets: Flag('untrusted workers may get assets that are not public'),
    trust: Type.Optional(Choice(['open', 'verified', 'private', 'local'])),
    jobs: Type.Optional(Type.Integer({ minimum: 1, maximum: LIMITS.parallelCommands })),
    tries: Type.Optional(Type.Integer({ minimum: 1, maximum: 100 })),
    okCodes: Type.Optional(OkCodes),
    timeoutS: Positive,
    cores: Positive,
    gpus: Type.Optional(GpuAmount),
    memoryGiB: Positive,
    priority: Type.Optional(Type.Integer({ minimum: -100, maximum: 100 })),
    check: Type.Optional(CheckedFilesSchema),
    tolerance: Type.Optional(Tolerance),
    compare: Type.Optional(CompareRulesSchema),
    determinism: Type.Optional(Choice(MAP_DETERMINISMS)),
    replicas: Type.Optional(Type.Integer({ minimum: 1, maximum: 7 })),
    confidence: JOB_SETTINGS.confidence.schema,
    distrust: Texts('workers whose results are not wanted'),
    budget: Type.Optional(Type.String({ pattern: BYC_PATTERN.source, description: 'maximum total cost in BYC' })),
    encoding: Type.Optional(Choice(['utf8', 'base64']))
  },
  closed
)
export type MapParameters = Static<typeof MapParametersSchema>

/** How results of untrusted workers are checked. */
export const VERIFICATION_OPTIONS = [
  'check',
  'tolerance',
  'compare',
  'determinism',
  'replicas',
  'confidence',
  'distrust'
] as const
export type VerificationOptions = Readonly<Pick<MapParameters, (typeof VERIFICATION_OPTIONS)[number]>>
