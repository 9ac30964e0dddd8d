import { Buffer } from '#buffer'
import { NightshiftError } from '../../model/errors.ts'
import { pathProblem } from '../../model/paths.ts'
import type { InputFile, Task } from '../../model/task.ts'
import { ByteQueue } from '../../util/byte-queue.ts'
import {
  type DoneReport,
  FILE_HEADER,
  FRAME,
  FRAME_HEADER,
  FRAME_MAX,
  type PlacedFile,
  STOP_KINDS,
  type StopKind,
  type TaskHeader
} from '../runner/messages.ts'
import { APP_DIR, taskLayout } from '../task-layout.ts'
import { tryParseJson } from '../../util/json.ts'
import { MIB } from '../../model/units.ts'

const KINDS: ReadonlySet<number> = new Set(Object.values(FRAME))

/** A protocol violation, which means that the runner is compromised. */
export class FrameError extends Error {}

/** Splits a runner's output into frames. Validates each header first and buffers at most one frame. */
export class FrameDecoder {
  readonly #queue = new ByteQueue()
  /** header of the frame being received */
  #head: FrameHead | undefined

  /** @throws FrameError */
  push(chunk: Uint8Array, onFrame: (kind: number, payload: Buffer) => void): void {
    this.#queue.append(chunk)
    while (this.#queue.length >= (this.#head?.length ?? FRAME_HEADER)) {
      const head = this.#head
      const { buffer, byteOffset, length } = this.#queue.take(head?.length ?? FRAME_HEADER)
      const bytes = Buffer.from(buffer, byteOffset, length)
      this.#head = head === undefined ? parseHead(bytes) : undefined
      if (head !== undefined) onFrame(head.kind, bytes)
    }
  }
}

interface FrameHead {
  readonly kind: number
  /** payload size in bytes */
  readonly length: number
}

function parseHead(bytes: Buffer): FrameHead {
  const [length, kind] = [bytes.readUInt32LE(0), bytes.readUInt8(4)]
  if (length > FRAME_MAX) throw new FrameError(`a frame of ${length} bytes, at most ${FRAME_MAX} are allowed`)
  if (!KINDS.has(kind)) throw new FrameError(`a frame of unknown kind ${kind}`)
  return { kind, length }
}

/** Announces a result file. `inline` holds the content of a small one. */
interface FileReport {
  readonly path: string
  readonly size: number
  readonly inline: Buffer
}

/** @throws FrameError */
export function parseFile(payload: Buffer): FileReport {
  const end = FILE_HEADER + (payload.byteLength < FILE_HEADER ? 0 : payload.readUInt16LE(6))
  if (payload.byteLength < end) throw new FrameError('a malformed file announcement')
  return {
    path: payload.toString('utf8', FILE_HEADER, end),
    size: payload.readUIntLE(0, 6),
    inline: payload.subarray(end)
  }
}

/** @throws FrameError */
export function parseDone(payload: Buffer): DoneReport {
  const report = parseJson(payload)
  const { exit, stop, message, cpuMs, peakBytes } = report
  if (!isCount(exit) || (stop !== undefined && (typeof stop !== 'string' || !STOPS.has(stop))))
    throw new FrameError('a malformed final report')
  return {
    exit,
    ...(stop === undefined ? {} : { stop: stop as StopKind }),
    ...(typeof message === 'string' ? { message: message.slice(0, MAX_MESSAGE_CHARS) } : {}),
    cpuMs: typeof cpuMs === 'number' && cpuMs >= 0 && cpuMs <= Number.MAX_SAFE_INTEGER ? cpuMs : 0,
    peakBytes: isCount(peakBytes) ? peakBytes : 0
  }
}

const STOPS: ReadonlySet<string> = new Set(STOP_KINDS)

const MAX_MESSAGE_CHARS = 2000

function parseJson(payload: Buffer): Record<string, unknown> {
  const value = tryParseJson(payload.toString('utf8'))
  if (typeof value === 'object' && value !== null) return value as Record<string, unknown>
  throw new FrameError('a report that is not JSON')
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}

export interface TaskMessage {
  readonly header: TaskHeader
  /** files in the order in which the header lists them */
  readonly contents: readonly InputFile[]
}

/**
 * Builds a task's header and the list of files that follow it.
 * @param withBundle false if the runner already has the bundle
 * @throws NS_E_PATH_UNSAFE on path traversal
 */
export function taskMessage(task: Task, withBundle = true): TaskMessage {
  const { inputDir, outputDir, extraDirs, env } = taskLayout(task)
  const { limits, checkpointMemory } = task
  const state = checkpointMemory?.state
  const checkpoint = state === undefined ? [] : [{ path: 'checkpoint', size: state.length, content: state }]
  return {
    header: {
      entrypoint: task.entrypoint,
      env: { PATH: '/usr/bin:/bin', ...env },
      outputDir,
      directories: [inputDir, outputDir, ...extraDirs.map(({ target }) => target)],
      limits: {
        memoryBytes: limits.memoryMiB * MIB,
        outputBytes: limits.outputBytes,
        outputFiles: limits.outputFiles,
        logBytes: limits.logBytes,
        checkpointBytes: checkpointMemory?.maxBytes
      },
      checkpointSize: state?.length,
      ...(withBundle ? { bundle: task.bundle.map(file => placed(APP_DIR, file)) } : {}),
      files: [
        ...task.input.files.map(file => placed(inputDir, file)),
        ...extraDirs.flatMap(({ target, files }) => files.map(file => placed(target, file)))
      ]
    },
    contents: [
      ...(withBundle ? task.bundle : []),
      ...task.input.files,
      ...extraDirs.flatMap(({ files }) => files),
      ...checkpoint
    ]
  }
}

/** A header as JSON behind its length. */
export function encodeTaskHeader(header: TaskHeader): Buffer {
  const bytes = Buffer.from(`\0\0\0\0${JSON.stringify(header)}`)
  bytes.writeUInt32LE(bytes.byteLength - 4)
  return bytes
}

function placed(dir: string, file: InputFile): PlacedFile {
  const problem = pathProblem(file.path)
  if (problem !== undefined)
    throw new NightshiftError('NS_E_PATH_UNSAFE', `The input path ${JSON.stringify(file.path)} ${problem}.`)
  const { content } = file
  if (content instanceof Uint8Array && content.byteLength !== file.size) {
    throw new NightshiftError(
      'NS_E_INTERNAL',
      `The input ${JSON.stringify(file.path)} has ${content.byteLength} bytes, ${file.size} were announced.`
    )
  }
  return [`${dir}/${file.path}`, file.size]
}
