import { errorMessage } from '../../model/errors.ts'
import type { Task, WritableArea } from '../../model/task.ts'
import { fingerprintOf, packCheckpoint, unpackCheckpoint } from './archive.ts'
import { MemoryState, type StateOptions, type TaskState } from './task-state.ts'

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
