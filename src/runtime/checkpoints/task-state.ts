import { sha256Hex } from '#crypto'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Task } from '../../model/task.ts'
import { packOpaque, type PackOptions, unpackOpaque } from './records.ts'

export interface EarlierCheckpoint {
  readonly sha256: string
  readonly open: () => AsyncIterable<Uint8Array>
}

export interface StateOptions extends PackOptions {
  /** disk space for the directory while the task runs, which may hold an old and a new copy */
  readonly workingBytes: number
  readonly earlier?: EarlierCheckpoint | undefined
  /** called if `earlier` cannot be restored; the state is empty then */
  readonly onUnusable: (why: string) => void
}

/** The content of a task's `CHECKPOINT_DIR`. It outlives the task's processes, and its owner must close it. */
export interface TaskState {
  /** the fingerprint before the app's first change */
  readonly initial: string
  /** Returns the task with this state as its `CHECKPOINT_DIR`. */
  mountIn: (task: Task) => Promise<Task>
  /** @throws if the state cannot be saved */
  fingerprint: () => Promise<string>
  pack: () => AsyncIterable<Uint8Array>
  close: () => Promise<void>
}

/** The latest copy that a WebAssembly runner has sent of its in-memory directory. Only runners parse it. */
export class MemoryState implements TaskState {
  readonly #options: StateOptions
  readonly #maxBytes: number
  /** undefined until it is restored */
  #bytes: Uint8Array | undefined
  #isRefused = false
  initial = sha256Hex(new Uint8Array())

  constructor(options: StateOptions) {
    this.#options = options
    this.#maxBytes = Math.min(options.maxBytes, LIMITS.wasmCheckpointBytes)
  }

  async mountIn(task: Task): Promise<Task> {
    const state = (this.#bytes ??= await this.#restore())
    const onState = (bytes: Uint8Array | undefined): void => {
      this.#isRefused = bytes === undefined
      this.#bytes = bytes ?? this.#bytes
    }
    return { ...task, checkpointMemory: { state, maxBytes: this.#maxBytes, onState } }
  }

  async #restore(): Promise<Uint8Array> {
    const { earlier, identity, onUnusable } = this.#options
    if (earlier === undefined) return new Uint8Array()
    try {
      const bytes = await unpackOpaque(earlier.open(), { ...earlier, identity, maxBytes: this.#maxBytes })
      this.initial = sha256Hex(bytes)
      return bytes
    } catch (error) {
      onUnusable(errorMessage(error))
      return new Uint8Array()
    }
  }

  fingerprint(): Promise<string> {
    if (!this.#isRefused) return Promise.resolve(this.#bytes === undefined ? this.initial : sha256Hex(this.#bytes))
    const why = `it is larger than ${this.#maxBytes} bytes, or has a symlink or an invalid name`
    return Promise.reject(new NightshiftError('NS_E_TOO_LARGE', why))
  }

  pack(): AsyncIterable<Uint8Array> {
    return packOpaque(this.#bytes ?? new Uint8Array(), this.#options.identity)
  }

  async close(): Promise<void> {}
}
