// Every setting of a job, declared once. The API's schemas and the CLI's options derive from this table.
import { type Static, type TSchema, Type } from '@sinclair/typebox'
import { TRUST_LEVELS } from './block.ts'
import { BYC_PATTERN } from './bytechip.ts'
import { CheckedFilesSchema, CompareRulesSchema, Tolerance } from './comparison.ts'
import { Choice, closed } from './files.ts'

/** The kinds of determinism that need no script of the app, so that a job can choose among them. */
export const JOB_DETERMINISMS = ['bitwise', 'class', 'fuzzy'] as const
export const MAX_DISTRUSTED_WORKERS = 64

type Trait =
  /** `job update` and `job retry` can change it */
  | 'changeable'
  /** a change affects which results the job has, so its receipt lists the earlier values */
  | 'revised'
  /** it overrides how the app's manifest compares results */
  | 'comparison'
  /** `job run` takes it from a template */
  | 'templated'
  /** it cannot raise the cost, so a job may inherit it from another user's template or job */
  | 'inheritable'

export interface SettingFlag {
  /** in commander's syntax */
  readonly usage: string
  readonly help: string
  /** what applies when it is not set, if the schema's default does not say so */
  readonly defaultText?: string
  /** replaces `help` in `job update` */
  readonly updateHelp?: string
  /** help of the `--no-` form of a switch, which is offered where it differs from leaving the switch out */
  readonly negatedHelp?: string
}

export interface SettingDeclaration {
  /** its type and range, and its default unless it is optional */
  readonly schema: TSchema
  /** absent if only the API and templates set it */
  readonly flag?: SettingFlag
  readonly traits: readonly Trait[]
}

const Amount = Type.String({ pattern: BYC_PATTERN.source })

/** Times are in seconds, and amounts are decimal ByteChip strings. */
export const JOB_SETTINGS = {
  /** unused funds are refunded */
  budget: {
    schema: Type.Optional(Amount),
    flag: {
      usage: '--budget <byc>',
      help: 'maximum total cost',
      defaultText: '100, or your balance if lower',
      updateHelp: 'maximum total cost, including what is spent'
    },
    traits: ['changeable', 'templated']
  },
  maxPrice: {
    schema: Type.Optional(Amount),
    flag: { usage: '--max-price <byc>', help: 'maximum price per chunk' },
    traits: ['changeable', 'templated']
  },
  /** used for the first prices; default 1 s */
  estimate: {
    schema: Type.Optional(Type.Number({ exclusiveMinimum: 0, maximum: 86_400 })),
    flag: { usage: '--estimate <s>', help: 'expected run time per chunk' },
    traits: ['templated']
  },
  taskTimeout: {
    schema: Type.Number({ exclusiveMinimum: 0, maximum: 86_400, default: 300 }),
    flag: { usage: '--task-timeout <s>', help: 'timeout per task' },
    traits: ['changeable', 'revised', 'templated', 'inheritable']
  },
  jobTimeout: {
    schema: Type.Number({ minimum: 0, maximum: 31_536_000, default: 0 }),
    flag: {
      usage: '--job-timeout <s>',
      help: 'timeout for the whole job',
      defaultText: 'none',
      updateHelp: 'timeout for the whole job; 0 for none'
    },
    traits: ['changeable', 'templated', 'inheritable']
  },
  /** extra attempts that a chunk may cost beyond its replicas */
  retries: {
    schema: Type.Integer({ minimum: 0, maximum: 100, default: 5 }),
    flag: { usage: '--retries <n>', help: 'maximum retries per chunk' },
    traits: ['changeable', 'templated', 'inheritable']
  },
  priority: {
    schema: Type.Optional(Type.Integer({ minimum: -100, maximum: 100 })),
    flag: {
      usage: '--priority <n>',
      help: 'priority among your jobs; lower ones keep 10% of the time',
      defaultText: '0',
      updateHelp: 'priority among your jobs'
    },
    traits: ['changeable', 'inheritable']
  },
  /** default: the app's `min_memory`, and at least 512; see coordinator/memory-growth.ts */
  memoryMiB: {
    schema: Type.Optional(Type.Integer({ minimum: 512, maximum: 4_194_304 })),
    flag: {
      usage: '--memory <size>',
      help: 'memory limit per task, like 3G',
      defaultText: "starts at the app's minimum"
    },
    traits: ['changeable', 'revised']
  },
  allowPartial: {
    schema: Type.Boolean({ default: false }),
    flag: {
      usage: '--allow-partial',
      help: 'deliver partial results if some chunks fail',
      negatedHelp: 'fail if a chunk fails'
    },
    traits: ['changeable', 'revised', 'inheritable']
  },
  /** selects sampling; a higher one needs more runs */
  confidence: {
    schema: Type.Optional(Type.Number({ minimum: 50, maximum: 99.999 })),
    flag: {
      usage: '--confidence <percent>',
      help: "check only a sample of proven workers' results, so that this share is correct in the long run",
      defaultText: 'is to check every untrusted result'
    },
    traits: ['templated']
  },
  /** by default it follows from the workers' reputation */
  replicas: {
    schema: Type.Optional(Type.Integer({ minimum: 1, maximum: 7 })),
    flag: { usage: '--replicas <n>', help: 'require N matching independent results, regardless of reputation' },
    traits: ['templated']
  },
  /** replaces `check` of the app's manifest */
  check: {
    schema: Type.Optional(CheckedFilesSchema),
    flag: { usage: '--check <glob>', help: 'compare only these files, and deliver the others unverified; repeatable' },
    traits: ['changeable', 'revised', 'comparison']
  },
  /** selects the built-in comparator, and overrides the tolerances in the app's manifest */
  tolerance: {
    schema: Type.Optional(Tolerance),
    flag: { usage: '--tolerance <x>', help: 'compare results by content; numbers may differ by this share' },
    traits: ['changeable', 'revised', 'comparison']
  },
  /** rules that are added to those of the app's manifest; they select `fuzzy` unless `determinism` is set */
  compare: {
    schema: Type.Optional(CompareRulesSchema),
    flag: {
      usage: '--compare <json>',
      help: 'compare by content, with these rules, like {"*.csv": {"relative": 1e-9}}'
    },
    traits: ['changeable', 'revised', 'comparison']
  },
  determinism: {
    schema: Type.Optional(Choice(JOB_DETERMINISMS)),
    flag: { usage: '--determinism <kind>', help: 'how far honest results agree' },
    traits: ['changeable', 'revised', 'comparison']
  },
  /** names and short ids become peer ids */
  distrust: {
    schema: Type.Optional(
      Type.Array(Type.String({ minLength: 1, maxLength: 128 }), { maxItems: MAX_DISTRUSTED_WORKERS })
    ),
    flag: { usage: '--distrust <worker>', help: 'use no result of this worker, also no earlier one; repeatable' },
    traits: ['changeable']
  },
  /** anyone; established or allowlisted workers; allowlisted workers; this coordinator only */
  trust: {
    schema: Choice(TRUST_LEVELS, { default: 'open' }),
    flag: { usage: '--trust <level>', help: 'which workers may run chunks', defaultText: 'open (any worker)' },
    traits: ['templated', 'inheritable']
  },
  allowWasm: {
    schema: Type.Boolean({ default: false }),
    flag: { usage: '--allow-wasm', help: 'allow python-wasm for blocks on a stock python image' },
    traits: ['inheritable']
  },
  direct: {
    schema: Type.Optional(Type.Boolean()),
    flag: {
      usage: '--direct',
      help: 'leave the data in its buckets',
      defaultText: "if the input exceeds the coordinator's disk",
      negatedHelp: 'never write staging keys to the destination'
    },
    traits: []
  },
  nameByInput: {
    schema: Type.Optional(Type.Boolean()),
    flag: {
      usage: '--name-by-input',
      help: 'name each result after its input file: 2026/oslo.wav gives 2026/oslo.txt'
    },
    traits: ['templated', 'inheritable']
  },
  /** The coordinator applies it to a bucket. For a directory, only the option of the command that downloads counts. */
  overwrite: {
    schema: Type.Optional(Type.Boolean()),
    flag: { usage: '--overwrite', help: "let the output replace another job's output, and files of the same name" },
    traits: ['changeable']
  },
  overwriteInput: {
    schema: Type.Optional(Type.Boolean()),
    flag: { usage: '--overwrite-input', help: 'let results replace only input objects of the same name in a bucket' },
    traits: ['changeable']
  },
  seed: {
    schema: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
    flag: { usage: '--seed <n>', help: 'fixes CHUNK_SEED', defaultText: 'is that of --reuse, or a random one' },
    traits: []
  },
  open: {
    schema: Type.Optional(Type.Boolean()),
    flag: { usage: '--open', help: 'take further chunks from "job add" until "job close"; the input may be empty' },
    traits: []
  },
  until: {
    schema: Type.Optional(CheckedFilesSchema.items),
    flag: { usage: '--until <glob>', help: 'finish at the first accepted result that has such a file' },
    traits: []
  },
  /** maximum chunks in flight; default: unlimited */
  parallel: { schema: Type.Optional(Type.Integer({ minimum: 1, maximum: 1_000_000 })), traits: ['inheritable'] },
  /** weakest isolation that a worker may run this job's app with */
  isolation: {
    schema: Choice(['container', 'namespaces', 'process'], { default: 'process' }),
    traits: ['templated', 'inheritable']
  },
  isTestJob: { schema: Type.Boolean({ default: false }), traits: ['templated', 'inheritable'] }
} as const satisfies Readonly<Record<string, SettingDeclaration>>

type Settings = typeof JOB_SETTINGS
export type SettingName = keyof Settings
export type FlagSetting = { [Name in SettingName]: Settings[Name] extends { flag: object } ? Name : never }[SettingName]
export type SettingWith<T extends Trait> = {
  [Name in SettingName]: T extends Settings[Name]['traits'][number] ? Name : never
}[SettingName]

const NAMES = Object.keys(JOB_SETTINGS) as readonly SettingName[]

export function settingsWith<T extends Trait>(trait: T): readonly SettingWith<T>[] {
  return NAMES.filter((name): name is SettingWith<T> => JOB_SETTINGS[name].traits.some(own => own === trait))
}

export const FLAG_SETTINGS = NAMES.filter((name): name is FlagSetting => 'flag' in JOB_SETTINGS[name])
export const CHANGEABLE_SETTINGS = settingsWith('changeable')
export const REVISED_SETTINGS = settingsWith('revised')

const schemas = Object.fromEntries(NAMES.map(name => [name, JOB_SETTINGS[name].schema]))
export const JobConfigSchema = Type.Object(
  schemas as { -readonly [Name in keyof Settings]: Settings[Name]['schema'] },
  closed
)
export type JobConfig = Static<typeof JobConfigSchema>

/** An allowlist, because the API accepts many spellings and a nested `config`. `maxTaskRetries` is its `retries`. */
const INHERITABLE = new Set<string>([...settingsWith('inheritable'), 'maxTaskRetries'])

/** The settings that a job may inherit from another user's template or job. */
export function withoutMoney(config: Readonly<Record<string, unknown>>): Record<string, unknown> {
  return Object.fromEntries(Object.entries(config).filter(([key]) => INHERITABLE.has(key)))
}
