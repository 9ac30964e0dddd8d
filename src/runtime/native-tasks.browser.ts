import type { Executor, Task, TaskIo, TaskOutcome } from '../model/task.ts'
import { MemoryState, type StateOptions, type TaskState } from './checkpoints/task-state.ts'

export function createTaskState(_task: Task, options: StateOptions): TaskState {
  return new MemoryState(options)
}

/** WebAssembly apps are never warm. */
export class WarmPool {
  async run(executor: Executor, task: Task, io: TaskIo): Promise<TaskOutcome> {
    return await executor.run(task, io)
  }

  async close(): Promise<void> {}
}
