import { hash } from 'node:crypto'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Task, WritableArea } from '../../model/task.ts'
import { fingerprintOf, packCheckpoint, packOpaque, unpackCheckpoint, unpackOpaque } from './archive.ts'

/** A stored checkpoint to start from. */
export interface EarlierCheckpoint {
  readonly sha256: string
  readonly open: () => AsyncIterable<Uint8Array>
}

export interface StateOptions {
  /** see `PackOptions` */
  readonly identity: string
  readonly maxBytes: number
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

export function createTaskState({ platform }: Task, options: StateOptions): TaskState {
  return platform === 'host' || platform === 'docker' ? new DirectoryState(options) : new MemoryState(options)
}

/** A host directory. The executor creates it, since only that knows where its sandboxes may write, and as whom. */
class DirectoryState implements TaskState {
  readonly #options: StateOptions
  #area: WritableArea | undefined
  initial = ''

  constructor(options: StateOptions) {
    this.#options = options
  }

  mountIn(task: Task): Promise<Task> {
    const { maxBytes, workingBytes } = this.#options
    return Promise.resolve({
      ...task,
      // this raises the limit on the size of one file
      limits: { ...task.limits, cacheBytes: Math.max(task.limits.cacheBytes ?? 0, maxBytes) },
      checkpointDir: async create => this.#area ?? (await this.#open(async () => await create(workingBytes)))
    })
  }

  async #open(create: () => Promise<WritableArea>): Promise<WritableArea> {
    const { earlier, identity, onUnusable } = this.#options
    this.#area = await create()
    try {
      if (earlier !== undefined) await unpackCheckpoint(earlier.open(), this.#area.path, { ...earlier, identity })
    } catch (error) {
      onUnusable(errorMessage(error))
      await this.#area.remove()
      this.#area = await create()
    }
    this.initial = await fingerprintOf(this.#area.path)
    return this.#area
  }

  async fingerprint(): Promise<string> {
    return this.#area === undefined ? this.initial : await fingerprintOf(this.#area.path)
  }

  async *pack(): AsyncGenerator<Uint8Array> {
    if (this.#area !== undefined) yield* packCheckpoint(this.#area.path, this.#options)
  }

  async close(): Promise<void> {
    await this.#area?.remove()
  }
}

/** The latest copy that a WebAssembly runner has sent of its in-memory directory. Only runners parse it. */
class MemoryState implements TaskState {
  readonly #options: StateOptions
  readonly #maxBytes: number
  /** undefined until it is restored */
  #bytes: Uint8Array | undefined
  #isRefused = false
  initial = hash('sha256', new Uint8Array())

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
      this.initial = hash('sha256', bytes)
      return bytes
    } catch (error) {
      onUnusable(errorMessage(error))
      return new Uint8Array()
    }
  }

  fingerprint(): Promise<string> {
    if (!this.#isRefused) return Promise.resolve(this.#bytes === undefined ? this.initial : hash('sha256', this.#bytes))
    const why = `it is larger than ${this.#maxBytes} bytes, or has a symlink or an invalid name`
    return Promise.reject(new NightshiftError('NS_E_TOO_LARGE', why))
  }

  pack(): AsyncIterable<Uint8Array> {
    return packOpaque(this.#bytes ?? new Uint8Array(), this.#options.identity)
  }

  async close(): Promise<void> {}
}
