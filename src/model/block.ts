import { type Static, Type } from '@sinclair/typebox'
import { type CheckpointSettings, DEFAULT_CHECKPOINT_INTERVAL_MS, MIN_CHECKPOINT_INTERVAL_MS } from './checkpoint.ts'
import { NightshiftError } from './errors.ts'
import { Choice, type FileRef } from './files.ts'
import { GpuAmount } from './gpu.ts'
import { LIMITS } from './limits.ts'
import { MIB } from './units.ts'
import type { PinnedAssets } from './asset.ts'

export type BlockKind = 'app' | 'partitioner' | 'assembler'
export const PLATFORMS = ['docker', 'wasm', 'python-wasm', 'host'] as const
export type Platform = (typeof PLATFORMS)[number]

export function hasShell(platform: Platform): boolean {
  return platform === 'docker' || platform === 'host'
}

/** Who may get the chunks of a job. */
export const TRUST_LEVELS = ['open', 'verified', 'private', 'local'] as const

/**
 * How results of one chunk compare between honest machines.
 * - bitwise: the same bytes everywhere
 * - class: the same bytes on machines of one numeric class
 * - fuzzy: the built-in comparator, or the app's own, finds them alike
 * - self-checked: the app's checker finds each one right
 * - none: not at all
 */
export type Determinism = 'bitwise' | 'class' | 'fuzzy' | 'self-checked' | 'none'

export const BLOCK_NAME_PATTERN = '^[A-Za-z0-9_-]{1,64}$'
const BLOCK_VERSION_PATTERN = '^(0|[1-9][0-9]{0,5})\\.(0|[1-9][0-9]{0,5})$'

const ToolName = Type.String({ pattern: '^[A-Za-z0-9_][A-Za-z0-9_.+@-]{0,63}$' })

/** An app's network access. `internet`: public addresses only. `egress`: the same, but unrestricted on own workers. */
export const NetworkSchema = Choice(['none', 'internet', 'egress'])
export type Network = Static<typeof NetworkSchema>

/** GPUs that an app asks for: a selector for each (see gpu-selection.ts), or a number of any model. */
export const WantedGpus = Type.Union([Type.Array(Type.String({ maxLength: 256 }), { maxItems: 16 }), GpuAmount])

/** `true` takes the defaults. */
const CheckpointConfig = Type.Union([
  Type.Boolean(),
  Type.Object(
    {
      /** seconds */
      interval: Type.Optional(Type.Number({ minimum: MIN_CHECKPOINT_INTERVAL_MS / 1000, maximum: 86_400 })),
      max_mib: Type.Optional(Type.Number({ exclusiveMinimum: 0, maximum: 1_048_576 }))
    },
    { additionalProperties: false }
  )
])

/** manifest.json with canonical names of fields. Its reader accepts other published spellings too. */
export const ManifestSchema = Type.Object(
  {
    name: Type.String({ pattern: BLOCK_NAME_PATTERN }),
    version: Type.String({ pattern: BLOCK_VERSION_PATTERN }),
    type: Choice(['app', 'partitioner', 'assembler'], { default: 'app' }),
    description: Type.String({ maxLength: 4096, default: '' }),
    entrypoint: Type.String({ minLength: 1, maxLength: 255 }),
    platform: Choice(PLATFORMS),
    platform_config: Type.Object(
      {
        container: Type.Optional(Type.String({ maxLength: 512 })),
        private_image: Type.Optional(Type.Boolean()),
        username: Type.Optional(Type.String({ maxLength: 256 })),
        token: Type.Optional(Type.String({ maxLength: 4096 })),
        secrets: Type.Optional(Type.Array(Type.String({ maxLength: 64 }), { maxItems: 64 })),
        network: Type.Optional(NetworkSchema),
        allow_wasm: Type.Optional(Type.Boolean()),
        /** on python-wasm: the app allows for numpy's default integer of 32 bits */
        allow_int32: Type.Optional(Type.Boolean()),
        /** only in stored blocks; see `requireCurrentRules` */
        rules: Type.Optional(Type.Literal('0.5')),
        /** one process may handle many chunks */
        warm: Type.Optional(Type.Boolean()),
        /** the app keeps its progress in `CHECKPOINT_DIR`, and resumes from there */
        checkpoint: Type.Optional(CheckpointConfig),
        runtime: Type.Optional(Type.String({ maxLength: 64 })),
        /** on platform host: programs that the machine must have */
        programs: Type.Optional(Type.Array(ToolName, { maxItems: LIMITS.tools })),
        /** on platform host: modules that the machine's Python must be able to import */
        python_modules: Type.Optional(Type.Array(ToolName, { maxItems: LIMITS.tools }))
      },
      { additionalProperties: true, default: {} }
    ),
    device_requirements: Type.Object(
      {
        min_cpu: Type.Optional(Type.Number({ minimum: 0, maximum: 4096 })),
        min_memory: Type.Optional(Type.Number({ minimum: 0, maximum: 65536 })),
        min_disk: Type.Optional(Type.Number({ minimum: 0, maximum: 1048576 })),
        gpu: Type.Optional(WantedGpus),
        /** each GPU must be one of these */
        gpu_models: Type.Optional(Type.Array(Type.String({ pattern: '^[^|]{1,28}$' }), { maxItems: 8 })),
        /** GiB of each GPU; a share reserves that much */
        min_gpu_memory: Type.Optional(Type.Number({ minimum: 0, maximum: 65536 }))
      },
      { additionalProperties: true, default: {} }
    ),
    determinism: Choice(['bitwise', 'class', 'fuzzy', 'self-checked', 'none'], { default: 'bitwise' }),
    /** if true, the app gets no chunk number or count; a stored block can have any value */
    ignores_position: Type.Optional(Type.Unknown()),
    /** true in the app that `map` generates; see command-results.ts */
    runs_commands: Type.Optional(Type.Unknown()),
    /** file of a `fuzzy` app that compares two results of a chunk */
    comparator: Type.Optional(Type.String({ minLength: 1, maxLength: 255 })),
    /** rules for the built-in comparator; other apps may use the name freely, so `checkCompareRules` validates it */
    compare: Type.Optional(Type.Unknown()),
    /** globs of the result files that are compared; see `checkedFilesOf` */
    check: Type.Optional(Type.Unknown()),
    /** file of a `self-checked` app that checks one result of a chunk */
    checker: Type.Optional(Type.String({ minLength: 1, maxLength: 255 })),
    /** names of assets, by slot; see `assetsNamedBy` */
    assets: Type.Optional(Type.Unknown()),
    /** see checker-config.ts */
    checker_config: Type.Optional(Type.Unknown())
  },
  { additionalProperties: true }
)

export type Manifest = Static<typeof ManifestSchema>

/** An app, partitioner or assembler as its author published it. */
export interface Block {
  readonly manifest: Manifest
  /** files below `app/`, paths relative to it, sorted by path */
  readonly files: readonly FileRef[]
  /** SHA-256 of the canonical encoding of manifest and files */
  readonly hash: string
  /** schema.json, when the block has one */
  readonly paramsSchema?: Readonly<Record<string, unknown>>
  /** in a job of the coordinator's owner: it runs in a container, and only other users have pushed it */
  readonly isMembersContainer?: true
  /** in a job: the versions of its assets */
  readonly assets?: PinnedAssets
  /** only in stored jobs; nothing reads it */
  readonly imageOverrides?: readonly string[]
}

/** Ids of the secrets that a block is given when it runs. */
export function secretsOf({ manifest }: Pick<Block, 'manifest'>): readonly string[] {
  return manifest.platform_config.secrets ?? []
}

/** A checkpoint belongs to one chunk, so an app that saves them gets a process for each. */
export function isWarmApp(manifest: Manifest): boolean {
  return manifest.type === 'app' && manifest.platform_config.warm === true && !checkpointSettingsOf(manifest)
}

/** Returns undefined unless the block is an app that saves checkpoints. */
export function checkpointSettingsOf({ type, platform_config }: Manifest): CheckpointSettings | undefined {
  const { checkpoint = false } = platform_config
  if (type !== 'app' || checkpoint === false) return undefined
  const { interval, max_mib: maxMiB } = checkpoint === true ? { interval: undefined, max_mib: undefined } : checkpoint
  return {
    intervalMs: interval === undefined ? DEFAULT_CHECKPOINT_INTERVAL_MS : Math.round(interval * 1000),
    maxBytes: maxMiB === undefined ? LIMITS.checkpointBytes : Math.ceil(maxMiB * MIB)
  }
}

/** User-facing list of the secrets and network access with which a block could exfiltrate data. */
export function permissionsRequestedBy({ manifest }: Pick<Block, 'manifest'>): readonly string[] {
  return [
    ...secretsOf({ manifest }).map(id => `your secret ${id}`),
    ...((manifest.platform_config.network ?? 'none') === 'none' ? [] : ['the internet'])
  ]
}

/** Exit codes of result checkers. 1 is none of them, because crashed scripts exit with it. */
export const CHECKER_EXIT = { yes: 0, no: 10 } as const

/**
 * The answer of a result checker; `failed` when it gave none or contradicted itself. The built-in comparator has
 * weaker kinds of no: see `SEVERITIES`. With `stderr`, commands of `map` differ only in their standard error.
 */
export type Verdict = 'yes' | 'no' | 'failed' | 'near' | 'uncertain' | 'stderr'

export function usesBuiltinComparator({ determinism, comparator }: Manifest): boolean {
  return determinism === 'fuzzy' && comparator === undefined
}

/** The app's own result checker: its comparator or checker, or undefined. */
export function resultCheckerOf({ determinism, comparator, checker }: Manifest): string | undefined {
  if (determinism === 'fuzzy') return comparator
  return determinism === 'self-checked' ? checker : undefined
}

/**
 * Checks that an app has the result checker that its determinism needs.
 * @throws NS_E_MANIFEST_INVALID when the manifest does not name it, or the bundle does not contain it
 */
export function checkResultChecker(manifest: Manifest, files: Block['files']): void {
  const { determinism, name } = manifest
  if (usesBuiltinComparator(manifest) || (determinism !== 'fuzzy' && determinism !== 'self-checked')) return
  const key = determinism === 'fuzzy' ? 'comparator' : 'checker'
  const script = resultCheckerOf(manifest)
  if (script === undefined) {
    throw new NightshiftError('NS_E_MANIFEST_INVALID', `${name} is ${determinism}, but names no ${key}`, {
      remedy: 'set "checker" in its manifest.json to a script in app/ that says whether a result is right'
    })
  }
  if (!files.some(({ path }) => path === script))
    throw new NightshiftError('NS_E_MANIFEST_INVALID', `the ${key} ${script} of ${name} is not among its files`, {
      remedy: `put ${script} into app/`
    })
}

/** Parameters of an engine or app, which has a schema of its own for them. */
export const ParamsSchema = Type.Record(Type.String({ maxLength: 256 }), Type.Unknown(), { default: {} })
export const JobParams = Type.Object(
  { partitioner: ParamsSchema, app: ParamsSchema, assembler: ParamsSchema },
  { additionalProperties: false, default: {} }
)
const Tag = Type.String({ minLength: 1, maxLength: 160 })
/** A job's data source or destination, in ByteNite's published format. */
export const DataLocationSchema = Type.Object(
  {
    dataSourceDescriptor: Type.String({ minLength: 1, maxLength: 64 }),
    params: Type.Optional(Type.Record(Type.String({ maxLength: 64 }), Type.Unknown()))
  },
  { additionalProperties: true }
)
export type DataLocation = Static<typeof DataLocationSchema>
const Seconds = (maximum: number): ReturnType<typeof Type.Number> => Type.Number({ minimum: 0, maximum })

/** template.json: the blocks of a job and their parameters. */
export const TemplateSchema = Type.Object(
  {
    id: Type.String({ minLength: 1, maxLength: 160 }),
    description: Type.String({ maxLength: 4096, default: '' }),
    app: Tag,
    partitioner: Type.String({ minLength: 1, maxLength: 160, default: 'passthrough' }),
    assembler: Type.String({ minLength: 1, maxLength: 160, default: 'passthrough' }),
    dataSource: Type.Optional(DataLocationSchema),
    dataDestination: Type.Optional(DataLocationSchema),
    params: JobParams,
    config: Type.Object(
      {
        /** seconds */
        taskTimeout: Type.Optional(Seconds(86_400)),
        /** seconds */
        jobTimeout: Type.Optional(Seconds(31_536_000)),
        retries: Type.Optional(Type.Integer({ minimum: 0, maximum: 100 })),
        isTestJob: Type.Optional(Type.Boolean()),
        trust: Type.Optional(Choice(TRUST_LEVELS))
      },
      { additionalProperties: true, default: {} }
    )
  },
  { additionalProperties: true }
)

export type Template = Static<typeof TemplateSchema>

export interface ByteRange {
  readonly start?: number
  readonly end?: number
}

/** One input file of a job. It can be read repeatedly, and in parts. */
export interface SourceFile {
  /** relative, `/`-separated */
  readonly path: string
  readonly size: number
  /** set for local files */
  readonly hostPath?: string
  /** set if a symlink brings it in from this directory, outside the input */
  readonly externalDir?: string | undefined
  /** Bytes [start, end) of the file; the whole file by default. */
  open: (range?: ByteRange) => AsyncIterable<Uint8Array>
}

/** Byte ranges of an input file, in order. */
interface ChunkLocation {
  /** its path */
  readonly file: string
  readonly parts: readonly Required<ByteRange>[]
}

/** The bytes of one chunk. Read all of them before you ask for the next chunk. */
export interface ChunkData extends AsyncIterable<Uint8Array> {
  /** the path of the input file that it was cut from; absent if there may be several */
  readonly file?: string | undefined
  /** the chunk's location in the input, valid after reading; absent if the bytes were transformed */
  readonly place?: () => ChunkLocation
  /** the same bytes as streams in order; those of `SourceFile.open` need not pass through the engine's process */
  readonly segments?: () => Iterable<AsyncIterable<Uint8Array> | Iterable<Uint8Array>>
}

/** Where an engine keeps temporary files. */
export interface ScratchDisk {
  readonly dir: string
  /** To be called before each write. Throws NS_E_DISK when there is no space to spare. */
  readonly admit: (bytes: number) => Promise<void>
}

interface EngineContext {
  /** default: the system's temporary directory */
  readonly scratch?: ScratchDisk | undefined
  readonly signal: AbortSignal
  /** size of chunks where the submitter names none; default 1 MiB */
  readonly usualBytes?: number
  /** reports a loss or a guess to the owner of the job */
  readonly warn?: (text: string) => void
  /** Stores JSON about a partitioner's cuts, which the assembler of the same name gets as `notes`. */
  readonly note?: (notes: unknown) => Promise<void>
  readonly notes?: unknown
}

/** What a built-in engine is mostly used for. */
export type EngineData = 'any data' | 'tables' | 'text' | 'images' | 'audio' | 'video'

export interface EngineDescription {
  readonly name: string
  readonly data: EngineData
  readonly summary: string
  /** JSON Schema of the parameters; validated before the engine runs */
  readonly paramsSchema: Readonly<Record<string, unknown>>
  /** help in plain text: what it does, parameters, an example */
  readonly help: string
  /** mutually exclusive parameters: an explicit one overrides the template's */
  readonly alternatives?: readonly string[]
}

/** Splits the input of a job into chunks, in constant memory. */
export interface Partitioner extends EngineDescription {
  readonly kind: 'partitioner'
  partition: (
    source: readonly SourceFile[],
    params: Readonly<Record<string, unknown>>,
    ctx: EngineContext
  ) => AsyncIterable<ChunkData>
}

export interface ChunkResult {
  readonly chunk: number
  /** the input file that the chunk came from, if it is one */
  readonly inputPath?: string | undefined
  readonly files: readonly FileRef[]
}

/** All results of a job. Every call of `chunks` starts with the first chunk. */
export interface ResultSet {
  readonly chunkCount: number
  chunks: () => AsyncIterable<ChunkResult>
  open: (file: FileRef) => AsyncIterable<Uint8Array>
}

export interface OutputMode {
  readonly isExecutable?: boolean | undefined
}

/** One file of a job's output. */
export interface JobOutputFile extends FileRef {
  readonly isExecutable?: true
}

export interface OutputSink {
  /** Writes one output file. Rejects a path outside of the output, and a second file with the same path. */
  write: (path: string, data: AsyncIterable<Uint8Array>, mode?: OutputMode) => Promise<void>
  /** Makes a result an output file without reading it, where the sink can. */
  link?: (path: string, file: FileRef) => Promise<void>
}

/** Joins results to the output of a job, in constant memory. */
export interface Assembler extends EngineDescription {
  readonly kind: 'assembler'
  assemble: (
    results: ResultSet,
    out: OutputSink,
    params: Readonly<Record<string, unknown>>,
    ctx: EngineContext
  ) => Promise<void>
}

/** A built-in engine that parses untrusted files. It runs sandboxed on the coordinator, like a pushed engine. */
export interface ProgramEngine extends EngineDescription {
  readonly kind: 'partitioner' | 'assembler'
  readonly program: {
    /** the built program, which has several engines */
    readonly name: string
    /** programs that the machine must have */
    readonly programs: readonly string[]
    /** npm packages that are not part of a release */
    readonly part?: EnginePart
    /** whether the assembler needs the job's input */
    readonly readsSource?: true
  }
}

/** Optional dependencies, installed by `nightshift engine install`. */
export type EnginePart = 'tables' | 'images' | 'languages'

/** @throws NS_E_MANIFEST_INVALID if the manifest asks for container rules that no node has */
export function requireCurrentRules({ name, platform_config: config }: Manifest): void {
  if (config.rules === undefined) return
  throw new NightshiftError('NS_E_MANIFEST_INVALID', `${name} sets platform_config.rules, which is not supported`, {
    remedy: 'remove it from manifest.json, and set what the app needs with ENV and WORKDIR in its image'
  })
}
