import type { CommandSpec, CommandEvent, CommandJobSpec, CommandResult, RunningOutput } from '../model/command.ts'
import { errorMessage } from '../model/errors.ts'
import type { LossCause } from '../model/lost-time.ts'
import type { PackageIndexes, PythonInstallation, PythonPackage, PythonPin } from '../model/python-env.ts'
import type { Variables } from '../model/task.ts'
import type { FileQuery } from './caller-files.ts'

// Messages of command jobs. Only nodes of one owner exchange them, and they trust each other. Any change raises
// PROTOCOL_VERSION.

export const COMMAND_PROTOCOL = '/nightshift/commands/1.0.0'

/** Part of the caller's file system. `path` is absolute and has no symlink before its last component. */
export type SnapshotEntry = { readonly path: string } & (
  | { readonly kind: 'directory'; readonly mode: number; readonly mtimeMs: number }
  | { readonly kind: 'symlink'; readonly target: string }
  /** `key` is a hash that identifies this version of the file */
  | {
      readonly kind: 'file'
      readonly mode: number
      readonly mtimeMs: number
      readonly key: string
      readonly size: number
    }
)

/** The caller's Python environment, for another machine to reproduce. */
export interface PythonRequest extends Pick<PythonInstallation, 'interpreter' | 'platform' | 'executable' | 'paths'> {
  /** the environment's path, if it is inside the job's directory */
  readonly projectVenv: string | undefined
  /** a path to the interpreter that is written in a script, where it cannot be redirected */
  readonly hardCoded: string | undefined
  /** how commands spell paths into the environment's `bin`, and the program's name */
  readonly spellings: readonly (readonly [string, string])[]
  /** commands start with `uv run` */
  readonly usesUv: boolean
  readonly pins: readonly PythonPin[]
  readonly indexes: PackageIndexes
  /** installed files of pinned packages, which a build takes instead of asking an index */
  readonly originals?: readonly OriginalPackage[]
  /** packages that must not be looked up by name */
  readonly copies: readonly PythonPackage[]
  /** the real path of each of `paths`, and of the sources of editable installs */
  readonly sources: Readonly<Record<string, string>>
  /** the directories of the snapshot */
  readonly projectDirs: readonly string[]
  /** of `copies`, and of `sources` outside those directories */
  readonly files: readonly SnapshotEntry[]
  /** of `sources` inside them */
  readonly buildProducts: readonly SnapshotEntry[]
  /** from `--find-links` directories */
  readonly archives: readonly SnapshotEntry[]
}

export interface OriginalPackage {
  readonly name: string
  readonly site: string
  /** needs the caller's platform */
  readonly isCompiled: boolean
  readonly files: readonly SnapshotEntry[]
}

/** Lets a worker tell whether it runs on the caller's machine, as the caller. */
export interface JobOrigin {
  readonly host: string
  readonly uid: number
  readonly cwdInode: string
  readonly dataDir: string
  readonly blobDir: string
  /** In a job with secrets: a file that only the caller can read. The worker that echoes it gets them */
  readonly proofFile?: string | undefined
}

/** See `ViewLayout`. */
export interface JobDirectories {
  readonly cwd: string
  readonly recorded: readonly string[]
  readonly temporary: readonly string[]
  readonly caches: readonly string[]
  readonly hidden: readonly string[]
}

/** Invites another machine to mount the caller's file system. */
export interface ViewOffer {
  /** the caller's platform and architecture */
  readonly system: string
  readonly uid: number
  readonly gid: number
  /** by path: the content that commands find there instead of the caller's */
  readonly accountFiles?: Readonly<Record<string, string>>
  readonly directories: JobDirectories
}

export interface FileAnswer {
  readonly type: 'file-answer'
  readonly id: number
  readonly value?: unknown
  readonly error?: string
}

/** What a command is about to do, and needs the scheduler's permit for. */
export type Intent =
  /** its first connection */
  | { readonly kind: 'outside' }
  /** on another machine, a connection to `localhost`. The answer says whether the caller's has a server on that port */
  | { readonly kind: 'localhost'; readonly port: number }
  /** an exclusive lock, or the exclusive creation of a file */
  | { readonly kind: 'lock'; readonly path: string }
  /** the creation of a directory. It does not wait for the command that has the name, but is told so */
  | { readonly kind: 'claim'; readonly path: string }

/** The answer to an intent. */
export interface PermitAnswer {
  /** an earlier holder of the lock or name has committed changes */
  readonly isBehind?: boolean | undefined
  /** another command has created the directory, or a server has the port */
  readonly isTaken?: boolean | undefined
}

export interface Assignment {
  readonly command: CommandSpec
  readonly attempt: number
  /** the coordinator answers `intent` */
  readonly needsPermits?: boolean | undefined
  /** commands of the job have conflicted, so it matters which files they read */
  readonly tracesReads?: boolean | undefined
  /** its view must show everything that the client has committed */
  readonly seesCommits?: boolean | undefined
  /** for a machine with the view: see `CallerRoot` */
  readonly epoch?: number
  /** likewise: the caller's machine has a worker, to which the command can move */
  readonly hasCaller?: boolean
  /** likewise: the paths that the command names, which it may read */
  readonly named?: readonly string[] | undefined
  /** with its first task: the keys of the program files that other machines have needed */
  readonly prefetch?: readonly string[] | undefined
  /** for another machine: the command's files */
  readonly entries?: readonly SnapshotEntry[]
  /** for another machine: the key of its standard input */
  readonly stdinKey?: string
  /** for another machine: the size of each of the request's values */
  readonly valueSizes?: readonly number[] | undefined
  /** the client has taken back the request's later calls */
  readonly maxCalls?: number | undefined
  /** persistent processes that must get no more requests */
  readonly retired?: readonly string[]
  /** for another machine: the key of the command's latest checkpoint */
  readonly checkpointKey?: string
}

/** A command that has started on a worker. */
export interface RunProgress {
  readonly seq: number
  /** including the time of the checkpoint that it continues */
  readonly ranMs: number
  /** since its start or its last checkpoint */
  readonly unsavedMs: number
}

/** A command that a worker kept while it could not reach the job. */
export interface HeldCommand extends RunProgress {
  readonly digest: string
  readonly attempt: number
  readonly isFinished: boolean
  readonly hasActedOutside?: boolean
}

/** What a worker has of a job that is opened again. It sends nothing about these commands until they are adopted. */
export interface Holdings {
  readonly commands: readonly HeldCommand[]
  readonly slots: readonly number[]
  /** slots that it will release */
  readonly revoked: readonly number[]
  /** the worker has not restarted, so a command that it does not list has not run there */
  readonly isIntact: boolean
}

export interface WorkerOffer {
  readonly name: string
  /** 0 while it takes no work */
  readonly slots: number
  readonly memoryMiB: number
  readonly isSuspended: boolean
  /** its owner's rules allow no GPU work at the moment */
  readonly withholdsGpus?: boolean
  /** why it takes no work at the moment */
  readonly reason?: string
  /** its slots are an allocation, which `spec.parallel` must not oversubscribe */
  readonly isEphemeral?: boolean
  /** when an ephemeral worker kills its commands; the receiver converts it to its own clock with `sentAt` */
  readonly freeUntil?: number
  /** why it never takes commands */
  readonly unsupported?: string
}

/** The next bytes of a blob are the payload. */
export interface BlobPart {
  readonly type: 'blob'
  readonly name: string
  readonly isLast: boolean
  /** replaces what an interrupted transfer has left */
  readonly isFirst?: boolean
  /** only for a block of the caller's files */
  readonly isDeflated?: boolean
  readonly error?: string
}

export type SchedulingMessage =
  | { readonly type: 'grant' | 'revoke'; readonly slot: number }
  | { readonly type: 'run'; readonly assignment: Assignment }
  /** replaces the job's timeout, also for running commands */
  | { readonly type: 'timeout'; readonly ms: number }
  /** return those that have not started */
  | { readonly type: 'recall'; readonly seqs: readonly number[] }
  /** kill the command and return it; with `isInterrupt` it gets SIGINT and a moment to handle it */
  | { readonly type: 'cancel'; readonly seq: number; readonly isInterrupt?: boolean }
  /** answers `intent`. `claimed`: the directory, which is also taken if the caller's machine has it */
  | ({ readonly type: 'permit'; readonly seq: number; readonly id: string; readonly claimed?: string } & PermitAnswer)
  /** report these held commands like assigned ones */
  | { readonly type: 'adopt'; readonly seqs: readonly number[] }
  /** delete these results, and kill those of the commands that were not adopted */
  | { readonly type: 'forget'; readonly seqs: readonly number[] }

export interface OpenMessage {
  readonly type: 'open'
  readonly spec: CommandJobSpec
  readonly origin: JobOrigin
  readonly view?: ViewOffer | undefined
  /** Only for a resumable job. Work that was kept under another `key` is void. `opened` echoes `nonce` */
  readonly resumption?: { readonly key: string; readonly nonce: string } | undefined
}

export type CoordinatorJobMessage =
  | OpenMessage
  | { readonly type: 'snapshot'; readonly entries: readonly SnapshotEntry[]; readonly python?: PythonRequest }
  /** a file that the worker sees only if it shares the directory */
  | { readonly type: 'nonce'; readonly path: string }
  /** with `keepsResults`, the worker keeps those that the client has not acknowledged, until the next `close` */
  | { readonly type: 'close'; readonly keepsResults?: boolean }
  | { readonly type: 'output-wanted' }
  /** for the caller's machine: the values of the placeholders in the spec */
  | { readonly type: 'secrets'; readonly env: Variables }
  | { readonly type: 'checkpoint-received'; readonly blob: string }
  | SchedulingMessage
  | FileAnswer
  | BlobPart

export type WorkerJobMessage =
  /** it keeps work of this job; the coordinator closes a job that is over */
  | { readonly type: 'orphaned' }
  /** earlier messages belong to an earlier `open` */
  | { readonly type: 'opened'; readonly nonce: string }
  /** it was offered no view, and needs a snapshot or a nonce */
  | { readonly type: 'remote' }
  /** `gpus`: how many the job may use there */
  | {
      readonly type: 'ready'
      readonly isLocal: boolean
      /** see `JobOrigin` */
      readonly proof?: string | undefined
      readonly gpus?: number
      readonly hasView?: boolean
      /** with the view: see `readCpuLevel` */
      readonly cpuLevel?: string | undefined
      readonly holdings?: Holdings | undefined
    }
  /** after `ready`: it has given up the view and its commands */
  | { readonly type: 'refused'; readonly reason: string }
  | { readonly type: 'released'; readonly slot: number }
  /** answered with `permit` or `cancel`, and sent again after a disconnection. `run` identifies the attempt */
  | {
      readonly type: 'intent'
      readonly seq: number
      readonly id: string
      readonly run: string
      readonly intent: Intent
    }
  /** It has released a lock or removed a name that it had created. `hasChanges`: meanwhile it has changed files */
  | { readonly type: 'unlocked'; readonly seq: number; readonly path: string; readonly hasChanges: boolean }
  /** the worker's lifetime is over, and this command is still running */
  | { readonly type: 'cut-off'; readonly seq: number; readonly ranMs: number }
  /** with `wasAttempt`, they count as attempts */
  | { readonly type: 'returned'; readonly seqs: readonly number[]; readonly wasAttempt?: boolean }
  /** sent on change: the commands that have run, or waited for a slot, for over a second */
  | {
      readonly type: 'progress'
      readonly running: readonly RunProgress[]
      readonly blocked?: { readonly seqs: readonly number[]; readonly reason: string } | undefined
    }
  /** the blob is the command's new checkpoint. A worker on the caller's machine stores it itself */
  | { readonly type: 'checkpoint'; readonly seq: number; readonly blob: string }
  | { readonly type: 'lost'; readonly cause: LossCause; readonly ms: number }
  /** answers `output-wanted` */
  | { readonly type: 'output-so-far'; readonly commands: readonly RunningOutput[] }
  | { readonly type: 'file-query'; readonly id: number; readonly query: FileQuery }
  /** `isPrefetch`: no command has asked for them yet */
  | { readonly type: 'fetch'; readonly keys: readonly string[]; readonly isPrefetch?: boolean }
  /** `busyMs` includes the transfer of its files */
  | { readonly type: 'result'; readonly result: CommandResult; readonly busyMs: number }
  | Extract<CommandEvent, { type: 'output' | 'notice' | 'partial' }>
  | BlobPart

export type CoordinatorMessage = CoordinatorJobMessage & { readonly jobId: string }
export type WorkerMessage =
  | (WorkerJobMessage & { readonly jobId: string })
  | { readonly type: 'offer'; readonly offer: WorkerOffer; readonly sentAt?: number }

export interface Sender<Out> {
  /** Queues a message. With `canWait` it may be held briefly to share a packet with later ones. */
  readonly send: (message: Out, options?: { readonly payload?: Uint8Array; readonly canWait?: boolean }) => void
  /** Resolves when little is queued. Rejects once the channel is closed. */
  readonly drained: () => Promise<void>
}

/** An ordered stream of messages in both directions. */
export interface CommandChannel<Out, In> extends Sender<Out> {
  /** Handles messages until the channel ends. Rejects if it breaks. A payload is overwritten after its call. */
  readonly receive: (handle: (message: In, payload: Uint8Array) => void) => Promise<void>
  readonly close: () => void
}

export type ChannelToWorker = CommandChannel<CoordinatorMessage, WorkerMessage>
export type ChannelToCoordinator = CommandChannel<WorkerMessage, CoordinatorMessage>

/** Sends a blob in parts. A failure to read it is reported to the receiver. */
export async function sendBlob(
  to: Sender<BlobPart>,
  name: string,
  data: AsyncIterable<Uint8Array>,
  isUnwanted: () => boolean
): Promise<void> {
  try {
    let isFirst = true
    for await (const payload of data) {
      if (isUnwanted()) throw new Error('the transfer was cancelled')
      to.send({ type: 'blob', name, isLast: false, isFirst }, { payload, canWait: true })
      isFirst = false
      await to.drained()
    }
    to.send({ type: 'blob', name, isLast: true })
  } catch (error) {
    to.send({ type: 'blob', name, isLast: true, error: errorMessage(error) })
  }
}

/** The name of a command's checkpoint in a directory of its job. */
export function checkpointName({ seq, digest = '' }: Pick<CommandSpec, 'seq' | 'digest'>): string {
  return `checkpoint-${seq}-${digest}`
}

export function forJob<Out>(channel: Sender<Out & { readonly jobId: string }>, jobId: string): Sender<Out> {
  return {
    send: (message, options) => channel.send(Object.assign({}, message, { jobId }), options),
    drained: async () => await channel.drained()
  }
}
