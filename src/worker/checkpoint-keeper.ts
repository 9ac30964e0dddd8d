import { createHash } from 'node:crypto'
import type { DurableBlobStore } from '../model/services.ts'
import type { CheckpointKeeper } from '../runtime/checkpoints/checkpointed-run.ts'
import type { ContentLocks } from '../storage/content-locks.ts'
import type { LeasedTask } from './attempts.ts'
import type { WorkerEvent } from './state.ts'

/** What a worker needs to keep its tasks' checkpoints. */
export interface CheckpointServices extends Pick<CheckpointKeeper, 'graceMs' | 'afterExit'> {
  readonly post: (event: WorkerEvent) => void
}

interface KeeperInit extends CheckpointServices, Pick<CheckpointKeeper, 'stop' | 'isEvicted' | 'workingBytes'> {
  readonly blobs: DurableBlobStore
  readonly locks: ContentLocks
}

/** Keeps a task's checkpoints in the worker's blob store, where they count against the owner's disk limit. */
export function checkpointKeeper(key: string, task: LeasedTask, init: KeeperInit): CheckpointKeeper {
  const { blobs, locks, post, stop, isEvicted, workingBytes, graceMs, afterExit } = init
  const { content: from = task.checkpoints?.earlier, ranMs = 0 } = task.checkpoint ?? {}
  // the core releases each of these locks once it refers to the content
  const lockOf = (sha256: string): string => `${key}/checkpoint/${sha256}`
  return {
    identity: identityOf(task),
    earlier: from && { sha256: from.sha256, ranMs, open: () => blobs.open(from.sha256) },
    store: async data => await blobs.put(data, { lock: async sha256 => await locks.lock(lockOf(sha256), sha256) }),
    commit: async (content, atMs) => {
      const lock = lockOf(content.sha256)
      await blobs.sync().catch((error: unknown) => {
        locks.unlock(lock)
        post({ kind: 'unused', content: [content.sha256] })
        throw error
      })
      post({ kind: 'checkpoint-saved', key, lock, content, ranMs: atMs })
    },
    onProblem: problem => post({ kind: 'checkpoint-problem', key, problem }),
    stop,
    isEvicted,
    workingBytes,
    graceMs,
    afterExit
  }
}

/** The spec covers the app's files, parameters and image. */
function identityOf({ spec, input, chunkSeed }: LeasedTask): string {
  return createHash('sha256').update(`${spec.sha256} ${input.sha256} ${chunkSeed}`).digest('hex')
}
