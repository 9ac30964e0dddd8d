/**
 * The node-runner protocol over stdin and stdout. The node sends a task header followed by file contents. The runner
 * responds with frames, which are untrusted.
 */

export const FRAME = {
  ready: 1,
  stdout: 2,
  stderr: 3,
  file: 4,
  data: 5,
  done: 6,
  snapshot: 7,
  begun: 8,
  /** a piece of a copy of the checkpoint directory; an empty one ends the copy */
  checkpoint: 9,
  checkpointRefused: 10
} as const

/** Bytes before a frame's payload: its length (4, little-endian) and its kind (1). */
export const FRAME_HEADER = 5

/** Largest payload of a frame. */
export const FRAME_MAX = 1024 * 1024

/**
 * Header of a `file` frame: file size (6 bytes) and path length (2), little-endian. Binary, because JSON would let an
 * app make each of a million headers expensive to parse.
 */
export const FILE_HEADER = 8

/** Largest result file that is sent inside its `file` frame. */
export const INLINE_FILE = 64 * 1024

/** Comes before the bytes of a task's files, which follow in the order `bundle`, `files`. */
export interface TaskHeader {
  readonly entrypoint: string
  readonly env: Readonly<Record<string, string>>
  readonly outputDir: string
  /** directories to create, even if empty */
  readonly directories: readonly string[]
  readonly limits: RunnerLimits
  /** absent when the runner has it from an earlier task */
  readonly bundle?: readonly PlacedFile[]
  readonly files: readonly PlacedFile[]
  /** for an app with checkpoints: the size of its state, which follows the files */
  readonly checkpointSize?: number
}

export type PlacedFile = readonly [path: string, size: number]

export interface RunnerLimits {
  readonly memoryBytes: number
  readonly outputBytes: number
  readonly outputFiles: number
  readonly logBytes: number
  readonly checkpointBytes?: number
}

/** The content of a task's last frame. */
export interface DoneReport {
  readonly exit: number
  readonly stop?: StopKind
  readonly message?: string
  readonly cpuMs: number
  readonly peakBytes: number
}

/** Why the runner ended a task early. */
export const STOP_KINDS = ['memory', 'output-bytes', 'output-files', 'output-invalid', 'entrypoint', 'trap'] as const
export type StopKind = (typeof STOP_KINDS)[number]

/** In a browser, the one message that a runner receives. */
export interface FrameStart {
  readonly args: readonly string[]
  /** what a node would write to its stdin */
  readonly input: Uint8Array[]
  /** what it would read from disk, by name */
  readonly files: Readonly<Record<string, Blob>>
}

/** What it would write to stdout, or its end, with the error if it crashed. */
export type FrameOutput = { readonly bytes: Uint8Array } | { readonly exit: string }

export const LOG_FRAME_BYTES = 32 * 1024
/** How much of each output stream a runner forwards as it comes, by `logFrameCost`. */
export const FORWARDED_LOG_BYTES = 8 * 1024 * 1024
/** A short frame costs the node more than its bytes. */
export const logFrameCost = (payload: Uint8Array): number => Math.max(payload.byteLength, 64)
