import { type Static, Type } from '@sinclair/typebox'
import { GpuAmount } from './gpu.ts'
import { Choice, closed, Count } from './files.ts'
import { LIMITS } from './limits.ts'
import type { LostTime } from './lost-time.ts'

export type { LostTime }

// Paths and arguments may hold bytes that are not UTF-8: see util/os-string.ts.

const Text = Type.String({ pattern: '^[^\\u0000]*$' })
/** absolute, or relative to the job's directory */
const Path = Type.String({ minLength: 1, maxLength: 4096, pattern: '^[^\\u0000]*$' })
const AbsolutePath = Type.String({ maxLength: 4096, pattern: '^/[^\\u0000]*$' })
/** As in .gitignore, from the job's directory: `*.ckpt` matches at any depth, and a directory matches all it holds. */
const CheckpointPatterns = Type.Array(Path, { maxItems: 100 })

/** Higher exit codes stand for timeouts, missing programs and signals. */
export const MAX_OK_CODE = 123
/** The exit codes that mean success. */
export const OkCodes = Type.Array(Type.Integer({ minimum: 0, maximum: MAX_OK_CODE }), { minItems: 1, maxItems: 124 })

interface Exited {
  readonly exitCode: number
  /** the command's own, where `okCodes` made `exitCode` another */
  readonly ownExitCode?: number | undefined
  readonly failure?: unknown
}

/** Makes `exitCode` 0 for a success, and only then. It may be applied twice. */
export function withOkCodes<T extends Exited>(exit: T, okCodes: readonly number[] = [0]): T {
  const { exitCode, ownExitCode, failure } = exit
  const isOk = okCodes.includes(exitCode)
  if (ownExitCode !== undefined || failure !== undefined || isOk === (exitCode === 0)) return exit
  return { ...exit, exitCode: isOk ? 0 : 1, ownExitCode: exitCode }
}

/** The exit code to show to the user. */
export function shownExitCode({ exitCode, ownExitCode, problem }: Exited & { readonly problem?: unknown }): number {
  return problem === undefined ? (ownExitCode ?? exitCode) : exitCode
}

/** What the commands of a job share. Nodes keep it in memory only, because the environment may hold secrets. */
export const CommandJobSpecSchema = Type.Object(
  {
    name: Type.String({ minLength: 1, maxLength: 200 }),
    /** the caller's directory, on the coordinator's machine */
    cwd: AbsolutePath,
    /** its inode number as the caller sees it; a coordinator that sees another directory there refuses the job */
    cwdInode: Type.Optional(Type.String({ pattern: '^[0-9]{1,20}$' })),
    env: Type.Record(Type.String(), Text),
    /** variables that go to other machines even if they hold secrets, or describe this one as PATH does */
    forwardEnv: Type.Optional(Type.Array(Text)),
    /** the interpreter that other machines must match, and modules that the job imports. Default: from the commands */
    python: Type.Optional(Type.Object({ executable: AbsolutePath, modules: Type.Optional(Type.Array(Text)) }, closed)),
    /** default 0o022 */
    umask: Type.Optional(Type.Integer({ minimum: 0, maximum: 0o777 })),
    /** existing directories outside `cwd` whose changes are recorded too */
    writable: Type.Optional(Type.Array(AbsolutePath, { maxItems: LIMITS.writableDirectories })),
    /** commands have it unless this is false. If true, they are expected to connect, so reads are traced at once */
    network: Type.Optional(Type.Boolean()),
    /** no sandbox, no change set, and no rerun after a machine is lost */
    inPlace: Type.Optional(Type.Boolean()),
    /** `local`: only the caller's machine. `remote`: only the others. Default: all own machines */
    placement: Type.Optional(Choice(['local', 'remote'])),
    /** leaves out machines that cannot see the caller's file system, even if the job shares a snapshot */
    needsView: Type.Optional(Type.Boolean()),
    /** commands at a time on all machines together; may exceed their slots. Default: one per slot */
    parallel: Type.Optional(Type.Integer({ minimum: 1, maximum: LIMITS.parallelCommands })),
    /** a slot starts its next command only after the client has acknowledged the last result */
    lockstep: Type.Optional(Type.Boolean()),
    /** how many runs of a command may fail, or connect to something outside it; default 1 */
    tries: Type.Optional(Type.Integer({ minimum: 1, maximum: 100 })),
    /** default: only 0 */
    okCodes: Type.Optional(OkCodes),
    /** running time of one attempt, without pauses */
    timeoutMs: Type.Optional(Type.Number({ exclusiveMinimum: 0 })),
    /** instead of `timeoutMs`: a multiple of the median time of successful commands. It applies to running ones too */
    timeoutFactor: Type.Optional(Type.Number({ exclusiveMinimum: 0 })),
    /** minimum time between two starts */
    delayMs: Type.Optional(Type.Number({ minimum: 0 })),
    /** reservation and limit of one command. Default: a slot's share, raised on demand up to the machine */
    memoryMiB: Type.Optional(Type.Number({ exclusiveMinimum: 0 })),
    cores: Type.Optional(Type.Number({ exclusiveMinimum: 0, maximum: 4096 })),
    /** GPUs or a share of one for each command, named in its CUDA_VISIBLE_DEVICES */
    gpus: Type.Optional(GpuAmount),
    priority: Type.Optional(Type.Integer({ minimum: -100, maximum: 100 })),
    /** text in `argv` that is replaced by the slot number */
    slotToken: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
    /** each slot keeps one process of `argv`, and the job's tasks are requests to it */
    persistent: Type.Optional(
      Type.Object(
        {
          argv: Type.Array(Text, { minItems: 1 }),
          /** source directories outside `cwd` that other machines get too; missing ones are skipped */
          paths: Type.Optional(Type.Array(AbsolutePath, { maxItems: LIMITS.writableDirectories }))
        },
        closed
      )
    ),
    /** save the state of running tasks, so that the next attempt continues from it */
    checkpoint: Type.Optional(
      Type.Object(
        {
          /** which of the files that a command writes are its state. A persistent process has a directory instead */
          patterns: Type.Optional(CheckpointPatterns),
          /** running time between two checkpoints */
          intervalMs: Type.Optional(Type.Number({ minimum: 100 }))
        },
        closed
      )
    ),
    /** send `output` events while commands run */
    liveOutput: Type.Optional(Type.Boolean()),
    /** the caller's soft resource limits, by their names in /proc/self/limits; -1 is unlimited */
    resourceLimits: Type.Optional(Type.Record(Type.String(), Type.Integer({ minimum: -1 })))
  },
  closed
)
export type CommandJobSpec = Static<typeof CommandJobSpecSchema>

export const DEFAULT_TRIES = 1

export const SHARING_MODES = ['all', 'project', 'snapshot'] as const

/**
 * What other machines may read. It is a variable of the job, so that it works for every client.
 * A misspelt value counts as the default.
 */
export function sharingOf(env: CommandJobSpec['env']): (typeof SHARING_MODES)[number] {
  return SHARING_MODES.find(mode => mode === env['NIGHTSHIFT_SHARE']) ?? 'project'
}

export const LOCALHOST_MODES = ['caller', 'worker'] as const

/** Whose `localhost` a command on another machine means. Like `sharingOf`, it is a variable of the job. */
export function localhostOf(env: CommandJobSpec['env']): (typeof LOCALHOST_MODES)[number] {
  return env['NIGHTSHIFT_LOCALHOST'] === 'worker' ? 'worker' : 'caller'
}

/** From the SIGINT of an interrupted command to its SIGKILL. */
export const INTERRUPT_GRACE_MS = 3000

/** How programs usually complain of a missing file or program. */
export const MISSING_FILE =
  /No such file or directory|Too many levels of symbolic links|: (command )?not found|ModuleNotFoundError|Cannot find module|ENOENT/

/** The app name that lists show and that an owner's allow and deny rules match, such as `map-gzip`. */
export function commandAppName(jobName: string): string {
  const [program = ''] = jobName.replace(/^map:? /, '').split(' ')
  return `map-${program.replace(/.*\//, '').toLowerCase()}`
}

/** Base64 `data`, or a byte range of a file on the caller's machine. */
const StdinPartSchema = Type.Union([
  Type.Object({ data: Type.String() }),
  Type.Object({ path: Path, offset: Count, size: Count })
])
export type StdinPart = Static<typeof StdinPartSchema>

export const CommandSchema = Type.Object(
  {
    /** unique in the job; the command sees it as PARALLEL_SEQ. A number that was submitted before is ignored */
    seq: Count,
    /** run without a shell; the program is looked up in PATH */
    argv: Type.Array(Text, { minItems: 1 }),
    env: Type.Optional(Type.Record(Type.String(), Text)),
    /** inputs and named paths, for a machine that cannot see them. Directories travel whole; missing paths do not */
    files: Type.Optional(Type.Array(Path)),
    /** concatenated; default: empty */
    stdin: Type.Optional(Type.Array(StdinPartSchema)),
    /** in addition to the job's `checkpoint.patterns` */
    checkpointPatterns: Type.Optional(CheckpointPatterns),
    /**
     * Runs a finished command again and releases its last result. It goes before other
     * commands, to the caller's machine if possible, and sees everything that the client has committed.
     */
    rerun: Type.Optional(
      Type.Object(
        {
          /** so far */
          attempts: Count,
          /** the result that stops counting */
          replaces: Choice(['succeeded', 'failed'])
        },
        closed
      )
    )
  },
  closed
)

/**
 * The fields beside `spec` that make a job outlive connections.
 *
 * A job whose client chose its id is resumable: workers keep its running commands and its unacknowledged results while
 * they cannot reach it. When a request fails with NS_E_JOB_STATE or NS_E_JOB_UNKNOWN, the client creates the job again
 * under the same id, and submits what it has not committed. The job adopts each command and checkpoint whose spec,
 * `seq` and content are unchanged, and runs the others. Input files are not compared, so a new run needs a new id.
 */
export const ResumptionSchema = Type.Object({
  /** "j-" and 16 random base32 characters. A running job of this id is replaced, as if the coordinator had restarted */
  id: Type.Optional(Type.String({ pattern: '^j-[a-z2-7]{16}$' })),
  /** the job is cancelled when nobody has read its events for this long, not counting sleep. Default 5 s */
  readerTimeoutMs: Type.Optional(Type.Integer({ minimum: 1000, maximum: 7 * 86_400_000 }))
})
export type JobResumption = Static<typeof ResumptionSchema>

/** The SHA-256 of a value that several requests share. */
export const ValueHash = Type.String({ pattern: '^[0-9a-f]{64}$' })

/** A task of a persistent job: a batch of calls, opaque to nodes. */
export const ProcessRequestSchema = Type.Object(
  {
    seq: Count,
    /** base64 */
    data: Type.String(),
    /** those that the process may ask for */
    values: Type.Optional(Type.Array(ValueHash))
  },
  closed
)
export type ProcessRequest = Static<typeof ProcessRequestSchema>

/** In a persistent job, `request` takes the place of `argv`. */
export type CommandSpec = Static<typeof CommandSchema> & {
  readonly request?: ProcessRequest
  /** set by the coordinator: identifies its content, for adoption and checkpoints */
  readonly digest?: string
}

/** What a persistent process on another machine found at a path that it used. */
export interface PathAccess {
  readonly path: string
  readonly state: 'missing' | 'present' | 'listed'
  /** size and modification time, for a path outside the snapshot */
  readonly version?: string | undefined
}

/** Base64 `data`, or a byte range of a blob. The small files of one result share a blob; a large one has its own. */
export type ContentRef =
  | { readonly size: number; readonly data: string }
  | { readonly size: number; readonly blob: string; readonly offset: number }

interface Attributes {
  /** permission bits */
  readonly mode: number
  readonly mtimeMs: number
}

/** How a written file relates to the one that it replaces, whose ACL and extended attributes it otherwise keeps. */
export interface FileIdentity {
  /** the command has removed the earlier file, or renamed this one over it */
  readonly isNewInode?: boolean | undefined
  /** by name: the value in hex, or null to remove the attribute */
  readonly xattrs?: Readonly<Record<string, string | null>> | undefined
}

/**
 * One step of a change set. `path` is relative inside the job's directory and absolute outside it. Steps apply in
 * order: a directory is created before its entries and removed after them.
 */
export type PathChange = { readonly path: string } & (
  | ({ readonly kind: 'file'; readonly content: ContentRef } & Attributes & FileIdentity)
  /** the file's first `baseSize` bytes are unchanged, and `content` follows them */
  | ({ readonly kind: 'append'; readonly baseSize: number; readonly content: ContentRef } & Attributes)
  /** a file with the same content as before */
  | ({ readonly kind: 'attributes' } & Attributes)
  /** a new directory, or one with a new mode */
  | ({ readonly kind: 'directory' } & Attributes)
  | { readonly kind: 'symlink'; readonly target: string; readonly mtimeMs: number }
  /** a further name for the file at `target`, which is spelled like `path` */
  | { readonly kind: 'link'; readonly target: string }
  | ({ readonly kind: 'fifo' } & Attributes)
  /** a file, a symlink, or a directory that is empty by now */
  | { readonly kind: 'remove' }
)

/** What a command was observed to do with a file that it changed. */
export interface FileAccess {
  /** `unknown`: it looked the file up before it wrote, and its reads were not traced */
  readonly use: 'appended' | 'overwritten' | 'read' | 'unknown'
  /** the version that it found; see `accessStamp` */
  readonly seen?: string | undefined
  /** set if that version was missing or empty; `checked` if the command may have tested for that */
  readonly emptiness?: 'checked' | 'unchecked' | undefined
  /** it was opened for other programs to inherit, as by a shell's `>>` */
  readonly isRedirection?: boolean | undefined
  /** it held an exclusive lock when it wrote */
  readonly wasGuarded?: boolean | undefined
  /** it has created the file by a call that fails if the name exists */
  readonly isExclusive?: boolean | undefined
  /** it has renamed the file into a temporary or cache directory that lacked it, as programs fill their caches */
  readonly isCacheEntry?: boolean | undefined
}

/** Identifies a version of a file in every kind of view. A copy keeps neither the inode nor the exact time. */
export function accessStamp(file: { readonly size: number; readonly mtimeMs: number } | undefined): string {
  return file === undefined ? '' : `${file.size}:${Math.round(file.mtimeMs)}`
}

/** Why Nightshift ended a command, or could not run it. */
export interface CommandFailure {
  readonly code:
    | 'TIMEOUT'
    | 'MEMORY_EXCEEDED'
    | 'DISK_FULL'
    | 'INPUT_UNAVAILABLE'
    | 'SANDBOX_CRASHED'
    | 'WORKER_LOST'
    | 'NEEDS_CALLER'
    | 'NOT_REPEATED'
    | 'WRITE_REFUSED'
    // only in persistent jobs
    | 'START_FAILED'
    | 'PROCESS_EXITED'
  readonly message: string
  readonly remedy: string
  /** with `NEEDS_CALLER`: what would let other machines run the command */
  readonly advice?: string | undefined
}

/** The attempt of a command that counts. It succeeded if `exitCode` is 0. */
export interface CommandResult {
  readonly seq: number
  /** as a shell reports it: 128 + `signal` after a signal. Never 0 with a `failure` */
  readonly exitCode: number
  /** see `withOkCodes` */
  readonly ownExitCode?: number | undefined
  /** of a success: a try that failed before it */
  readonly earlier?: CommandResult | undefined
  readonly signal?: number
  readonly failure?: CommandFailure
  readonly machine: string
  /** the command saw the snapshot and its own files, not the real directory */
  readonly usedSnapshot?: true
  /** the command ran on another machine, in the caller's file system */
  readonly usedView?: true
  /** from 1; unique among the job's running commands */
  readonly slot: number
  readonly attempts: number
  readonly startedAt: number
  /** without pauses */
  readonly wallMs: number
  /** absent if it did not run */
  readonly resources?: CommandResources
  readonly stdout: ContentRef
  readonly stderr: ContentRef
  /** empty in place, and with a `failure` */
  readonly changes: readonly PathChange[]
  /** for each of `changes`, or null if no observed call explains it. Absent where commands cannot be observed */
  readonly fileAccesses?: readonly (FileAccess | null)[] | undefined
  /** how many of the command's runs so far may have had effects outside its files; absent if none */
  readonly outsideRuns?: number | undefined
  /** this run was observed to connect to something */
  readonly hasConnected?: boolean | undefined
  /** the last bytes of a stream that is too large to be inline */
  readonly stdoutEnd?: OutputTail | undefined
  readonly stderrEnd?: OutputTail | undefined
  /** set if `stderr` is too large to be inline, and ends with a complaint of a missing file */
  readonly missesFile?: boolean | undefined
  /** what differed from a run in the shell, for the user */
  readonly notes?: readonly string[]
  /** with a `failure`, the first files that it wrote; of a persistent process, those left in a temporary directory */
  readonly discarded?: readonly string[]
  /** of a persistent process: a frame for each call that it completed */
  readonly replies?: ContentRef | undefined
  /** of a persistent process: one of the replies is this error */
  readonly error?: string | undefined
  /** identifies the persistent process */
  readonly processId?: string
  /** for the coordinator; clients do not get it */
  readonly accesses?: readonly PathAccess[] | undefined
  /** likewise, by path: the stamp of each file that a persistent process has replaced without reading it */
  readonly unreadVersions?: Readonly<Record<string, string>> | undefined
}

/** What a command used, and the limits that applied to it. */
export interface CommandResources {
  readonly cpuMs: number
  /** sampled; 0 if the command ended before the first sample */
  readonly peakMemoryBytes: number
  readonly memoryLimitMiB?: number
  readonly timeoutMs?: number
}

export interface MachineSummary {
  readonly name: string
  readonly succeeded: number
  /** attempts, including those that another machine made up for */
  readonly failed: number
  /** why it gets no commands of this job */
  readonly dropped?: string
}

/** The end of what a stream has printed so far: base64 `data` from `offset` on. */
export interface OutputTail {
  readonly offset: number
  readonly data: string
}

/** The output of a command that is still running. `GET /commands/ID/output` answers with `{ commands }` of these. */
export interface RunningOutput {
  readonly seq: number
  readonly attempt: number
  readonly machine: string
  readonly stdout: OutputTail
  readonly stderr: OutputTail
}

/** One line of a job's event stream. */
export type CommandEvent =
  | { readonly type: 'result'; readonly result: CommandResult }
  /** base64 `data` at `offset` of that stream. The result still has all output of its attempt */
  | {
      readonly type: 'output'
      readonly seq: number
      readonly attempt: number
      readonly stream: 'stdout' | 'stderr'
      readonly offset: number
      readonly data: string
    }
  /** a request will end with the call after these `count`. Replies of other machines come only with the result */
  | { readonly type: 'partial'; readonly seq: number; readonly count: number; readonly replies?: ContentRef }
  /** another machine could help once the client has listed the project's files */
  | { readonly type: 'snapshot-wanted' }
  | {
      readonly type: 'status'
      readonly running: number
      readonly slots: number
      /** why nothing runs: no machine, an unreachable one, or slots, memory or GPUs that other jobs use */
      readonly waiting?: string
      /** totals so far, across reopenings; absent while nothing was lost */
      readonly lost?: readonly LostTime[]
    }
  | { readonly type: 'notice'; readonly message: string }
  | {
      readonly type: 'end'
      readonly state: 'COMPLETED' | 'FAILED' | 'CANCELLED'
      readonly machines: readonly MachineSummary[]
      readonly lost?: readonly LostTime[]
      /** set when commands were left without a result because no machine can run them */
      readonly error?: { readonly code: string; readonly message: string; readonly remedy: string }
    }

export interface CreatedCommandJob {
  readonly id: string
  /** holds each blob under its name; a client on this machine may read or move it instead of downloading it */
  readonly blobDir: string
  /** it continues an earlier job of this id */
  readonly isReopened?: boolean
}

/** The own machines that are connected. */
export interface CommandCapacity {
  readonly machines: readonly { readonly name: string; readonly slots: number }[]
  /** the slots of the Slurm pools at full size; absent without pools */
  readonly poolSlots?: number
  /** those that cannot run command jobs */
  readonly unsupported: readonly { readonly name: string; readonly reason: string }[]
}
