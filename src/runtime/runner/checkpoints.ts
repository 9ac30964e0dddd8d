import { Buffer } from '#buffer'
import { runnerUptimeMs } from '#runner-host'
import type { Channel } from './channel.ts'
import { FRAME, FRAME_MAX, type RunnerLimits } from './messages.ts'
import type { Files, RunnerResults } from './results.ts'

// A runner's files are in its memory, where the node cannot read them. So the runner sends a copy of the checkpoint
// directory whenever the app closes or renames a file: the app is inside that call, and as good as frozen. A copy is
// each file's path length and size, then its path and content.

const FILE_HEADER_BYTES = 8
/** Copies are skipped while they have taken more than this share of the run time. */
const MAX_COPY_SHARE = 0.05

/** The files of a copy, by relative path. */
export function decodeCheckpoint(state: Uint8Array): Files {
  const bytes = Buffer.from(state.buffer, state.byteOffset, state.byteLength)
  const files: (readonly [string, Uint8Array])[] = []
  for (let at = 0; at < bytes.length;) {
    const contentAt = at + FILE_HEADER_BYTES + bytes.readUInt32LE(at)
    const end = contentAt + bytes.readUInt32LE(at + 4)
    const path = bytes.toString('utf8', at + FILE_HEADER_BYTES, contentAt)
    files.push([path, Uint8Array.from(bytes.subarray(contentAt, end))])
    at = end
  }
  return files
}

function encodeCheckpoint(files: Files): Buffer {
  return Buffer.concat(
    files.flatMap(([path, content]) => {
      const name = Buffer.from(path)
      const header = Buffer.alloc(FILE_HEADER_BYTES)
      header.writeUInt32LE(name.length, 0)
      header.writeUInt32LE(content.byteLength, 4)
      return [header, name, content]
    })
  )
}

/** Sends copies of one task's checkpoint directory. */
export class CheckpointSender {
  readonly #channel: Channel
  readonly #limits: RunnerLimits
  readonly #collect: (limits: RunnerLimits) => RunnerResults
  readonly #startMs = runnerUptimeMs()
  #spentMs = 0
  #lastMs = 0

  /** @param collect lists the directory within the given limits */
  constructor(channel: Channel, limits: RunnerLimits, collect: (limits: RunnerLimits) => RunnerResults) {
    this.#channel = channel
    this.#limits = { ...limits, outputBytes: limits.checkpointBytes ?? 0 }
    this.#collect = collect
  }

  /** Call after a file was closed or renamed. One copy may exceed the share, so that a rename can follow a close. */
  onChange(): void {
    const startMs = runnerUptimeMs()
    if (this.#spentMs - this.#lastMs > MAX_COPY_SHARE * (startMs - this.#startMs)) return
    this.send()
    this.#lastMs = runnerUptimeMs() - startMs
    this.#spentMs += this.#lastMs
  }

  send(): void {
    const collected = this.#collect(this.#limits)
    const state = 'stop' in collected ? undefined : encodeCheckpoint(collected.files)
    if (state === undefined || state.length > this.#limits.outputBytes)
      return this.#channel.send(FRAME.checkpointRefused, new Uint8Array(0), true)
    for (let at = 0; at < state.length; at += FRAME_MAX)
      this.#channel.send(FRAME.checkpoint, state.subarray(at, at + FRAME_MAX), false)
    this.#channel.send(FRAME.checkpoint, new Uint8Array(0), true)
  }
}
