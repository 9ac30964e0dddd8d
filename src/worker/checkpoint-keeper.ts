import { sha256Hex } from '#crypto'
import type { DurableBlobStore } from '../model/services.ts'
import type { CheckpointKeeper } from '../runtime/checkpoints/checkpointed-run.ts'
import type { ContentLocks } from '../storage/content-locks.ts'
import type { LeasedTask } from './attempts.ts'
import type { WorkerEvent } from './state.ts'
import type { CheckpointSettings } from '../model/checkpoint.ts'
import type { TaskBounds } from './leases.ts'
import type { AdmissionPermit } from './owner/admission.ts'

/** What a worker needs to keep its tasks' checkpoints. */
export interface CheckpointServices extends Pick<CheckpointKeeper, 'graceMs' | 'afterExit'> {
  readonly post: (event: WorkerEvent) => void
}

interface KeeperServices {
  readonly blobs: DurableBlobStore
  readonly locks: ContentLocks
  readonly bounds: () => TaskBounds
  readonly checkpoints?: CheckpointServices
}

/**
 * The settings and keeper for a task whose app saves checkpoints. They go into the worker's blob store, where they
 * count against the owner's disk limit. Like its results, they may take only the share of the task's slot.
 */
export function checkpointingOf(
  { key, task, stop }: { readonly key: string; readonly task: LeasedTask; readonly stop: AbortSignal },
  permit: Pick<AdmissionPermit, 'why'>,
  { blobs, locks, bounds, checkpoints }: KeeperServices
): { readonly settings?: CheckpointSettings; readonly keeper?: CheckpointKeeper } {
  if (task.checkpoints === undefined) return {}
  const workingBytes = bounds().outputBytes
  const settings = { ...task.checkpoints, maxBytes: Math.min(task.checkpoints.maxBytes, workingBytes) }
  if (checkpoints === undefined) return { settings }
  const { post, graceMs, afterExit } = checkpoints
  const { content: from = task.checkpoints?.earlier, ranMs = 0 } = task.checkpoint ?? {}
  // the core releases each of these locks once it refers to the content
  const lockOf = (sha256: string): string => `${key}/checkpoint/${sha256}`
  const keeper: CheckpointKeeper = {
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
    isEvicted: () => permit.why() !== undefined,
    workingBytes,
    graceMs,
    afterExit
  }
  return { settings, keeper }
}

/** The spec covers the app's files, parameters and image. */
function identityOf({ spec, input, chunkSeed }: LeasedTask): string {
  return sha256Hex(`${spec.sha256} ${input.sha256} ${chunkSeed}`)
}
