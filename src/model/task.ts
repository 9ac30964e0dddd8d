import { type Static, Type } from '@sinclair/typebox'
import { sha256Hex } from '#crypto'
import { type BlockKind, type Network, NetworkSchema, type Platform, PLATFORMS, WantedGpus } from './block.ts'
import { bundleKey, Choice, closed, type FileRef, FileRefSchema, Sha256 } from './files.ts'
import { chunkTaskId, JOB_ID_PATTERN, newJobId } from './ids.ts'
import { LIMITS } from './limits.ts'
import { type Image, type ImagePart, ImageSchema, type Isolation } from './machine.ts'
import type { MachineTools, ToolNeeds } from './machine-tools.ts'
import type { FileContent } from './services.ts'
import type { GpuRequest } from './gpu.ts'
import { PinnedAssetsSchema } from './asset.ts'

/** Minimum memory limit of an app. Its interpreter can use as much again. */
export const MIN_APP_MEMORY_MIB = 512

/** Bounds of one task. The executor enforces them while the task runs. */
export interface Limits {
  readonly wallMs: number
  readonly memoryMiB: number
  /** total bytes of result files */
  readonly outputBytes: number
  readonly outputFiles: number
  /** bytes of stdout and stderr kept, each */
  readonly logBytes: number
  /** size of a persistent `USER_CACHE_DIR`; set by the node that runs the task */
  readonly cacheBytes?: number
}

export interface InputFile {
  /** relative, `/`-separated, already checked */
  readonly path: string
  readonly size: number
  /** a function loads it lazily, for very many files */
  readonly content: FileContent | (() => Promise<FileContent>)
}

export async function readContent({ content }: Pick<InputFile, 'content'>): Promise<FileContent> {
  return typeof content === 'function' ? await content() : content
}

/** Environment variables that name a task's directories. */
type InputDirectory = 'SOURCE_DIR' | 'TASK_DIR' | 'TASK_RESULTS_DIR'
type OutputDirectory = 'CHUNKS_DIR' | 'TASK_RESULTS_DIR' | 'OUTPUT_DIR'

export type Variables = Readonly<Record<string, string>>

/** One run of one block. */
export interface Task {
  /** unique on this node; used in labels, directory names and logs */
  readonly id: string
  readonly kind: BlockKind
  readonly platform: Platform
  /** file to run, relative to the app directory */
  readonly entrypoint: string
  /** files of the app directory, the task's read-only working directory */
  readonly bundle: readonly InputFile[]
  /** cache key of the bundle */
  readonly bundleKey: string
  readonly input: { readonly directory: InputDirectory; readonly files: readonly InputFile[] }
  /** directory whose files are the result */
  readonly output: OutputDirectory
  /** extra variables; the executor adds the directories */
  readonly env: Variables
  /** further files, each with a variable of its own, e.g. RESULTS_INDEX */
  readonly extraFiles?: Readonly<Record<string, InputFile>>
  /** extra read-only directories, by variable name */
  readonly extraInputs?: Readonly<Record<string, readonly InputFile[]>>
  /** On host and docker: the files of `ASSETS_DIR`. Tasks with the same key share that directory. */
  readonly assets?: { readonly key: string; readonly files: readonly InputFile[] } | undefined
  readonly limits: Limits
  /** a persistent `USER_CACHE_DIR`, shared by tasks with the same key; default: a temporary one */
  readonly userCache?: { readonly key: string; readonly acquire: () => Promise<OpenUserCache> }
  /** the number of CPUs in the affinity mask of a container or host program; default: all */
  readonly cpus?: number | undefined
  /** only on platform docker */
  readonly container?: ContainerTask
  /** only on platform host */
  readonly host?: HostTask
  /** it may share a process with other chunks of its job; see `WarmPool` */
  readonly isWarm?: boolean
  /** only if warm: the number of its chunk, for `Usage.after` */
  readonly chunk?: number
  /** only if warm: the owner's app in the owner's job, which may be watched and read in cheaper ways */
  readonly isTrusted?: boolean
  /** On host and docker: called when its directories exist. What it returns is awaited before they are removed. */
  readonly attach?: (dirs: SandboxDirs) => Promise<() => Promise<void>>
  /** On host and docker: returns the `CHECKPOINT_DIR`, which the caller keeps. `create` makes one of this size. */
  readonly checkpointDir?: (create: (bytes: number) => Promise<WritableArea>) => Promise<WritableArea>
  /** On the WebAssembly platforms: the content of `CHECKPOINT_DIR`, in the runner's encoding. */
  readonly checkpointMemory?: {
    readonly state: Uint8Array
    readonly maxBytes: number
    /** receives each new copy, or undefined if the runner could not make one */
    readonly onState: (state: Uint8Array | undefined) => void
  }
}

/** A host directory that a sandbox may write to. */
export interface WritableArea {
  readonly path: string
  readonly isFull: () => Promise<boolean>
  readonly remove: () => Promise<void>
}

/** `cache`: running tasks alone exceeded the quota. `cache-evicted`: older content or other caches had a part in it. */
export type CacheOverflow = 'cache' | 'cache-evicted'

export interface OpenUserCache {
  readonly path: string
  /** To be polled while the task runs, which has to end at an overflow. */
  readonly overflow: () => Promise<CacheOverflow | undefined>
  readonly release: () => Promise<void>
}

/** Host paths of the directories that a sandbox mounts. */
export interface SandboxDirs {
  readonly input: string
  readonly output: string
  readonly extra: (variable: string) => string
  readonly addInput: (file: InputFile) => Promise<void>
}

/** Reads what a running sandbox has used since its start. */
export type UsageProbe = () => Promise<{ cpuMs: number; peakBytes: number; oomKilled: boolean }>

export interface HostTask extends ToolNeeds {
  readonly network: Network
  readonly gpus?: GpuRequest
  /** default: the share of one slot */
  readonly cores?: number
}

export interface ContainerTask extends Pick<HostTask, 'network' | 'cores'> {
  readonly image: Image
  /** the owner's app, with unrestricted network access; set only by the worker */
  readonly isOwn?: boolean
  /** name of an OCI runtime, e.g. `runsc`; default: that of the engine */
  readonly runtime?: string
  readonly gpus: GpuRequest
}

export type LogStream = 'stdout' | 'stderr'

/** One result file from the sandbox. Its receiver must read `data` to the end. */
export interface OutputFile {
  readonly path: string
  readonly size: number
  readonly data: AsyncIterable<Uint8Array>
}

/** Pauses a task, and the clock of its time limit, while it is closed. */
export interface RunGate {
  readonly isOpen: boolean
  /** Calls `listener` after every change until the function it returns is called. */
  onChange: (listener: () => void) => () => void
  /** called when the app has started behind this gate */
  readonly attach?: (control: RunControl) => void
}

/** What checkpoints need of a running app. */
export interface RunControl {
  /** excludes pauses */
  readonly ranMs: () => number
  /** Freezes the app for the duration of `work`. Returns undefined without calling it if the app has ended. */
  readonly whileFrozen: <T>(work: () => Promise<T>) => Promise<T | undefined>
  /** Asks the app to exit, with SIGTERM where it can receive signals. */
  readonly terminate: () => void
}

export interface TaskIo {
  readonly signal: AbortSignal
  /** default: always open */
  readonly gate?: RunGate
  /** current core limit; default: as requested */
  readonly cores?: () => number
  /** reports CPU time used, since no sandbox enforces the core limit exactly */
  readonly onCpu?: (ms: number) => void
  /** whose task it is: only those of one tenant share a GPU; default: nobody else's */
  readonly tenant?: string
  /** on host and docker: called when the sandbox has started */
  readonly onStart?: (probe: UsageProbe) => void
  /** called with the start of each stream as it comes, and with its end when the app has ended */
  readonly onLog?: (stream: LogStream, text: string) => void
  /** called once for each result file, ordered by path, after the app exited with 0 */
  readonly collect: (file: OutputFile) => Promise<void>
  /** fetches a part of the task's image, verified: from `origin` as far as that works, or from the coordinator */
  readonly imagePart?: (
    part: ImagePart,
    signal: AbortSignal,
    origin?: RangeReader
  ) => Promise<AsyncIterable<Uint8Array>>
}

/** Reads the bytes [start, end) of a remote file. It calls `progress` while it waits for a reason of its own. */
export type RangeReader = (
  start: number,
  end: number,
  watch: { readonly signal: AbortSignal; readonly progress: () => void }
) => AsyncIterable<Uint8Array>

export interface Usage {
  readonly wallMs: number
  readonly cpuMs: number
  readonly peakMemoryBytes: number
  /** size of its result files; 0 when there are none or the executor does not count them */
  readonly outputBytes?: number
  /** the part of `wallMs` that went into a warm app's set-up */
  readonly setupMs?: number
  /** the latest chunks that its warm process had handled before, oldest first */
  readonly after?: readonly number[]
}

/** The cause of a failure: the app (it fails everywhere), this node, or the connection. */
export type FailureClass = 'app' | 'node' | 'transport'

export type FailureCode =
  | 'EXIT_NONZERO'
  | 'TIMEOUT'
  | 'MEMORY_EXCEEDED'
  | 'OUTPUT_EXCEEDED'
  | 'OUTPUT_INVALID'
  | 'ENTRYPOINT_INVALID'
  | 'SANDBOX_CRASHED'
  | 'SANDBOX_UNAVAILABLE'
  | 'INPUT_UNAVAILABLE'
  | 'IMAGE_UNAVAILABLE'
  | 'IMAGE_REFUSED'
  | 'PROGRAM_MISSING'
  | 'ENGINE_GONE'
  | 'DISK_FULL'
  | 'BROWSER_LIMIT'
  | 'CANCELLED'

export type TaskOutcome = { readonly ok: true; readonly usage: Usage; readonly logs: TaskLogs } | FailedOutcome

export interface FailedOutcome {
  readonly ok: false
  readonly failureClass: FailureClass
  readonly code: FailureCode
  /** human-readable, with the measured value and the limit */
  readonly message: string
  readonly exitCode?: number
  readonly usage: Usage
  readonly logs: TaskLogs
}

export interface TaskLogs {
  readonly stdout: string
  readonly stderr: string
  /** true when either stream was longer than limits.logBytes */
  readonly truncated: boolean
}

/** Why an app in a container could harm this machine or its node, and what its owner can do. */
export interface Exposure {
  readonly text: string
  readonly remedy: string
}

export interface ImageRequest extends Pick<TaskIo, 'imagePart' | 'signal'> {
  /** grows with each report of a wrong result; a cached image is checked once for each value */
  readonly doubt?: number | undefined
}

/**
 * Runs untrusted blocks of one platform. `run` never throws because of the app: its
 * failures are outcomes. It resolves after the processes and files of the task are
 * gone.
 */
export interface Executor {
  readonly platform: Platform
  readonly isolation: Isolation
  /** Why apps of other people must not run here; only on platform docker. */
  readonly exposure?: Exposure | undefined
  /** Runs a tiny real task; rejects with NS_E_PLATFORM when this machine cannot. */
  selfTest: (signal: AbortSignal) => Promise<void>
  run: (task: Task, io: TaskIo) => Promise<TaskOutcome>
  /**
   * Fetches a container image before its task occupies a slot, since it may never arrive.
   * @param from who is charged for the work: the coordinator or its host
   * @param sender the coordinator; no other, even on its host, waits for its download or may use it
   * @param isTrusted whether job and app are the owner's; only then does the engine get the original layers
   * @returns a release function, or the failure
   */
  fetchImage?: (
    image: Image,
    from: string,
    request: ImageRequest,
    sender: string,
    isTrusted: boolean
  ) => Promise<(() => void) | FailedOutcome>
  /** What its tasks can call on this machine; only on platform host. */
  tools?: () => Promise<MachineTools>
  /** Prewarms one sandbox for a likely task. The hash is only a hint. */
  expectTask?: (appHash: string) => Promise<void>
  /** Releases prewarmed resources (`true`), or sizes them to the capacity currently lent. */
  setSuspended?: (suspended: boolean) => Promise<void>
  /** Ends all tasks and releases everything. */
  close: () => Promise<void>
}

export { chunkTaskId, JOB_ID_PATTERN, newJobId }

/** One lease of one chunk to one worker. `epoch` grows with every attempt of the chunk and is never reused. */
export interface AttemptId {
  readonly jobId: string
  readonly chunk: number
  readonly epoch: number
}

export function attemptKey(id: AttemptId): string {
  return `${id.jobId}/${id.chunk}/${id.epoch}`
}

/** Inverse of `attemptKey`. */
export function parseAttempt(key: string): AttemptId {
  const [jobId = '', chunk = '', epoch = ''] = key.split('/')
  return { jobId, chunk: Number(chunk), epoch: Number(epoch) }
}

/** Human-readable attempt name, unique on its node. */
export function taskId(id: AttemptId): string {
  return `${chunkTaskId(id)}-${id.epoch}`
}

/**
 * Everything that the chunks of a job have in common. Workers fetch it once, as a
 * blob; leases contain only its hash.
 */
export const TaskSpecSchema = Type.Object(
  {
    platform: Choice(PLATFORMS),
    entrypoint: Type.String({ minLength: 1, maxLength: 255 }),
    bundleKey: Sha256,
    files: Type.Array(FileRefSchema, { minItems: 1, maxItems: 10_000 }),
    params: Type.String({ maxLength: 1_048_576 }),
    chunkCount: Type.Integer({ minimum: 1 }),
    /** the app is given secrets, which the worker asks for when it runs */
    hasSecrets: Type.Optional(Type.Literal(true)),
    assets: Type.Optional(PinnedAssetsSchema),
    /** only where the platform is docker */
    container: Type.Optional(
      Type.Object(
        {
          image: ImageSchema,
          network: NetworkSchema,
          runtime: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
          gpus: WantedGpus,
          cores: Type.Optional(Type.Number({ exclusiveMinimum: 0, maximum: 4096 }))
        },
        closed
      )
    ),
    /** only where the platform is host */
    host: Type.Optional(
      Type.Object(
        {
          programs: Type.Array(Type.String({ maxLength: 64 }), { maxItems: LIMITS.tools }),
          pythonModules: Type.Array(Type.String({ maxLength: 64 }), { maxItems: LIMITS.tools }),
          network: NetworkSchema,
          cores: Type.Optional(Type.Number({ exclusiveMinimum: 0, maximum: 4096 }))
        },
        closed
      )
    ),
    limits: Type.Object(
      {
        wallMs: Type.Number({ exclusiveMinimum: 0, maximum: 86_400_000 }),
        memoryMiB: Type.Number({ exclusiveMinimum: 0, maximum: 4_194_304 }),
        outputBytes: Type.Number({ minimum: 0 }),
        outputFiles: Type.Integer({ minimum: 0, maximum: 100_000 }),
        logBytes: Type.Number({ minimum: 0 })
      },
      closed
    )
  },
  closed
)

export type TaskSpec = Static<typeof TaskSpecSchema>

/** Hashes of what every task of a job runs. They follow from its specification. */
export interface ProvenanceHashes {
  /** of the app's files, see `bundleKey` */
  readonly appHash: string
  /** of the text of the parameters */
  readonly paramsHash: string
  /** of the image's config, which names every layer; only on platform docker */
  readonly imageDigest?: string
}

export function provenanceHashesOf({
  files,
  params,
  container
}: Pick<TaskSpec, 'params' | 'container'> & { readonly files: readonly FileRef[] }): ProvenanceHashes {
  return {
    appHash: bundleKey(files),
    paramsHash: sha256Hex(params),
    ...(container === undefined ? {} : { imageDigest: container.image.config.sha256 })
  }
}
