import type { LostTime, LOCALHOST_MODES, SHARING_MODES } from '../../model/command.ts'
import type { NightshiftError } from '../../model/errors.ts'
import type { VerificationOptions } from '../../model/map.ts'

/** As the first word of a command, stands for the worker's shell: `[SHELL, '-c', line]`. */
export const SHELL = '\0shell'

/**
 * How commands see the caller's files.
 * - `transaction`: a copy-on-write view of the directory, on the user's own machines; changes are committed once.
 * - `in-place`: the real directory, without a sandbox or retries.
 * - `isolated`: an empty directory with the declared files only. For untrusted workers, images and remote coordinators.
 */
export type CommandMode = 'transaction' | 'in-place' | 'isolated'

/** A regular file of the caller that a command reads. */
export interface LocalFile {
  /** where an isolated command finds it, relative to its directory */
  readonly path: string
  /** absolute */
  readonly hostPath: string
  readonly size: number
  readonly modifiedMs: number
  readonly isExecutable: boolean
  /** the directory that the user typed, where an input value supplied the rest of the name */
  readonly root?: string
}

/** Bytes, or the range `[start, end)` of a file that stays unchanged during the run. */
export type CommandStdin =
  | Uint8Array
  | {
      readonly hostPath: string
      readonly start: number
      readonly end: number
      /** identifies the range on resume, where the file is a temporary one */
      readonly sha256?: string
    }

/** One command, with its replacement strings filled in. */
export interface FilledCommand {
  /** position in the input, from 1; exported as `PARALLEL_SEQ` */
  readonly seq: number
  readonly words: readonly string[]
  /** its input files; outside isolated mode, other paths in `words` are found without being listed */
  readonly files: readonly LocalFile[]
  /** the parts are concatenated; default: empty */
  readonly stdin?: readonly CommandStdin[] | undefined
  /** in addition to the request's; not in isolated mode */
  readonly env?: Readonly<Record<string, string>> | undefined
  /** the directories that it writes to. If they are given, `words` are not searched for paths */
  readonly outputDirectories?: readonly string[] | undefined
  /** files and directories that it reads, which other machines get as if `words` named them */
  readonly inputPaths?: readonly string[] | undefined
  /** the files that hold its state, as in .gitignore */
  readonly checkpointPatterns?: readonly string[] | undefined
}

export function hasCheckpoints({ commands }: Pick<CommandRequest, 'commands'>): boolean {
  return commands.some(({ checkpointPatterns }) => checkpointPatterns !== undefined)
}

export interface CommandRunOptions extends VerificationOptions {
  /** an image name, or a directory (`./tools`) with an image recipe */
  readonly image?: string | undefined
  /** by directory below `$ASSETS_DIR`: an asset's name, a path or `hf:OWNER/NAME`; implies isolated mode */
  readonly assets?: Readonly<Record<string, string>> | undefined
  /** untrusted workers may get assets that are not public */
  readonly shareAssets?: boolean | undefined
  /** `open`, `verified`, `private` (the default) or `local` */
  readonly trust?: string | undefined
  /** isolated mode on the user's own machines too; the coordinator stores its job, results and receipt */
  readonly isolated?: boolean | undefined
  readonly inPlace?: boolean | undefined
  /** default: on, except in isolated mode. `implied`: on there too, because every input is a URL */
  readonly network?: boolean | 'implied' | undefined
  /** directories outside `cwd` that commands may write to */
  readonly write?: readonly string[] | undefined
  /** the caller's environment; default: `process.env` */
  readonly env?: Readonly<Record<string, string | undefined>> | undefined
  /** variables and exported functions that reach every worker, even if they are secrets or the mode is isolated */
  readonly envNames?: readonly string[] | undefined
  /** commands that run at once, on all machines together */
  readonly jobs?: number | undefined
  /** commands per batch; never changes a result */
  readonly chunk?: number | undefined
  /** runs of a failing command, including the first; no more runs may have outside effects. Default 1 */
  readonly tries?: number | undefined
  /** the exit codes that mean success; default: only 0 */
  readonly okCodes?: readonly number[] | undefined
  readonly timeoutS?: number | undefined
  /** instead of `timeoutS`: a multiple of the median time of successful commands; not in isolated mode */
  readonly timeoutFactor?: number | undefined
  /** minimum time between two starts */
  readonly delayS?: number | undefined
  /** stops the run early; a slot then starts nothing before its last outcome was seen */
  readonly halt?: Halt | undefined
  /** text in the words that stands for the slot number */
  readonly slotToken?: string | undefined
  /** what other machines may read; default: NIGHTSHIFT_SHARE, or else the project */
  readonly share?: (typeof SHARING_MODES)[number] | undefined
  /** whose `localhost` commands on other machines mean; default: NIGHTSHIFT_LOCALHOST, or else the caller's */
  readonly localhost?: (typeof LOCALHOST_MODES)[number] | undefined
  /** only the caller's machine, or only the others */
  readonly placement?: 'local' | 'remote' | undefined
  readonly cores?: number | undefined
  /** GPUs or a share of one for each command, named in its CUDA_VISIBLE_DEVICES */
  readonly gpus?: number | undefined
  readonly memoryGiB?: number | undefined
  readonly priority?: number | undefined
  /** maximum total cost on paid workers, in ByteChips */
  readonly budget?: string | undefined
  /** replace and remove the user's files without keeping them as `.old` */
  readonly overwrite?: boolean | undefined
  /** skip commands that have `ended`, or only those that have `succeeded`, unless what they depend on changed */
  readonly resume?: 'ended' | 'succeeded' | undefined
  /** running time between two checkpoints, for commands that have `checkpointPatterns` */
  readonly checkpointIntervalS?: number | undefined
}

/**
 * The job that a run belongs to. A job has a further run each time its process is started again, and a further round
 * with each `job retry`. A run skips what the job has done before, whatever has changed since.
 */
export interface JobRun {
  readonly id: string
  /** from 1; a round runs the commands again that failed in earlier ones */
  readonly round: number
  /** it is continued if this process dies */
  readonly isDetached?: boolean | undefined
  /** the commands whose output the caller has stored in this round, where it knows that better than the journal */
  readonly delivered?: ReadonlySet<number> | undefined
}

export interface CommandRequest<C extends FilledCommand = FilledCommand> extends CommandRunOptions {
  /** absolute */
  readonly cwd: string
  /** in input order */
  readonly commands: readonly C[]
  /** further commands, which arrive while the first ones run. Not with `resume`, or in isolated mode */
  readonly more?: AsyncIterable<readonly C[]> | undefined
  /**
   * The commands are steps of a workflow. Each builds on those that had ended when it arrived, and may replace their
   * files. An outcome is delivered only when all its writes are applied. The workflow's engine does the resuming.
   */
  readonly isChained?: boolean | undefined
  /** the command before replacement; with `cwd` and `image` it identifies the resume record */
  readonly template: { readonly words: readonly string[]; readonly mark?: string | undefined }
  /** of the job */
  readonly name: string
  /** see `CommandJobSpec`; default: those of this process */
  readonly resourceLimits?: Readonly<Record<string, number>> | undefined
  /** default: a new one */
  readonly job?: JobRun | undefined
  /** files that every command reads */
  readonly base?: readonly LocalFile[] | undefined
  /** files that the input values came from; checked before values go to untrusted workers */
  readonly lists?: readonly Pick<LocalFile, 'path' | 'hostPath'>[] | undefined
  /** relative paths that an untrusted result may create outside `from-others/` */
  readonly declaredOutputs?: ((command: C) => readonly string[]) | undefined
}

/** What a command wrote to stdout or stderr in its last attempt. */
export interface CommandOutput {
  readonly size: number
  /** valid until the run has ended; may be called more than once */
  readonly read: () => AsyncIterable<Uint8Array> | Iterable<Uint8Array>
}

export interface CommandOutcome<C extends FilledCommand = FilledCommand> {
  readonly command: C
  /** as a shell reports it: 128 + n for signal n, 124 for a timeout; 255 when there is no usable result */
  readonly exitCode: number
  /** see `withOkCodes` */
  readonly ownExitCode?: number | undefined
  /** cause and remedy, where the exit code does not tell: out of memory, a refused write, a lost result */
  readonly problem?: string | undefined
  readonly tries: number
  /** milliseconds since the epoch */
  readonly startedAt: number
  readonly runMs: number
  readonly machine?: string | undefined
  readonly slot?: number | undefined
  /** an untrusted worker may have run it: escape its output before it reaches a terminal */
  readonly isUntrusted: boolean
  readonly stdout: CommandOutput
  readonly stderr: CommandOutput
}

/** Output of a command that still runs. Its outcome repeats all of it. */
export interface LiveOutput<C extends FilledCommand = FilledCommand> {
  readonly command: C
  /** changes when the command starts again */
  readonly epoch: number
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
  /** the same undecoded, outside isolated mode */
  readonly bytes?: Uint8Array
  readonly isUntrusted: boolean
}

export interface CommandEvents<C extends FilledCommand = FilledCommand> {
  /** Aborts the job. Commands that have ended still reach `onOutcome`, and the run resolves with its summary. */
  readonly signal?: AbortSignal | undefined
  /** Starts no more commands, and lets running ones end. In isolated mode it aborts. */
  readonly drain?: AbortSignal | undefined
  /** in completion order, as soon as the result is recorded: for progress, job logs and halting */
  readonly onEnded?: ((outcome: CommandOutcome<C>) => void) | undefined
  /** commands of `CommandRequest.more` have joined the run */
  readonly onAdded?: ((commands: readonly C[]) => void) | undefined
  /** before all else, for each command that an earlier run of the same job has ended and delivered */
  readonly onEarlier?: ((outcome: CommandOutcome<C>) => Promise<void> | void) | undefined
  /**
   * One call at a time, in `order`. An outcome whose call did not resolve is delivered again on resume. If it throws,
   * the job is aborted and the run rejects with that error.
   */
  readonly onOutcome?: ((outcome: CommandOutcome<C>) => Promise<void> | void) | undefined
  /** after the last `onOutcome`: the time to sync what was printed, before the journal lets go of it */
  readonly onDelivered?: (() => Promise<void>) | undefined
  /** default: `input` */
  readonly order?: 'input' | 'completion' | undefined
  /** setting it turns live output on */
  readonly onLiveOutput?: ((output: LiveOutput<C>) => void) | undefined
  /** `waiting` says why nothing runs */
  readonly onStatus?: ((status: { readonly jobId: string; readonly waiting?: string | undefined }) => void) | undefined
  /** a line for the user */
  readonly onNotice?: ((text: string) => void) | undefined
  /** the coordinator went away; the run waits for it */
  readonly onAway?: ((error: NightshiftError) => void) | undefined
  /** replaces the silent pull or build of `image`; `name` is what the coordinator must know it by */
  readonly provideImage?:
    | ((name: string, recipeDir: string | undefined, signal: AbortSignal) => Promise<void>)
    | undefined
}

export interface CommandSummary<C extends FilledCommand = FilledCommand> {
  readonly succeeded: number
  /** in input order; includes results that were revoked after they were delivered */
  readonly failed: readonly CommandOutcome<C>[]
  readonly filesWritten: number
  /** lines for the user: backups, conflicts, files left out, machines dropped */
  readonly notices: readonly string[]
  /** running time that had to be repeated */
  readonly lost?: readonly LostTime[]
}

/** When to stop early. */
export interface Halt {
  /** `soon` lets running commands finish */
  readonly when: 'now' | 'soon'
  readonly on: 'fail' | 'success' | 'done'
  /** a number of commands, or a share of all */
  readonly count?: number
  readonly share?: number
}
