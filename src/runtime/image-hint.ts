import type { Task, TaskLogs } from '../model/task.ts'
import type { Failure } from './failures.ts'

const TAIL_CHARS = 4096

/** Names the difference from Docker, if a container failed on writing into its image. */
export function withImageHint(failure: Failure, { container }: Pick<Task, 'container'>, logs: TaskLogs): Failure {
  if (container === undefined || failure.code !== 'EXIT_NONZERO') return failure
  if (!/read-only file ?system|\bEROFS\b/i.test(logs.stderr.slice(-TAIL_CHARS))) return failure
  const hint = 'unlike in Docker, the image and /app are read-only: write to /tmp, $HOME or $TASK_RESULTS_DIR'
  return { ...failure, message: `${failure.message} (${hint})` }
}
